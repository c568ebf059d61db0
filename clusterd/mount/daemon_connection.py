"""Connects to the daemon's local socket and passes each message straight to a callback.

`AsyncClient` is not used, because its tasks, futures and timers take several extra iterations of the event loop.
Programs block while their changes are in progress, so they would have to wait longer.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Mapping
from time import monotonic
from typing import Any, cast

from clusterd.client import protocol
from clusterd.client.errors import ClientError, NoDaemon, OutcomeUnknown
from clusterd.client.protocol import DEFAULT_TIMEOUT, ClientProtocol, Hello
from clusterd.control.sockets import connect

Answered = Callable[[Any], None]
"""Called with the result of a call or with its ClientError, which is OutcomeUnknown if the daemon did not answer."""


class DaemonConnection(asyncio.Protocol):
    """A connection to the daemon that carries any number of concurrent calls and one subscription.

    hello: the daemon's greeting.
    ended: a future that resolves when the connection ends. Its result is the reason: a ClientError, or an exception
           that a callback raised.
    """

    hello: Hello

    def __init__(self, path: str, sock: socket.socket) -> None:
        self._path = path
        self._sock = sock
        self._loop = asyncio.get_running_loop()
        self._protocol = ClientProtocol()
        self._greeted = self._loop.create_future()
        self._calls: dict[int, tuple[float, Answered]] = {}  # id -> deadline, callback
        self._timer: asyncio.TimerHandle | None = None
        self._timer_deadline = 0.0
        self._subscription = 0  # its id
        self._on_event: Callable[[Mapping[str, Any]], None] = lambda _: None
        self.ended: asyncio.Future[Exception] = self._loop.create_future()

    @classmethod
    async def open(cls, path: str) -> DaemonConnection:
        """Connect to the daemon's socket and exchange greetings. Raises ClientError on failure."""
        try:
            sock = connect(path, 0)
            _, connection = await asyncio.get_running_loop().create_unix_connection(lambda: cls(path, sock), sock=sock)
        except OSError as error:
            raise protocol.connection_error(path, error) from None
        waited = (connection._greeted, connection.ended)
        try:
            await asyncio.wait(waited, timeout=DEFAULT_TIMEOUT, return_when=asyncio.FIRST_COMPLETED)
        finally:
            if not connection._greeted.done():
                connection.close(protocol.no_answer(path, DEFAULT_TIMEOUT))
        if connection.ended.done():
            raise connection.ended.result()
        return connection

    def is_dead(self) -> bool:
        """Return True if the connection has ended, even if the event loop has not noticed yet."""
        try:
            return self.ended.done() or self._sock.recv(1, socket.MSG_PEEK) == b""
        except BlockingIOError:
            return False
        except OSError:
            return True

    def call(self, operation: str, arguments: Mapping[str, Any], seconds: float, then: Answered) -> None:
        """Send a request to the daemon, and pass the result or error to `then`. The connection must still be open.

        Raises UsageError if the request cannot be encoded.
        """
        ident, data = self._protocol.request(operation, arguments)
        self._transport.write(data)
        deadline = monotonic() + seconds
        self._calls[ident] = deadline, then
        if self._timer is None or deadline < self._timer_deadline:
            self._start_timer(deadline)

    def subscribe(
        self, operation: str, arguments: Mapping[str, Any], on_event: Callable[[Mapping[str, Any]], None]
    ) -> None:
        """Start a subscription and pass its events to `on_event`. If the subscription ends, so does the connection."""
        self._on_event = on_event
        self._subscription, data = self._protocol.request(operation, arguments)
        if not self.ended.done():
            self._transport.write(data)

    def close(self, reason: Exception | None = None) -> None:
        """End the connection, and fail the calls in progress."""
        if self.ended.done():
            return
        self.ended.set_result(reason or NoDaemon(f"{self._path}: the daemon closed the connection"))
        self._transport.abort()
        if self._timer is not None:
            self._timer.cancel()
        calls, self._calls = self._calls, {}
        for _, then in calls.values():
            then(OutcomeUnknown("the daemon closed the connection without responding"))

    def _start_timer(self, deadline: float) -> None:
        """Set the timeout timer to fire at `deadline`. All calls share this timer, so most never need to reset it."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(max(0.001, deadline - monotonic()), self._on_timer)
        self._timer_deadline = deadline

    def _on_timer(self) -> None:
        now, self._timer = monotonic(), None
        late = [self._calls.pop(ident)[1] for ident, (deadline, _) in list(self._calls.items()) if now >= deadline]
        if self._calls:
            self._start_timer(min(deadline for deadline, _ in self._calls.values()))
        for then in late:
            then(OutcomeUnknown("the daemon did not respond in time"))

    # called by asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(self._protocol.hello("mount"))

    def connection_lost(self, _error: Exception | None) -> None:
        self.close()

    def data_received(self, data: bytes) -> None:
        self._protocol.feed(data)
        try:
            while not self.ended.done() and (message := self._protocol.next_message()) is not None:
                self._on_message(message)
        except Exception as error:
            self.close(error)

    def _on_message(self, message: Mapping[str, Any]) -> None:
        if "sub" in message:
            self._on_event(protocol.event_of(message, self.hello.node_id))
        elif (call := self._calls.pop(message.get("id", 0), None)) is not None:
            try:
                answer = protocol.result_of(message)
            except protocol.NotClusterd as error:
                answer = OutcomeUnknown(error.message)
            except ClientError as error:
                answer = error
            call[1](answer)
        elif not self._greeted.done():
            self.hello = Hello(message, monotonic(), "")
            self._protocol.piece_bytes = self.hello.piece_bytes
            self._greeted.set_result(None)
        elif message.get("id") == self._subscription:
            protocol.result_of(message)
