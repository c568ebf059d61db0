"""Simulates an outage or a slow network between this node and the arbiter, for labs.

TCP delays data instead of losing it. Data sent during the outage is therefore held back until the outage ends. The
closing of a connection is held back too, so the arbiter does not notice it until then.
"""

from __future__ import annotations

import asyncio
from collections import deque


class ArbiterLine:
    """The network path to the arbiter, which a lab can cut or delay.

    round_trip: seconds for which sent data is held back. The answers are not delayed again.
    """

    def __init__(self) -> None:
        self.round_trip = 0.0
        self._works = asyncio.Event()
        self._works.set()
        self._current: asyncio.Transport | None = None
        self._sending = self._receiving = True
        self._held: deque[tuple[float, asyncio.Transport, bytes | None]] = deque()  # None closes the connection
        self._timer: asyncio.TimerHandle | None = None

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
        self._send(transport, data)

    def close(self, transport: asyncio.Transport) -> None:
        """Close a connection. If sending is cut, the arbiter notices only when the path is restored."""
        self._current = None
        self._send(transport, None)

    def _send(self, transport: asyncio.Transport, data: bytes | None) -> None:
        self._held.append((asyncio.get_running_loop().time() + self.round_trip, transport, data))
        self._send_due()

    def _send_due(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        while self._held and self._sending:
            loop, (due, transport, data) = asyncio.get_running_loop(), self._held[0]
            if due > loop.time():
                self._timer = loop.call_at(due, self._send_due)
                return
            self._held.popleft()
            if data is None:
                transport.close()
            elif not transport.is_closing():
                transport.write(data)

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
        self._send_due()
        if sending or receiving:
            self._works.clear()
        else:
            self._works.set()
