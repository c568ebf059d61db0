"""Accepts programs on libqb's socket names and performs the handshake.

The response to a program's first message contains either the paths of the ring buffer files or an error.
Sources: libqb's ipc_setup.c and ipc_int.h.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import struct
from collections.abc import Iterable
from dataclasses import replace

from clusterd.compat.ipc.listener_protocol import Answer, Kind, Request
from clusterd.compat.ipc.ring_files import ring_names
from clusterd.compat.listener.daemon_link import DaemonLink
from clusterd.compat.listener.shared_files import SharedFiles
from clusterd.compat.service import Credentials
from clusterd.host.own_thread import run_in_own_thread
from clusterd.host.socket_names import listen
from transport.core import Log

_REQUEST = struct.Struct("=i4xi4xI4x")  # id, size, largest message
_RESPONSE = struct.Struct("=i4xi4xi4xiIQ4096s4096s4096s")  # id, size, error, type, largest message, cookie, names
_AUTHENTICATE = -1
_SHARED_MEMORY = 1
_UCRED = struct.Struct("=iII")
_MAX_WAITING = 32
"""Programs of one user that may wait at the same time, except for root. Every local user can connect."""
_REFUSAL = 0.1
"""Seconds until a program is refused, so that it cannot keep the daemon busy with its attempts."""
_FIRST_MESSAGE = 5.0
"""Seconds within which a program has to send its first message."""
RING_TIMEOUT = 10.0
"""Seconds for which programs wait until the daemon is in a ring. Then they receive EAGAIN. Most of them try again."""
_LONGEST_NAME = 15
"""The kernel cuts the names of processes to this length."""
_PAUSE = 0.05
"""Seconds between two questions to the daemon."""
_REPEAT = 3600.0
"""Seconds after which the same reason for a refusal is logged again."""


def encode_response(error: int, max_message: int = 0, names: Iterable[str] = ("", "", "")) -> bytes:
    """Return the response to a program's first message.

    error: the errno with which the program is refused, or 0.
    names: the base paths of the three ring buffers.
    """
    kind = 0 if error else _SHARED_MEMORY
    encoded = (os.fsencode(name) for name in names)
    return _RESPONSE.pack(_AUTHENTICATE, _RESPONSE.size, -error, kind, max_message, 0, *encoded)


class Acceptor:
    """Accepts programs and passes them to the daemon."""

    def __init__(self, loop: asyncio.AbstractEventLoop, daemon: DaemonLink, files: SharedFiles, log: Log) -> None:
        self._loop = loop
        self._daemon = daemon
        self._files = files
        self._log = log
        self.listening: list[socket.socket] = []
        self._number = 0
        self._waiting: dict[asyncio.Task[None], int] = {}  # the user of each waiting program
        self._turn = asyncio.Lock()
        self._logged: dict[str, float] = {}  # reason -> time

    def listen(self, services: Iterable[str]) -> None:
        """Listen on the socket names of these services. Raises NameTaken if a name is already in use."""
        for service in services:
            sock = listen(service)
            self.listening.append(sock)
            self._loop.add_reader(sock, self._accept, sock, service)

    def close(self) -> None:
        """Accept no more programs, and disconnect those that are waiting."""
        for sock in self.listening:
            self._loop.remove_reader(sock)
            sock.close()
        for task in self._waiting:
            task.cancel()

    def _accept(self, listening: socket.socket, service: str) -> None:
        try:
            sock, _ = listening.accept()
        except OSError:  # it has disconnected, or this process has too many open files
            return
        sock.setblocking(False)
        credentials = credentials_of(sock)
        user = credentials.uid
        if user != 0 and list(self._waiting.values()).count(user) >= _MAX_WAITING:
            self._report(service, credentials, "too many programs of its user are waiting")
            sock.close()
            return
        task = self._loop.create_task(self._admit(sock, service, credentials))
        self._waiting[task] = user
        task.add_done_callback(self._waiting.pop)

    async def _admit(self, sock: socket.socket, service: str, credentials: Credentials) -> None:
        """Perform the handshake with a new connection, then close this process's copy of the socket."""
        with sock:
            try:
                first = await asyncio.wait_for(self._loop.sock_recv(sock, _REQUEST.size), _FIRST_MESSAGE)
                if len(first) == _REQUEST.size and _REQUEST.unpack(first)[:2] == (_AUTHENTICATE, _REQUEST.size):
                    sock.send(await self._answer(sock, service, credentials))
                elif first:  # `clusterctl compat status` sends nothing
                    self._report(service, credentials, "its first message is invalid")
            except TimeoutError:
                self._report(service, credentials, f"it has sent nothing for {_FIRST_MESSAGE:g} s")
            except OSError:  # it has ended
                return

    async def _answer(self, sock: socket.socket, service: str, credentials: Credentials) -> bytes:
        """Try to hand a program's connection over to the daemon, and return the handshake response."""
        self._number = number = self._number + 1 & 0xFFFFFFFF
        request = Request(Kind.CHECK, number, credentials, service, await complete_process_name(credentials.pid))
        deadline = self._loop.time() + RING_TIMEOUT
        while (result := await self._pass_on(sock, request)).error == errno.EAGAIN and self._loop.time() < deadline:
            await asyncio.sleep(_PAUSE)
        if result.error:
            await asyncio.sleep(_REFUSAL)
            return encode_response(result.error)
        return encode_response(0, result.max_message, ring_names(self._files.directory(number), service))

    async def _pass_on(self, sock: socket.socket, request: Request) -> Answer:
        """Ask the daemon whether a program may connect. If so, create its ring buffers and pass the connection on.

        Programs are handled one at a time, so that the requests cannot fill the socket to the daemon. This also
        ensures that the limits on connections and memory take all earlier programs into account.
        """
        number, process, files = request.number, request.credentials, list[int]()
        async with self._turn:
            result = await self._daemon.check(request)
            try:
                if not result.error:
                    files = self._files.create(number, request.service, result.max_message, process.uid, process.gid)
                    self._daemon.serve(replace(request, kind=Kind.SERVE), [sock.fileno(), *files])
            except OSError as error:
                self._files.remove(number)
                self._report(request.service, process, error.strerror or str(error))
                return replace(result, error=error.errno or errno.EAGAIN)
            finally:
                for file in files:
                    os.close(file)
        return result

    def _report(self, service: str, process: Credentials, reason: str) -> None:
        """Log that a program was refused, unless another one was recently refused for the same reason."""
        now = self._loop.time()
        if reason not in self._logged or now - self._logged[reason] >= _REPEAT:
            self._logged[reason] = now
            who = f"{process_name(process.pid)} (pid {process.pid}, uid {process.uid}, gid {process.gid})"
            self._log.warning(f"{service}: {who} refused: {reason}")


def credentials_of(sock: socket.socket) -> Credentials:
    """Return the credentials that the program at the other end had when it connected."""
    return Credentials(*_UCRED.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size)))


def process_name(pid: int) -> str:
    """Return the kernel's name for a process, sanitized for logging, or "?" if the process has exited."""
    try:
        return _printable(_read(pid, "comm").removesuffix("\n"))
    except OSError:
        return "?"


async def complete_process_name(pid: int) -> str:
    """Return the full name of a process, using its command line if the kernel has truncated the name.

    The command line is stored in the process's own memory, so that process can make the read block. The read therefore
    runs in a separate thread, where it delays only the caller.
    """
    name = process_name(pid)
    if len(name) < _LONGEST_NAME:
        return name
    try:
        line = await run_in_own_thread(lambda: _read(pid, "cmdline"))
    except OSError:
        return name
    program = _printable(line.partition("\0")[0].rpartition("/")[2])
    return program if program.startswith(name) else name


def _printable(name: str) -> str:
    return "".join(each if each.isprintable() else "?" for each in name)


def _read(pid: int, file: str) -> str:
    with open(f"/proc/{pid}/{file}", encoding="utf-8", errors="replace") as opened:  # noqa: PTH123
        return opened.read(4096)
