"""Connects the asynchronous client to the daemon. connection.py is the blocking counterpart."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import Mapping
from typing import Any

from clusterd.client import protocol
from clusterd.client.errors import ClientError
from clusterd.client.pending_calls import PendingCalls
from clusterd.client.protocol import ClientProtocol, Hello
from clusterd.control.sockets import connect
from clusterd.host.waiting import Deadline

_CHUNK = 1 << 18
_JOINED = 16 * 1024  # bytes; a longer request is sent at once
_BACKLOG = 1 << 20  # unsent bytes above which further calls wait before they add their requests
_RETRY = 0.02  # seconds between attempts to connect while the daemon's backlog is full


class AsyncConnection:
    """An established connection, on which greetings have been exchanged.

    It serves either any number of concurrent calls (`exchange`) or one subscription (`request`, then `receive`).
    """

    hello: Hello

    def __init__(self, sock: socket.socket, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._protocol = ClientProtocol()
        self._sock = sock
        self._reader = reader
        self._writer = writer
        self._calls = PendingCalls()
        self._room = asyncio.Lock()  # keeps the calls that wait for room in order
        self._waiting_for_room = 0
        self._unsent: list[bytes] = []
        self._dispatching: asyncio.Task[None] | None = None

    @classmethod
    async def open(
        cls, path: str, name: str, timeout: float, credential: str = "", origin: str = ""
    ) -> AsyncConnection:
        """Connect and exchange greetings. Raises NoDaemon, or the daemon's error if it refuses this client.

        credential, origin: see `AsyncClient`.
        """
        try:
            sock = await _connect(path, timeout)
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # refused: the reason can still be read
                sock.sendall(ClientProtocol().hello(name, credential, origin))
            connection = cls(sock, *await asyncio.open_unix_connection(sock=sock))
        except OSError as error:
            raise protocol.connection_error(path, error, timeout) from None
        try:
            async with asyncio.timeout(timeout):
                connection.hello = Hello(await connection.receive(), time.monotonic(), credential)
            connection._protocol.piece_bytes = connection.hello.piece_bytes
        except OSError as error:
            await connection.close()
            raise protocol.connection_error(path, error, timeout) from None
        except BaseException:
            await connection.close()
            raise
        return connection

    def is_dead(self) -> bool:
        """Return True if the daemon has closed the connection, even if the event loop has not noticed yet."""
        if self._writer.is_closing():
            return True
        if self._calls:  # the event loop is waiting for their answers, and will notice
            return False
        try:
            return self._sock.recv(1, socket.MSG_PEEK) == b""
        except BlockingIOError:
            return False
        except OSError:
            return True

    async def exchange(self, operation: str, arguments: Mapping[str, Any], deadline: float) -> Any:
        """Send one request and return its result.

        deadline: a time on the monotonic clock, in seconds.

        If the response contains an error, that error is raised. Raises NotClusterd if the response is malformed,
        TimeoutError at the deadline, and another OSError if the connection fails.
        """
        if self._waiting_for_room or self._is_full():
            await self._wait_for_room(deadline)
        if self._writer.is_closing():
            raise ConnectionResetError("the daemon closed the connection")
        if self._dispatching is None:
            self._dispatching = asyncio.get_running_loop().create_task(self._dispatch())
        ident, data = self._protocol.request(operation, arguments)
        answer = self._calls.add(ident, deadline)
        try:
            self._queue(data)
            return protocol.result_of(await answer)
        finally:
            self._calls.discard(ident)

    def _is_full(self) -> bool:
        return not self._writer.is_closing() and self._writer.transport.get_write_buffer_size() > _BACKLOG

    async def _wait_for_room(self, deadline: float) -> None:
        """Wait until the daemon has read the earlier requests, so that a daemon that hangs costs bounded memory."""
        self._waiting_for_room += 1
        try:
            async with asyncio.timeout(deadline - time.monotonic()), self._room:
                await self._writer.drain()
        finally:
            self._waiting_for_room -= 1

    async def request(self, operation: str, arguments: Mapping[str, Any], deadline: float) -> int:
        """Send a request and return its id.

        Raises TimeoutError at the deadline, and another OSError if the connection fails.
        """
        ident, data = self._protocol.request(operation, arguments)
        async with asyncio.timeout(deadline - time.monotonic()):
            await self._send(data)
        return ident

    async def receive(self, deadline: float | None = None) -> Mapping[str, Any]:
        """Return the next message. Raises OSError if the daemon closes the connection, TimeoutError at the deadline."""
        if deadline is not None:
            async with asyncio.timeout(deadline - time.monotonic()):
                return await self.receive()
        while (message := self._protocol.next_message()) is None:
            data = await self._reader.read(_CHUNK)
            if not data:
                raise ConnectionResetError("the daemon closed the connection")
            self._protocol.feed(data)
        return message

    async def cancel(self, ident: int, deadline: float) -> None:
        """End a subscription and wait for the daemon's confirmation.

        Raises TimeoutError at the deadline, and another OSError if the connection fails.
        """
        async with asyncio.timeout(deadline - time.monotonic()):
            await self._send(self._protocol.cancel(ident))
            while "end" not in await self.receive():
                pass

    async def close(self) -> None:
        """Close the connection. Calls in progress fail as if the daemon had closed it."""
        self._writer.close()
        dispatching, self._dispatching = self._dispatching, None  # a cancelled task refers to the last message
        if dispatching is not None:
            dispatching.cancel()
            await asyncio.wait((dispatching,))
        self._calls.fail_all(ConnectionResetError("the connection was closed"))  # the task may never have started

    async def _send(self, data: bytes) -> None:
        self._queue(data)
        await self._writer.drain()

    def _queue(self, data: bytes) -> None:
        """Beside other open calls, send the requests of one turn of the loop together, to wake the daemon once."""
        self._unsent.append(data)
        if len(self._calls) <= 1 or len(data) > _JOINED:
            self._flush()
        elif len(self._unsent) == 1:
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        unsent, self._unsent = self._unsent, []
        if unsent and not self._writer.is_closing():
            self._writer.write(b"".join(unsent))

    async def _dispatch(self) -> None:
        """Pass each answer to the call that is waiting for it, until the connection is closed."""
        problem: Exception = ConnectionResetError("the daemon closed the connection")
        try:
            while True:
                message = await self.receive()
                self._calls.on_answer(message.get("id", 0), message)
        except (OSError, ClientError) as error:
            problem = error
        finally:
            self._writer.close()
            self._calls.fail_all(problem)


async def _connect(path: str, timeout: float) -> socket.socket:
    """Return a connected, non-blocking socket. While the daemon's backlog is full, retry for `timeout` seconds.

    Raises OSError (BlockingIOError after the timeout).
    """
    deadline = Deadline(timeout)
    while True:
        try:
            return connect(path, 0)
        except BlockingIOError:
            if not await deadline.sleep_async(_RETRY):
                raise
