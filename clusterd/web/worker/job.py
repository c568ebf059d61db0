"""Runs one request in a worker process: connects to the daemon, and reports to the web service."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from clusterd.admin.shared.errors import explain_errors
from clusterd.auth.audit import find_origin
from clusterd.client import Client, ClientError, NoQuorum
from clusterd.control.codes import DEFAULT_SOCKET, TASK_CLIENT
from clusterd.health.quorum_hint import regain_quorum
from clusterd.text import printable
from clusterd.web.worker.messages import MAX_OUTPUT, Order

_MAX_PROGRESS = 200  # characters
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
        return Client(self.socket, name=TASK_CLIENT, credential=self.credential, origin=find_origin())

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

    def show_progress(self, text: str) -> None:
        """Show what a long step is doing. Each text replaces the previous one, and does not enter the log."""
        self._send({"progress": printable(text[:_MAX_PROGRESS])})

    def show_error(self, error: ClientError) -> None:
        self._send_line("error", error.summary + (f" ({error.hint})" if error.hint else ""))
        self._send({"error": error.as_dict()})

    def name_guest(self, vmid: int) -> None:
        """Report the guest that the command has worked on."""
        self._send({"guest": vmid})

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
            self.show_error(error)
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
