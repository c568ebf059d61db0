"""Holds received datagrams back, so that a lab on one host behaves as if its nodes were far apart.

The delay is added by the receiver. So datagrams that are on their way still arrive after their sender has died.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable, Mapping
from itertools import count

from transport.ids import LinkId
from transport.io.alarm import Alarm, clock
from transport.io.udp import Datagram

MAX_HELD = 32 << 20
"""The most bytes that are held. Further datagrams are dropped, as by a router whose queue is full."""
_OVERHEAD = 256  # bytes of memory for each held datagram


class DelayLine:
    """Wraps the `receive` callback of the sockets, and passes each datagram on when its delay is over.

    delays: (sender's IP, link) -> seconds. A change does not affect the datagrams that are already held.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, receive: Callable[[list[Datagram]], None]) -> None:
        self.delays: Mapping[tuple[str, LinkId], float] = {}
        self._receive = receive
        self._alarm = Alarm(loop, lambda: self([]))
        self._held: list[tuple[float, int, Datagram]] = []  # a heap
        self._numbers = count()  # keeps the order of datagrams that are due at the same time
        self._bytes = 0

    def __call__(self, batch: list[Datagram]) -> None:
        if self.delays or self._held:
            now = clock()
            self._hold(batch, now)
            batch = self._take_due(now)
        if batch:
            self._receive(batch)

    def _hold(self, batch: list[Datagram], now: float) -> None:
        for datagram in batch:
            link, (ip, _), data = datagram
            delay = self.delays.get((ip, link), 0.0)
            if not delay or self._bytes < MAX_HELD:
                self._bytes += len(data) + _OVERHEAD
                heapq.heappush(self._held, (now + delay, next(self._numbers), datagram))

    def _take_due(self, now: float) -> list[Datagram]:
        due: list[Datagram] = []
        while self._held and self._held[0][0] <= now:
            due.append(heapq.heappop(self._held)[2])
            self._bytes -= len(due[-1][2]) + _OVERHEAD
        if self._held:
            self._alarm.set(self._held[0][0])
        return due

    def close(self) -> None:
        """Release the timer. Held datagrams are lost."""
        self._alarm.close()
