"""Accepts connections on the web port. Starts TLS, or redirects a client that sends plain HTTP.

A plain HTTP request never reaches the application. At most MAX_HEAD bytes are read within the handshake timeout, and
one short response is sent. The connection counts toward the limits like any other.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import ssl
from collections.abc import Callable

from clusterd.auth.rate_limit import canonical_address
from clusterd.web import limits
from transport.io.failures import log_failure
from transport.link.events import format_address

MAX_HEAD = 4096
"""The number of bytes of a plain request that are read at most."""
_BURST = 64
"""The number of connections that are accepted before other events are handled."""
_PAUSE = 1.0
"""Seconds without new connections after this process has run out of descriptors or memory."""
_TLS_HANDSHAKE = b"\x16"  # the first byte of a connection (RFC 8446, section 5.1)
_REQUEST = re.compile(rb"(?:GET|HEAD) (?:(/[!-~]{0,2000})|\S+) HTTP/1\.[01]\r?\n")
_HOST = re.compile(rb"\nhost:[ \t]*(([a-z0-9.-]{1,253})(?::\d{1,5})?)[ \t]*\r?\n", re.IGNORECASE)
_END = b"Content-Length: 0\r\nConnection: close\r\n\r\n"


class Entrance:
    """Accepts connections until `close`.

    protocol:    creates the protocol that serves a connection.
    context:     the TLS settings; None to serve without TLS.
    is_own_name: returns True for a host name of this node.
    """

    def __init__(
        self,
        listening: socket.socket,
        protocol: Callable[[], asyncio.Protocol],
        context: ssl.SSLContext | None,
        is_own_name: Callable[[str], bool],
    ) -> None:
        self._listening = listening
        self._protocol = protocol
        self._context = context
        self._is_own_name = is_own_name
        self._loop = asyncio.get_running_loop()
        self._starting: set[asyncio.Task[None]] = set()
        listening.setblocking(False)
        listening.listen(_BURST)
        self._accepting = log_failure(self._loop.create_task(self._accept()))

    async def close(self) -> None:
        """Stop accepting, and close the connections that have not completed their handshake."""
        self._accepting.cancel()
        await asyncio.wait([self._accepting])  # meanwhile, the newest tasks take charge of their sockets
        for task in self._starting:
            task.cancel()
        await asyncio.gather(*self._starting, return_exceptions=True)

    async def _accept(self) -> None:
        while True:
            await self._readable(self._listening)
            for _ in range(_BURST):
                try:
                    connection, _ = self._listening.accept()
                except (BlockingIOError, ConnectionError):
                    break
                except OSError:
                    await asyncio.sleep(_PAUSE)
                    break
                task = log_failure(self._loop.create_task(self._start(connection)))
                self._starting.add(task)
                task.add_done_callback(self._starting.discard)

    async def _start(self, connection: socket.socket) -> None:
        """Hand a connection to its protocol. If the client sends plain HTTP instead of TLS, answer and close it."""
        with contextlib.suppress(OSError), contextlib.ExitStack() as owned:  # includes timeouts and errors of TLS
            owned.enter_context(connection).setblocking(False)
            async with asyncio.timeout(limits.HANDSHAKE_TIMEOUT):
                if self._context is not None:
                    await self._readable(connection)
                    if connection.recv(1, socket.MSG_PEEK) != _TLS_HANDSHAKE:
                        await self._redirect(connection)
                        return
                owned.pop_all()  # the event loop closes it from now on
                await self._loop.connect_accepted_socket(
                    self._protocol,
                    connection,
                    ssl=self._context,
                    ssl_shutdown_timeout=limits.SHUTDOWN_TIMEOUT if self._context else None,
                )

    async def _redirect(self, connection: socket.socket) -> None:
        head = b""
        while len(head) < MAX_HEAD and b"\n\r\n" not in head and b"\n\n" not in head:
            await self._readable(connection)
            if not (piece := connection.recv(MAX_HEAD - len(head))):
                return
            head += piece
        host, port = connection.getsockname()[:2]
        connection.send(answer_plain_request(head, format_address((canonical_address(host), port)), self._is_own_name))

    async def _readable(self, one: socket.socket) -> None:
        ready = asyncio.Event()
        self._loop.add_reader(one.fileno(), ready.set)
        try:
            await ready.wait()
        finally:
            self._loop.remove_reader(one.fileno())


def answer_plain_request(head: bytes, local: str, is_own_name: Callable[[str], bool]) -> bytes:
    """Return the response to a plain HTTP request: a redirect to HTTPS on this node, or an error.

    Only requests for pages are redirected. A request with an Authorization header fails, so that the user notices that
    a program is sending a secret without TLS.

    head:  the first bytes of the request.
    local: the local address and port on which the request arrived.
    """
    request = _REQUEST.match(head)
    if request is None or b"\nauthorization:" in head.lower():
        return b"HTTP/1.1 400 Use https:// on this port\r\n" + _END
    host = _HOST.search(head)
    named = host is not None and is_own_name(host[2].decode())
    location = b"https://" + (host[1] if host and named else local.encode()) + (request[1] or b"/")
    return b"HTTP/1.1 307 Temporary Redirect\r\nLocation: " + location + b"\r\n" + _END
