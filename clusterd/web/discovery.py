"""Answers hosts that search the network for clusters (clusterd/admin/cluster/discovery.py)."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any, cast

from clusterd.admin.cluster import discovery

_MAX_PER_SECOND = 5
"""Maximum number of answers per second to one address, which may be forged."""
_MAX_ADDRESSES = 1000
"""Maximum number of addresses answered per second."""


class DiscoveryServer(asyncio.DatagramProtocol):
    """Answers discovery queries.

    answer: the datagram to answer with; b"" to send no answers.
    """

    def __init__(self) -> None:
        self.answer = b""
        self._transport: asyncio.DatagramTransport | None = None
        self._second = 0
        self._sent = Counter[str]()  # in this second

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.DatagramTransport", transport)

    def datagram_received(self, data: bytes, address: Any) -> None:
        if self._transport is None or not self.answer:
            return
        if len(data) != discovery.QUERY_BYTES or not data.startswith(discovery.MAGIC):
            return
        now = int(asyncio.get_running_loop().time())
        if now != self._second:
            self._second = now
            self._sent.clear()
        if self._sent[address[0]] < _MAX_PER_SECOND and len(self._sent) < _MAX_ADDRESSES:
            self._sent[address[0]] += 1
            self._transport.sendto(self.answer, address)


@contextlib.asynccontextmanager
async def serve_discovery(address: str, port: int) -> AsyncIterator[DiscoveryServer]:
    """Answer discovery queries inside the `with` block. Do nothing if another process is using the port.

    address: the address on which the web service listens. With a loopback address, as in a test cluster, other hosts
             get no answer.
    """
    loop = asyncio.get_running_loop()
    local = address if address.startswith("127.") else "0.0.0.0"  # only the latter receives broadcasts
    try:
        transport, protocol = await loop.create_datagram_endpoint(
            DiscoveryServer, local_addr=(local, port), family=socket.AF_INET
        )
    except OSError:
        yield DiscoveryServer()
        return
    try:
        yield protocol
    finally:
        transport.close()
