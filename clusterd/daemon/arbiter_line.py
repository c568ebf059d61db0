"""Simulates a network outage between this node and the arbiter, for labs.

TCP delays data instead of losing it. Data sent during the outage is therefore held back until the outage ends. The
closing of a connection is held back too, so the arbiter does not notice it until then.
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
        """Set the connection that simulated outages affect.

        transport: the raw TCP transport. Do not pass the TLS transport, which would detect a closed connection
                   even during an outage.
        """
        self._current = transport

    def write(self, transport: asyncio.Transport, data: bytes) -> None:
        if self._sending:
            transport.write(data)
        else:
            self._held.append((transport, data))

    def close(self, transport: asyncio.Transport) -> None:
        """Close a connection. If sending is cut, the arbiter notices only when the path is restored."""
        self._current = None
        if self._sending:
            transport.close()
        else:
            self._held.append((transport, None))

    def set_cut(self, sending: bool, receiving: bool) -> None:
        """Cut or restore each direction of the path to the arbiter.

        sending, receiving: True to cut that direction, False to restore it.
        """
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
