"""Connects the blocking client to the daemon. aioconnection.py is the asynchronous counterpart."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Mapping
from typing import Any

from clusterd.client import protocol
from clusterd.client.protocol import ClientProtocol, Hello
from clusterd.control.sockets import connect

_CHUNK = 1 << 18


class Connection:
    """An established connection, on which greetings have been exchanged.

    It serves either one call at a time (`exchange`) or one subscription (`request`, then `receive`).
    """

    hello: Hello

    def __init__(self, sock: socket.socket) -> None:
        self._protocol = ClientProtocol()
        self._sock = sock

    @classmethod
    def open(cls, path: str, name: str, timeout: float, credential: str = "", origin: str = "") -> Connection:
        """Connect and exchange greetings. Raises NoDaemon, or the daemon's error if it refuses this client.

        credential, origin: see `AsyncClient`.
        """
        try:
            connection = cls(connect(path, timeout))
        except OSError as error:
            raise protocol.connection_error(path, error, timeout) from None
        try:
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # refused: the reason can still be read
                connection._sock.sendall(connection._protocol.hello(name, credential, origin))
            connection.hello = Hello(connection.receive(time.monotonic() + timeout), time.monotonic(), credential)
            connection._protocol.piece_bytes = connection.hello.piece_bytes
        except OSError as error:
            connection.close()
            raise protocol.connection_error(path, error, timeout) from None
        except BaseException:
            connection.close()
            raise
        return connection

    def is_dead(self) -> bool:
        """Return True if the daemon has closed the connection. In that case, also close it on this side."""
        try:
            self._sock.settimeout(0)
            dead = self._sock.recv(1, socket.MSG_PEEK) == b""
        except BlockingIOError:
            return False
        except OSError:
            dead = True
        if dead:
            self.close()
        return dead

    def exchange(self, operation: str, arguments: Mapping[str, Any], deadline: float) -> Any:
        """Send one request and return its result.

        deadline: a time on the monotonic clock, in seconds.

        If the response contains an error, that error is raised. Raises NotClusterd if the response is malformed,
        TimeoutError at the deadline, and another OSError if the connection fails. In these three cases the connection
        is closed, because a late response to this request might still arrive on it.
        """
        try:
            ident = self.request(operation, arguments, deadline)
            while (message := self.receive(deadline)).get("id") != ident:
                pass
            return protocol.result_of(message)
        except (OSError, protocol.NotClusterd):
            self.close()
            raise

    def request(self, operation: str, arguments: Mapping[str, Any], deadline: float) -> int:
        """Send a request and return its id.

        Raises TimeoutError at the deadline, and another OSError if the connection fails.
        """
        ident, data = self._protocol.request(operation, arguments)
        self._limit(deadline)
        self._sock.sendall(data)
        return ident

    def receive(self, deadline: float | None = None) -> Mapping[str, Any]:
        """Return the next message.

        Raises OSError: TimeoutError at the deadline, or ConnectionError if the daemon closes the connection.
        """
        while (message := self._protocol.next_message()) is None:
            self._limit(deadline)
            self._read()
        return message

    def receive_ready(self) -> Mapping[str, Any] | None:
        """Return the next message if it has already arrived. Raises OSError if the daemon has closed the connection."""
        while (message := self._protocol.next_message()) is None:
            self._sock.settimeout(0)
            try:
                self._read()
            except BlockingIOError:
                return None
        return message

    def cancel(self, ident: int, deadline: float) -> None:
        """End a subscription and wait for the daemon's confirmation.

        Raises TimeoutError at the deadline, and another OSError if the connection fails.
        """
        self._limit(deadline)
        self._sock.sendall(self._protocol.cancel(ident))
        while "end" not in self.receive(deadline):
            pass

    def fileno(self) -> int:
        return self._sock.fileno()

    def close(self) -> None:
        self._sock.close()

    def _read(self) -> None:
        data = self._sock.recv(_CHUNK)
        if not data:
            raise ConnectionResetError("the daemon closed the connection")
        self._protocol.feed(data)

    def _limit(self, deadline: float | None) -> None:
        """Limit the next socket operation to the time left until the deadline, if there is one."""
        left = None if deadline is None else deadline - time.monotonic()
        if left is not None and left <= 0:
            raise TimeoutError
        self._sock.settimeout(left)
