"""Runs one request in a worker process: checks its values, connects to the daemon, and reports to the page."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, TypeVar

from clusterd.admin.shared.errors import explain_errors
from clusterd.auth.audit import find_origin
from clusterd.client import Client, ClientError, NoQuorum, UsageError
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.health.quorum_hint import regain_quorum
from clusterd.text import printable
from clusterd.web.worker.messages import MAX_OUTPUT, Order

if TYPE_CHECKING:
    from clusterd.control.responses.cluster import Reloaded

_T = TypeVar("_T")
_MAX_SECRET = 128  # characters, as on the command line
_INTERRUPTED = 130


class Job:
    """A worker request (Order) in progress. It also serves as the Report that receives the workflow's progress.

    status:     the exit status to use if the workflow returns normally.
    socket:     the path of the daemon's socket.
    credential: the session ticket or API token of the page's user. Every connection to the daemon must present it.
    """

    def __init__(self, order: Order) -> None:
        self.order = order
        self.dry_run = order.dry_run
        self.status = 0
        self.socket = os.environ.get("CLUSTERD_SOCKET", DEFAULT_SOCKET)
        self.credential = os.environ.get("CLUSTERD_CREDENTIAL", "")
        self._output = sys.stdout
        self._room = MAX_OUTPUT

    @cached_property
    def client(self) -> Client:
        """A client with the rights of the page's user."""
        return self.connect()

    def connect(self) -> Client:
        """Return a further client with the rights of the page's user, which the caller must close."""
        return Client(self.socket, name="clusterctl", credential=self.credential, origin=find_origin())

    # -- values ----------------------------------------------------------------------------------------------

    def has(self, name: str) -> bool:
        return name in self.order.values

    def text(self, name: str) -> str:
        """Return the value of the named argument or option. Raises UsageError if it is missing."""
        if not self.has(name):
            raise UsageError(f"{name} is missing")
        return self.order.values[name]

    def parse(self, name: str, parse: Callable[[str], _T]) -> _T:
        """Convert the named argument or option with the function `parse`.

        Raises UsageError if the value is missing, or if `parse` raises ValueError.
        """
        text = self.text(name)
        try:
            return parse(text)
        except ValueError as error:
            raise UsageError(f"{name}: invalid value {text!r}: {error}") from None

    def parse_optional(self, name: str, parse: Callable[[str], _T]) -> _T | None:
        return self.parse(name, parse) if self.has(name) else None

    def number(self, name: str, low: int, high: int) -> int:
        """Return the named argument or option as an integer.

        Raises UsageError unless it is a whole number from `low` to `high`.
        """
        text = self.text(name)
        if not (text.isascii() and text.isdigit() and len(text) < 20 and low <= int(text) <= high):
            raise UsageError(f"{name}: invalid value {text!r}: expected a whole number from {low} to {high}")
        return int(text)

    def optional_number(self, name: str, low: int, high: int) -> int | None:
        return self.number(name, low, high) if self.has(name) else None

    def read_secret(self) -> str:
        """Return the first line of the request's password or token. Raises UsageError if it is too long."""
        if len(secret := self.order.secret.partition("\n")[0].rstrip("\r")) > _MAX_SECRET:
            raise UsageError(f"the secret is longer than {_MAX_SECRET} characters")
        return secret

    def read_new_password(self, names: Collection[str]) -> str:
        """Return the new password from the request, or "" if there is none. Raises UsageError if it is weak.

        names: words that the strength check treats as easy to guess.
        """
        from clusterd.auth.password import find_weakness

        if (secret := self.read_secret()) and (weakness := find_weakness(secret, names)):
            raise UsageError(weakness, "use several random words or random characters")
        return secret

    def confirm(self, question: str) -> None:
        """Do nothing, because the user has already confirmed by pressing the dialog's button."""

    # -- reports ---------------------------------------------------------------------------------------------

    def __call__(self, sentence: str) -> None:
        self._send_line("ok", sentence)

    def warn(self, sentence: str | None) -> None:
        if sentence:
            self._send_line("warning", sentence)

    def note(self, sentence: str) -> None:
        for line in sentence.split("\n"):
            self._send_line("plain", line)

    def show_diff(self, lines: Iterable[str]) -> None:
        for line in lines:
            self._send_line({"+": "added", "-": "removed"}.get(line[:1], "plain"), line)

    def show_effect(self, preview: Reloaded) -> None:
        from clusterd.admin.shared.summaries import describe_effect

        self.note(describe_effect(preview))

    def waiting(self) -> AbstractContextManager[object]:
        return nullcontext()  # every page shows the countdown

    def _send_line(self, kind: str, text: str) -> None:
        if self._room > 0:  # the page would drop further lines, but only after parsing them
            self._send({"kind": kind, "text": "\t".join(map(printable, text[: self._room].split("\t")))})
            self._room -= len(text) + 1

    def _send(self, message: Mapping[str, Any]) -> None:
        with suppress(OSError):  # a change must continue if the page has ended
            self._output.write(json.dumps(message) + "\n")
            self._output.flush()

    # -- running ---------------------------------------------------------------------------------------------

    def run(self, workflow: Callable[[Job], Mapping[str, Any] | None]) -> int:
        """Run a workflow, send its result or its error, and return the exit status."""
        try:
            with explain_errors():
                self._send({"result": workflow(self) or {}})
        except ClientError as error:
            error.hint = self.hint_for(error)
            self._send_line("error", error.summary + (f" ({error.hint})" if error.hint else ""))
            self._send({"error": error.as_dict()})
            return error.exit_status
        except KeyboardInterrupt as stop:
            self._send_line("error", "interrupted" + "".join(f" ({note})" for note in getattr(stop, "__notes__", ())))
            return _INTERRUPTED
        return self.status

    def hint_for(self, error: ClientError) -> str:
        """Return a hint with the next step after an error, followed by the error's notes."""
        hint = error.hint
        if isinstance(error, NoQuorum) and error.has_usual_hint:
            with suppress(ClientError), self.connect() as client:
                hint = f"nothing was changed; {regain_quorum(client.status())}"
        return ". ".join(filter(None, (hint, *getattr(error, "__notes__", ()))))
