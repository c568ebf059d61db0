"""Takes over the programs' connections from clusterd-compat (see listener_protocol.py), and serves them.

When a program is refused or disconnected, the reason is logged. A program that keeps retrying is logged once per hour.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
import time
from collections import deque
from collections.abc import Callable, Iterable
from pathlib import Path

from clusterd.auth.credentials import peer_of
from clusterd.compat.ipc.connection import Connection
from clusterd.compat.ipc.listener_protocol import FILES, MAX_SIZE, Answer, Kind, Request, private_socket
from clusterd.compat.programs import CompatServices, Refusal
from clusterd.control import sockets
from clusterd.server.connections.time_budget import TimeBudget
from transport.core import Log
from transport.errors import Refused, WireError
from transport.io.failures import log_failure

MAX_CONNECTIONS = 1024
MAX_OF_USER = 256
"""The connections of one user other than root. Each can lock 3 MiB of memory, and root's programs must find room."""
_CAUSES = {errno.EACCES: "no permission", errno.EMFILE: "too many programs are connected"}
_REPEAT = 3600.0
"""Seconds after which the same line is logged again."""
_MAX_LINES = 256
_MAX_LINES_OF_USER = 16
"""Every user can be refused, under any program name."""


class IpcServer:
    """The daemon's server for programs written for corosync or pmxcfs.

    path:  the path of the daemon's local socket. The private socket for clusterd-compat is created next to it.
    defer: see `Connection`.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        path: str,
        services: CompatServices,
        defer: Callable[[Callable[[], None]], object],
        log: Log,
    ) -> None:
        self._loop = loop
        self._defer = defer
        self._path = private_socket(path)
        self._services = services
        self._log = log
        self._budget = TimeBudget(loop, 0.0)
        self._listeners: set[Listener] = set()
        self._socket: socket.socket | None = None
        self._logged: dict[tuple[str, int, str, str], float] = {}

    def start(self) -> None:
        """Listen for connections from clusterd-compat. If that fails, log a warning and continue without it."""
        try:
            self._socket = sockets.listen(self._path)
        except (OSError, Refused) as error:
            self._log.warning(f"programs written for corosync or pmxcfs cannot connect: {error}")
            return
        self._loop.add_reader(self._socket, self._accept)

    def close(self) -> None:
        """Disconnect all programs."""
        if self._socket is None:
            return
        self._loop.remove_reader(self._socket)
        self._socket.close()
        with contextlib.suppress(FileNotFoundError):
            Path(self._path).unlink()
        for listener in list(self._listeners):
            listener.close()

    def _accept(self) -> None:
        assert self._socket is not None
        try:
            sock, _ = self._socket.accept()
        except OSError:
            return
        sock.setblocking(False)
        try:
            user = peer_of(sock).uid
        except OSError:
            user = -1
        if user not in (0, os.geteuid()):
            sock.close()
            return
        self._listeners.add(Listener(self, sock))

    # called by listeners

    def check(self, request: Request) -> Answer:
        """Decide whether a program may connect."""
        service = self._services.services.get(request.service)
        if service is None:  # it is being loaded
            return Answer(Kind.RESULT, request.number, errno.EAGAIN)
        try:
            error = service.check_access(request.credentials)
        except Exception as bug:
            self._log.error(f"{request.service}: internal error", exc_info=bug)
            error = errno.EIO
        if not error and self._is_full(request.credentials.uid):
            error = errno.EMFILE
        if error and error != errno.EAGAIN:
            self.report(request, "refused", _CAUSES.get(error) or os.strerror(error), denied=error == errno.EACCES)
        return Answer(Kind.RESULT, request.number, error, service.max_message)

    def _is_full(self, user: int) -> bool:
        connections = self._services.connections
        of_user = sum(one.credentials.uid == user for one in connections) if user else 0
        return len(connections) >= MAX_CONNECTIONS or of_user >= MAX_OF_USER

    def serve(self, request: Request, files: list[int], on_closed: Callable[[], None]) -> Connection | None:
        """Start serving a program, and return its connection. On failure, log the reason and return None.

        files: the descriptors of the program's socket and of its ring buffer files, in that order.
        """
        sock, service = socket.socket(fileno=files[0]), self._services.services[request.service]
        sock.setblocking(False)

        def ended(connection: Connection, reason: str) -> None:
            if connection in self._services.connections:
                del self._services.connections[connection]
                self._services.closed[request.service] += 1
            if reason:
                self.report(request, "disconnected", reason)
            on_closed()

        try:
            connection = Connection(
                self._loop,
                service,
                sock,
                files[1:],
                request.credentials,
                request.name,
                self._budget,
                self._defer,
                self._log,
                lambda reason: self.report(request, "refused", reason),
                ended,
            )
        except OSError as error:
            sock.close()
            _close(files[1:])
            self.report(request, "refused", str(error))
            return None
        self._services.connections[connection] = None
        connection.start()
        return connection

    def load(self, program: str) -> None:
        """Create the services for `program` (corosync or pve2).

        Their modules are imported in a thread, so that the event loop is not blocked.
        """
        loaded = log_failure(self._loop.run_in_executor(None, self._services.load, program))
        loaded.add_done_callback(lambda _: self._services.create(program))

    def forget(self, listener: Listener) -> None:
        self._listeners.discard(listener)

    def report(self, request: Request, outcome: str, cause: str, denied: bool = False) -> None:
        """Store why a program was refused or disconnected, and log it unless it was logged recently."""
        now, process = time.time(), request.credentials
        refusal = Refusal(now, request.service, process, request.name, outcome, cause, denied)
        self._services.refusals.append(refusal)
        key = request.service, process.uid, request.name, refusal.reason
        if now - self._logged.get(key, 0.0) >= _REPEAT:
            self._logged = {each: at for each, at in self._logged.items() if now - at < _REPEAT}
            if process.uid and sum(each[1] == process.uid for each in self._logged) >= _MAX_LINES_OF_USER:
                return
            if len(self._logged) >= _MAX_LINES:
                self._logged.clear()
            self._logged[key] = now
            who = f"{request.name} (pid {process.pid}, uid {process.uid}, gid {process.gid})"
            self._log.warning(f"{request.service}: {who} {refusal.reason}")


class Listener:
    """The connection to one clusterd-compat process. If that process exits, its programs are disconnected."""

    def __init__(self, server: IpcServer, sock: socket.socket) -> None:
        self._server = server
        self._loop = server._loop
        self._socket = sock
        self._connections: dict[int, Connection] = {}
        self._answers: deque[Answer] = deque()  # those that wait for room in the socket; at most one per program
        self._loop.add_reader(sock, self._on_readable)

    def _on_readable(self) -> None:
        try:
            data, files, _, _ = socket.recv_fds(self._socket, MAX_SIZE, FILES, socket.MSG_CMSG_CLOEXEC)
        except BlockingIOError:
            return
        except OSError:
            data, files = b"", []
        try:
            if data:
                self._on_request(Request.decode(data), files)
                return
        except WireError as error:
            self._server._log.info(f"clusterd-compat is a different version and must restart: {error}")
            self._send(Answer(Kind.CLOSED, 0))  # shows it this version
            _close(files)
        self.close()

    def _on_request(self, request: Request, files: list[int]) -> None:
        match request.kind:
            case Kind.START:
                self._server.load(request.service)
            case Kind.CHECK:
                self._send(self._server.check(request))
            case Kind.SERVE:
                number, connection = request.number, None
                if len(files) == FILES:
                    connection = self._server.serve(request, files, lambda: self._on_closed(number))
                else:  # the kernel passes only as many as the limit permits
                    _close(files)
                    self._server.report(request, "refused", "clusterd has too many open files")
                if connection is None:
                    self._on_closed(number)
                elif not connection.closed:
                    self._connections[number] = connection

    def _on_closed(self, number: int) -> None:
        self._connections.pop(number, None)
        self._send(Answer(Kind.CLOSED, number))

    def _send(self, answer: Answer) -> None:
        self._answers.append(answer)
        if len(self._answers) == 1 and not self._send_answers():
            self._loop.add_writer(self._socket, self._on_writable)

    def _on_writable(self) -> None:
        if self._send_answers():
            self._loop.remove_writer(self._socket)

    def _send_answers(self) -> bool:
        """Send the queued answers to clusterd-compat.

        Return False if the socket is full, which can happen when many programs exit at once.
        """
        try:
            while self._answers:
                self._socket.send(self._answers[0].encode())
                self._answers.popleft()
        except BlockingIOError:
            return False
        except OSError:  # it has ended
            self._answers.clear()
            self._loop.call_soon(self.close)
        return True

    def close(self) -> None:
        if self._socket.fileno() < 0:
            return
        self._loop.remove_reader(self._socket)
        self._loop.remove_writer(self._socket)
        self._socket.close()
        for connection in list(self._connections.values()):
            connection.close("")
        self._server.forget(self)


def _close(files: Iterable[int]) -> None:
    for file in files:
        os.close(file)
