"""Simulates a cut line to the arbiter, for labs.

TCP delivers data late, not never. So what is sent on a cut line is held back, and closed connections end only when the
line works again. Until then, the arbiter cannot tell that the node has closed one.
"""

from __future__ import annotations

import asyncio


class ArbiterLine:
    """The network path to the arbiter, which a lab can cut."""

    def __init__(self) -> None:
        self._works = asyncio.Event()
        self._works.set()
        self._current: asyncio.Transport | None = None
        self._sending = self._receiving = True
        self._held: list[tuple[asyncio.Transport, bytes | None]] = []  # None closes the connection

    async def wait(self) -> None:
        """Wait until neither direction is cut. Connecting and handshakes need both."""
        await self._works.wait()

    def use(self, transport: asyncio.Transport) -> None:
        """Use this connection from now on. transport: the TCP transport below TLS, which would detect a closed peer."""
        self._current = transport

    def write(self, transport: asyncio.Transport, data: bytes) -> None:
        if self._sending:
            transport.write(data)
        else:
            self._held.append((transport, data))

    def close(self, transport: asyncio.Transport) -> None:
        """Close a connection. On a cut line, the arbiter learns of it later."""
        self._current = None
        if self._sending:
            transport.close()
        else:
            self._held.append((transport, None))

    def set_cut(self, sending: bool, receiving: bool) -> None:
        """Cut the line in one or both directions, or restore it. sending, receiving: True if cut."""
        self._sending, self._receiving = not sending, not receiving
        if self._current is not None:
            if receiving:
                self._current.pause_reading()
            else:
                self._current.resume_reading()
        if self._sending:
            held, self._held = self._held, []
            for transport, data in held:
                if data is None:
                    transport.close()
                else:
                    transport.write(data)
        if sending or receiving:
            self._works.clear()
        else:
            self._works.set()
