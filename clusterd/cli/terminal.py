"""Defines the Terminal, which every command receives as its first argument."""

from __future__ import annotations

import gc
import json
import os
import signal
import sys
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any

from clusterd.cli.output import print_error, styled, write
from clusterd.client import ClientError, NoDaemon, UsageError
from clusterd.config.defaults import STATE_DIRECTORY
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host.presence import is_missing as is_missing
from clusterd.text import printable

if TYPE_CHECKING:
    from rich.console import RenderableType

    from clusterd.admin.processes.stopped_node import StoppedNode
    from clusterd.client import AsyncClient, Client

_PROGRESS_EVERY = 5
"""Show only every fifth line of progress where a line cannot replace the previous one, as in a file."""
_CLEAR_LINE = "\r\x1b[2K"


class Terminal:
    """The context of a running command: the global options, the connection to the daemon, and the output.

    It is also a Report (admin/shared/report.py): pass it to a workflow, and it prints the steps unless --json was
    given.

    socket_path, lab, node, json: the global options --socket, --lab, --node and --json.
    done, warnings:               the sentences reported so far, for the output of --json.

    is_remote:               True if the command runs for a page or the API (offer.py). It must then open no file that
                             a value names.
    client_name, credential: with which the command's clients connect. The credential is that of a web user, or "".
    """

    is_remote = False
    client_name = "clusterctl"
    credential = ""

    def __init__(
        self, socket_path: str | None = None, lab: str | None = None, node: str | None = None, json: bool = False
    ) -> None:
        self.socket_path = socket_path
        self.lab = lab
        self.node = node
        self.json = json
        self.done: list[str] = []
        self.warnings: list[str] = []
        self._streaming = False
        self._progress_lines = 0  # since the last other line

    @property
    def lab_name(self) -> str:
        return str(self.lab or os.environ.get("CLUSTERD_LAB") or "default")

    def socket(self) -> str:
        """Return the path of the daemon's socket.

        Raises UsageError for conflicting or missing options, NotFound if the lab or its node does not exist, and
        NoDaemon if that node is not running.
        """
        path, node = self.socket_path, self.node
        if path and node:
            raise UsageError("--socket and --node cannot be combined", "clusterctl --help")
        if self.lab and not node:
            raise UsageError("with --lab, this command requires --node N", "clusterctl --help")
        if node:
            return self._lab_socket(node)
        return str(path or os.environ.get("CLUSTERD_SOCKET") or DEFAULT_SOCKET)

    def _lab_socket(self, node: str) -> str:
        from clusterd.lab.layout import load_existing
        from clusterd.lab.process import read_state

        lab = load_existing(self.lab_name)
        ident = lab.node(node)
        state = read_state(lab.node_dir(ident)).state
        if state in ("stopped", "failed"):
            raise NoDaemon(f"node {ident} of lab {lab.name!r} is {state}", lab.command(f"start {ident}"), ident)
        if state == "paused":
            raise NoDaemon(f"node {ident} of lab {lab.name!r} is paused", lab.command(f"resume {ident}"), ident)
        return lab.socket(ident)

    def stopped_node(self) -> StoppedNode | None:
        """Return a StoppedNode for inspecting the files of the selected node.

        Return None if those files do not exist or their location is unknown.
        """
        own = not self.socket_path and "CLUSTERD_SOCKET" not in os.environ and not is_missing(STATE_DIRECTORY)
        if not own and not self.node:
            return None
        try:
            from clusterd.admin.processes.stopped_node import StoppedNode
        except ModuleNotFoundError:  # this host has only the arbiter
            return None
        return StoppedNode(self.lab_name, self.node)

    def hint_for(self, error: ClientError) -> str:
        """Return a hint with the next step after an error, adapted to the node's current state."""
        from clusterd.cli import hints

        return hints.hint_for(self, error)

    def client(self) -> Client:
        """Return a client for the daemon."""
        from clusterd.auth.audit import find_origin
        from clusterd.client import Client

        return Client(self.socket(), name=self.client_name, credential=self.credential, origin=find_origin())

    def async_client(self) -> AsyncClient:
        """Return a client for the daemon that works in an event loop."""
        from clusterd.auth.audit import find_origin
        from clusterd.client import AsyncClient

        return AsyncClient(self.socket(), name=self.client_name, credential=self.credential, origin=find_origin())

    def daemon_rights(self) -> AbstractContextManager[None]:
        """Access files with the rights of the daemon's user inside the `with` block (clusterd/host/owner.py)."""
        from clusterd.auth.credentials import peer_of
        from clusterd.control import sockets
        from clusterd.host.owner import rights_of, rights_of_owner

        with sockets.connect(self.socket(), self.client().timeout) as connection:
            daemon = peer_of(connection)
        if daemon.uid == 0:  # the owner of the directory could have put a link to any socket of root's there
            return rights_of_owner(os.path.dirname(os.path.abspath(self.socket())))
        return rights_of(daemon.uid, daemon.gid)

    # output

    def __call__(self, sentence: str) -> None:
        """Report a step that is complete."""
        self.done.append(sentence)
        self.print_note(f"{styled('ok', '32')}  {printable(sentence)}")

    def warn(self, sentence: str | None) -> None:
        """Report a problem that does not stop the command. None and "" report nothing."""
        if sentence:
            self.warnings.append(sentence)
            self.print_note(f"{styled('!!', '33')}  {printable(sentence)}")

    def prepare_stream(self) -> None:
        """Prepare to run until the user presses Ctrl-C or the process that reads the output exits.

        This enables garbage collection, which is disabled for short commands. It also restores the handling of SIGINT,
        which a shell's background jobs ignore by default.
        """
        gc.enable()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        self._streaming = True

    def print_json(self, answer: Mapping[str, Any]) -> None:
        """Print an object as one line of JSON and flush the output."""
        self.write(json.dumps(answer) + "\n")

    def print_answer(self, answer: Mapping[str, Any], human: Any) -> None:
        """Print the answer as JSON if --json was given, else the text or rich renderable that `human()` returns.

        If that is None, print nothing.
        """
        if self.json:
            self.print_json(answer)
        elif (output := human()) is not None:
            self.print(output)

    def print_diff(self, lines: Iterable[str]) -> None:
        """Print the lines of a diff in color, unless --json was given."""
        styles = {"+": "32", "-": "31"}
        self.print_note("\n".join(styled(printable(line), styles.get(line[:1], "2")) for line in lines))

    def print_progress(self, text: str) -> None:
        """Show what a long step is doing, unless --json was given. On a terminal, each text replaces the last one."""
        if self.json:
            return
        if sys.stdout.isatty():
            self.write(f"{_CLEAR_LINE}    {printable(text)[:74]}")
        elif self._progress_lines % _PROGRESS_EVERY == 0:
            self.write(f"    {printable(text)}\n")
        self._progress_lines += 1

    def end_progress(self) -> None:
        """Erase the text of `print_progress`, so that other lines can follow."""
        if self._progress_lines and sys.stdout.isatty():
            self.write(_CLEAR_LINE)
        self._progress_lines = 0

    def print_failure(self, text: str) -> None:
        """Print why a command that has an answer is nevertheless going to exit with 1."""
        print_error(text)

    def print(self, output: RenderableType) -> None:
        """Print text unchanged, and render anything else with rich."""
        if isinstance(output, str):
            self.write(output + "\n")
        else:
            from clusterd.cli.render import to_text

            self.write(to_text(output) + "\n")

    def print_note(self, text: str) -> None:
        """Print text unless --json was given."""
        if not self.json:
            self.write(text + "\n")

    def write(self, text: str | bytes) -> None:
        """Write to standard output and flush.

        After `prepare_stream`, raises BrokenPipeError if the process that reads the output has exited, or OutputLost if
        writing fails for another reason.
        """
        write(text, self._streaming)
