"""Marks the commands that the web interface and the HTTP API may run. No command is offered without such a mark.

The command's declaration then also yields its API operation and its plain form (clusterd/web/offered/).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

if TYPE_CHECKING:
    from clusterd.cli.declare import Command

Kind = Literal["view", "query", "task", "dialog"]
"""The way in which a command is offered.

view:   GET, for viewers too. It runs inside the web service, so it must be an async command that only reads.
query:  GET, for administrators. It changes nothing, and runs in a worker while the request waits.
task:   POST, for administrators. It runs in a worker, as a task.
dialog: like a task, but only for a hand-written dialog of the web interface. It is not in the API.
"""
Values = Mapping[str, Any]
"""The arguments of a command's function, by name."""


class Confirmation(NamedTuple):
    """The field with which a request answers the question that a terminal would ask. It sets the option --yes.

    name:      the field's name in the API.
    text:      what the caller confirms.
    is_needed: returns True if a terminal would ask about these values. None means always, except in a dry run.
    """

    name: str
    text: str
    is_needed: Callable[[Values], bool] | None = None


class Offer(NamedTuple):
    """The terms on which a command is offered. See `offered`."""

    kind: Kind
    result: Any = None
    is_long: bool = False
    confirmation: Confirmation | None = None
    without: tuple[str, ...] = ()
    check: Callable[[Values], None] | None = None


def offered(
    result: Any,
    *,
    kind: Kind = "task",
    is_long: bool = False,
    confirmation: Confirmation | None = None,
    without: tuple[str, ...] = (),
    check: Callable[[Values], None] | None = None,
) -> Callable[[Command], Command]:
    """Return a decorator that offers a command in the API and on the pages. Put it above `@command`.

    A parameter whose type is a file of this host is never offered. If another value can name a file, the command must
    not open it while `ui.is_remote` is true.

    result:       the type of the command's answer: a TypedDict from typing_extensions, or `module:name`.
    is_long:      True if the command may copy disks, or wait for a guest. The web service then sets no time limit, so
                  the command must fail by itself when it makes no progress.
    confirmation: required if the command has the option --yes.
    without:      the options that only a terminal can use, such as `--demo`.
    check:        raises UsageError if the values cannot work, whatever the state of the cluster. It is called before
                  a request is accepted, and must not block. Its error should have the detail `parameter`.
    """

    def mark(command: Command) -> Command:
        asks = any("--yes" in option.opts for option in command.options)
        assert asks == (confirmation is not None), command.name
        command.offer = Offer(kind, result, is_long, confirmation, without, check)
        return command

    return mark


def offered_to_dialogs(*without: str) -> Callable[[Command], Command]:
    """Return a decorator that lets hand-written dialogs run a command. Their button is its confirmation.

    without: see `offered`.
    """

    def mark(command: Command) -> Command:
        command.offer = Offer("dialog", without=without)
        return command

    return mark
