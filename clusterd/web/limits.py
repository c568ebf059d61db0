"""Limits the number and duration of connections, so that no host can keep others from joining.

A connection ends after one request, which must arrive in time. When the limit is reached, a new connection replaces an
old one instead of being refused. The server picks the network with the most connections, then the busiest address in
it, and closes that address's oldest connection. Hosts and users that have sent a valid secret lose their connections
last.

A connection from a trusted reverse proxy counts toward the limit of the client behind the proxy, once the request has
identified that client.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections import Counter
from email.utils import formatdate
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, WeakValueDictionary

from uvicorn.protocols.http.h11_impl import H11Protocol

from clusterd.auth.rate_limit import canonical_address, counted_address, counted_network
from clusterd.web.proxies import Proxies

HANDSHAKE_TIMEOUT = 10.0
"""Seconds from accepting a connection until its TLS handshake must be complete."""
SHUTDOWN_TIMEOUT = 5.0
"""Seconds to wait for the client to close the connection after the response."""
REQUEST_TIMEOUT = 10.0
"""Seconds after the handshake within which the whole request must arrive, with its headers and body."""
MAX_CONNECTIONS = 200
MAX_PER_ADDRESS = 20
"""Maximum number of concurrent connections from one address. An IPv6 /64 network counts as one address."""
ADMITTED = 600.0
"""Seconds for which connections of a host that has sent a valid secret are replaced last."""
_TCP_CLOSE = 7  # from linux/tcp_states.h


class Origin(NamedTuple):
    """The address of a connection's client, and the address ranges under which its connections are counted."""

    network: str
    counted: str
    address: str

    @classmethod
    def parse(cls, address: str) -> Origin:
        return cls(counted_network(address), counted_address(address), canonical_address(address))


class LimitedSocket(socket.socket):
    """A listening socket that closes old connections if there are too many.

    Connections are counted before TLS starts, because a client that never starts TLS has no protocol object.
    """

    def __init__(self, listening: socket.socket, proxies: Proxies | None = None) -> None:
        """Take over a listening socket."""
        super().__init__(fileno=listening.detach())
        self.proxies = proxies or Proxies()
        self._proxied = WeakValueDictionary[tuple[str, int], socket.socket]()  # by the proxy's address and port
        self._origins = WeakKeyDictionary[socket.socket, Origin]()  # from the oldest connection to the newest
        self._admitted: dict[str, float] = {}  # address -> end of its priority

    def admit(self, address: str) -> None:
        """Record that a host has sent a valid secret, so that its connections are the last to be closed at a limit."""
        now = time.monotonic()
        self._admitted = {one: until for one, until in self._admitted.items() if until > now}
        self._admitted[canonical_address(address)] = now + ADMITTED

    def accept(self) -> tuple[socket.socket, Any]:
        """Accept a connection. If it exceeds a limit, close another one."""
        made, address = super().accept()
        if proxied := address[0] in self.proxies:
            self._proxied[address[:2]] = made
        self._count(made, Origin.parse(address[0]), MAX_CONNECTIONS if proxied else MAX_PER_ADDRESS)
        return made, address

    def count_for_client(self, proxy: tuple[str, int], client: str) -> None:
        """Count a reverse proxy's connection toward the limit of the client behind the proxy.

        proxy: the proxy's address and port.
        """
        connection = self._proxied.pop(proxy, None)
        if connection is not None and self._origins.pop(connection, None) is not None:
            self._count(connection, Origin.parse(client), MAX_PER_ADDRESS)

    def _count(self, connection: socket.socket, origin: Origin, most: int) -> None:
        """Register a connection, and close another one if a limit is reached.

        most: the maximum number of connections from this connection's address.
        """
        others = {one: other for one, other in self._origins.items() if _is_open(one)}
        same = {one: other for one, other in others.items() if other.counted == origin.counted}
        if len(same) >= most:
            self._close_one(same)
        elif len(others) >= MAX_CONNECTIONS:
            self._close_one(others)
        self._origins[connection] = origin

    def _close_one(self, connections: dict[socket.socket, Origin]) -> None:
        """Close the oldest connection of the busiest address in the busiest network."""
        now = time.monotonic()
        strangers = {
            one: origin for one, origin in connections.items() if self._admitted.get(origin.address, 0.0) <= now
        }
        left = strangers or connections
        for group in range(len(Origin._fields)):
            most = Counter(origin[group] for origin in left.values()).most_common(1)[0][0]
            left = {one: origin for one, origin in left.items() if origin[group] == most}
        closed = next(iter(left))
        del self._origins[closed]
        with contextlib.suppress(OSError):  # the client has already closed it
            closed.shutdown(socket.SHUT_RDWR)  # the event loop then closes the socket, which it owns


def _is_open(connection: socket.socket) -> bool:
    """Return False if either side has closed the connection, even if the event loop does not know this yet."""
    if connection.fileno() < 0:
        return False
    try:
        return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] != _TCP_CLOSE
    except OSError:  # not a TCP connection
        return True


class LimitedConnection(H11Protocol):
    """A connection that is closed if its request arrives too slowly."""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self.server_state.default_headers = [(b"date", formatdate(usegmt=True).encode()), *self.config.encoded_headers]
        self._timer = self.loop.call_later(REQUEST_TIMEOUT, self._close_if_incomplete)

    def handle_websocket_upgrade(self, event: Any) -> None:
        self._timer.cancel()  # another protocol continues this connection
        super().handle_websocket_upgrade(event)

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        super().connection_lost(exc)

    def _close_if_incomplete(self) -> None:
        cycle: Any = self.cycle
        if cycle is None or cycle.more_body:
            self.transport.abort()
