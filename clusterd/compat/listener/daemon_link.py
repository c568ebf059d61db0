"""Connects clusterd-compat to the daemon, and reconnects after each restart of the daemon."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable, Sequence

from clusterd.compat.ipc.listener_protocol import Answer, Kind, Request, private_socket
from clusterd.control import sockets
from transport.core import Log
from transport.errors import WireError

_RECONNECT = 0.1
"""Seconds between attempts to connect."""


class DaemonLink:
    """The connection from clusterd-compat to the daemon.

    on_closed: called with a connection's number when the daemon closes that connection or exits.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, program: str, path: str, on_closed: Callable[[int], object], log: Log
    ) -> None:
        self._loop = loop
        self._program = program
        self._path = private_socket(path)
        self._on_closed = on_closed
        self._log = log
        self._socket: socket.socket | None = None
        self._checks: dict[int, asyncio.Future[Answer]] = {}
        self._served: set[int] = set()

    async def follow(self) -> None:
        """Keep the connection to the daemon open, and reconnect when necessary.

        If the daemon has a different protocol version, log an error and return. Otherwise, never return.
        """
        reported = False
        while True:
            try:
                self._socket = sockets.connect(self._path, 0)
            except OSError as error:
                if not reported:
                    self._log.info(f"waiting for clusterd: {self._path}: {error.strerror}")
                    reported = True
            else:
                reported = False
                try:
                    self._socket.send(Request(Kind.START, service=self._program).encode())
                    await self._read(self._socket)
                except OSError:
                    pass
                except WireError as error:
                    self._log.error(
                        f"clusterd is a different version, so restarting with the installed version: {error}"
                    )
                    return
                finally:
                    self.close()
            await asyncio.sleep(_RECONNECT)

    async def _read(self, sock: socket.socket) -> None:
        """Handle the daemon's answers until it disconnects. Raises OSError and WireError."""
        size = len(Answer(Kind.RESULT, 0).encode())
        while data := await self._loop.sock_recv(sock, size):
            answer = Answer.decode(data)
            if answer.kind is Kind.CLOSED:
                self._served.discard(answer.number)
                self._on_closed(answer.number)
            elif answer.number in self._checks:
                self._checks.pop(answer.number).set_result(answer)

    async def check(self, request: Request) -> Answer:
        """Ask the daemon whether a program may connect. The answer is EAGAIN if the daemon is not running."""
        away = Answer(Kind.RESULT, request.number, errno.EAGAIN)
        if self._socket is None:
            return away
        answer: asyncio.Future[Answer] = self._loop.create_future()
        self._checks[request.number] = answer
        try:
            self._socket.send(request.encode())
            return await answer
        except OSError:
            return away
        finally:
            self._checks.pop(request.number, None)

    def serve(self, request: Request, files: Sequence[int]) -> None:
        """Hand a program's connection over to the daemon. Raises OSError."""
        if self._socket is None:
            raise OSError("clusterd has exited")
        socket.send_fds(self._socket, [request.encode()], files)
        self._served.add(request.number)

    def close(self) -> None:
        """Disconnect from the daemon, which disconnects all programs."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None
        for check in self._checks.values():
            if not check.done():
                check.set_result(Answer(Kind.RESULT, 0, errno.EAGAIN))
        for number in self._served:
            self._on_closed(number)
        self._served.clear()
