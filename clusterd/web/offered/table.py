"""Finds the offered commands among those of clusterctl."""

from __future__ import annotations

from functools import cache
from typing import Any, NamedTuple

from clusterd.cli.declare import Command
from clusterd.cli.offer import Offer
from clusterd.cli.root import ROOT
from clusterd.client import NotFound
from clusterd.host import extensions
from clusterd.web.offered.parameters import Parameter, list_parameters


class Offered(NamedTuple):
    """An offered command.

    words:      its name, such as `guest migrate`.
    parameters: those that a request may set, by their spelling on the command line. The arguments are in order.
    """

    words: str
    command: Command
    offer: Offer
    parameters: dict[str, Parameter]

    @property
    def summary(self) -> str:
        return self.command.paragraphs[0]

    @property
    def notes(self) -> list[str]:
        """The further paragraphs of the command's help, each on one line."""
        return [" ".join(paragraph.split()) for paragraph in self.command.paragraphs[1:]]

    @property
    def result_type(self) -> Any:
        result = self.offer.result
        return extensions.load(result) if isinstance(result, str) else result


@cache
def find_offered(words: str) -> Offered:
    """Return an offered command. Raises NotFound for any other. Do not pass words that a request has chosen."""
    command = ROOT.find(words)
    if command is None or command.offer is None:
        raise NotFound(f"the command {words!r} is not offered")
    return Offered(words, command, command.offer, list_parameters(command, command.offer))


@cache
def api_commands() -> dict[str, Offered]:
    """Return the commands that are operations of the API, by their words. The first call imports all commands."""
    names = [command.words for command in ROOT.walk() if command.offer and command.offer.kind != "dialog"]
    return {words: find_offered(words) for words in names}
