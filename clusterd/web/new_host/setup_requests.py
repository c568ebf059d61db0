"""Answers the requests of the setup page with root's permissions.

An attacker may have taken over the page's process. This process therefore accepts only the requests defined in
host_requests.py, one at a time, and passes each to a worker. It answers with lines of JSON. Each message from the
worker is sent as {"output": text}. The last line is an object with the exit status or an error.
"""

from __future__ import annotations

import contextlib
import json
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from pydantic import ValidationError

from clusterd.admin.cluster.surroundings import find_surroundings
from clusterd.control.errors import first_problem
from clusterd.host.children import start_detached
from clusterd.web.new_host.host_requests import MAX_REQUEST, Create, Join, ListNetworks, read_request
from clusterd.web.worker.messages import Line, Order, decode

IDLE = 600.0
"""Seconds without a request after which the page ends."""
_SEND_TIMEOUT = 5.0
"""Seconds within which the page must read. A page that has stopped must not stop a join."""


class SetupRequests:
    """Answers the setup page's requests until its process exits or it has been idle for too long.

    channel:  connected to the page's process.
    command:  the command line that starts a worker.
    show:     prints a line of progress on the administrator's terminal.
    on_done:  returns further facts for the page after a successful command, such as the new certificate's fingerprint.
    """

    def __init__(
        self,
        channel: socket.socket,
        command: Sequence[str],
        show: Callable[[str], None],
        on_done: Callable[[Create | Join], Mapping[str, Any]],
    ) -> None:
        self._channel, self._command, self._show, self._on_done = channel, command, show, on_done
        self._buffer = b""
        self.running = False
        """True while a command may be changing this host."""
        self.done: Create | Join | None = None
        """The request that has succeeded. No other may follow."""

    def serve(self) -> None:
        """Answer requests until the setup page's process exits or a timeout expires.

        The timeout is IDLE seconds without a request. Once a command has succeeded, requests no longer extend it.
        """
        until = time.monotonic() + IDLE
        while (line := self._read_line(until)) is not None:
            was_done = self.done
            self._answer(line)
            if was_done is None:
                until = time.monotonic() + IDLE

    def _read_line(self, until: float) -> bytes | None:
        """Return the next request line from the setup page's process.

        Return None if that process has exited, the deadline `until` has passed, or the request is too large.
        """
        while b"\n" not in self._buffer:
            self._channel.settimeout(max(0.001, until - time.monotonic()))
            try:
                piece = self._channel.recv(MAX_REQUEST)
            except OSError:
                return None
            self._buffer += piece
            if not piece or len(self._buffer) > 2 * MAX_REQUEST:
                return None
        line, _, self._buffer = self._buffer.partition(b"\n")
        return line if time.monotonic() < until else None

    def _answer(self, line: bytes) -> None:
        try:
            if len(line) > MAX_REQUEST:
                raise ValueError("the request is too large")
            request = read_request(line)
            if isinstance(request, ListNetworks):
                self._send(dict(find_surroundings()))
            elif self.done is not None:
                raise ValueError("this host is already in a cluster")
            else:
                self._run(request)
        except ValidationError as error:
            self._send({"error": first_problem("request", error)})
        except (ValueError, OSError) as error:
            self._send({"error": str(error)})

    def _run(self, request: Create | Join) -> None:
        process = start_detached(  # closing the terminal must not interrupt the command
            self._command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=None,
        )
        self.running = not request.dry_run
        try:
            self._forward(process, request)
        except KeyboardInterrupt:  # the command rolls back its changes
            process.send_signal(signal.SIGINT)
            self._forward(process, request)
            raise
        finally:
            status = process.wait()
            self.running = False
        if status == 0 and not request.dry_run:
            self.done = request
            self._send({"status": status, **self._on_done(request)})
        else:
            self._send({"status": status})

    def _forward(self, process: subprocess.Popen[bytes], request: Create | Join) -> None:
        """Send the request to the worker, and relay its messages to the page. Also print them, except in a dry run."""
        assert process.stdin is not None and process.stdout is not None
        with contextlib.suppress(BrokenPipeError, ValueError):  # closed already, if this continues after Ctrl-C
            process.stdin.write(Order(request.kind, secret=request.model_dump_json()).encode())
            process.stdin.close()
        for line in process.stdout:
            self._send({"output": line.decode("utf-8", "replace")})
            if not request.dry_run and "text" in (message := decode(line)):
                self._show(str(Line(message["kind"], message["text"])))

    def _send(self, answer: Mapping[str, Any]) -> None:
        """Send an answer to the page. Ignore a failure, so that the command continues even if the page has exited."""
        self._channel.settimeout(_SEND_TIMEOUT)
        try:
            self._channel.sendall(json.dumps(answer).encode() + b"\n")
        except OSError:
            with contextlib.suppress(OSError):
                self._channel.shutdown(socket.SHUT_RDWR)
