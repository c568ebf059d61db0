"""Simulates two measuring hosts and the network between them in virtual time."""

from __future__ import annotations

import hashlib
import heapq
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from transport.probe.prober import PathMeasurement, ProbePath, Prober
from transport.probe.service import ProbeService

SECRET = b"a secret of one check"
HERE, THERE = ("10.0.0.1", 5405), ("10.0.0.2", 5405)


def entropy_of(seed: str) -> Callable[[int], bytes]:
    count = iter(range(1 << 60))
    return lambda size: hashlib.shake_128(f"{seed}/{next(count)}".encode()).digest(size)


@dataclass
class Direction:
    """One direction of the network.

    delay: datagram number -> seconds.
    lost:  datagram number -> True if it is lost.
    mtu:   the largest IP packet that passes.
    train: the largest train that passes, in bytes.
    """

    delay: Callable[[int], float] = lambda n: 0.0002
    lost: Callable[[int], bool] = lambda n: False
    mtu: int = 9000
    train: int = 65535
    seen: list[bytes] = field(default_factory=list)


class Wires:
    """Two hosts: one sends requests, the other answers. `measure` runs until the result is known."""

    def __init__(self, there: Direction | None = None, back: Direction | None = None) -> None:
        self.now = 1000.0
        self.there, self.back = there or Direction(), back or Direction()
        self.found: list[PathMeasurement] = []
        self.asking = ProbeService(entropy_of("asking"), self._on_result)
        self.answering = ProbeService(entropy_of("answering"), self._on_result)
        self._queue: list[tuple[float, int, Callable[[], object]]] = []
        self._count = 0
        self.rejected = 0
        """The number of datagrams that a host did not recognize."""

    def _on_result(self, prober: Prober) -> None:
        self.found.append(prober.result())

    def measure(self, seconds: float = 1.0, largest: int = 1500, secret: bytes = SECRET) -> PathMeasurement:
        self.answering.start_listener(SECRET, self.now + 90.0)
        self.asking.start_probe(ProbePath("there", 0, THERE, largest), secret, seconds, self.now)
        self.run_until(lambda: self.found)
        return self.found.pop()

    def run_until(self, condition: Callable[[], object]) -> None:
        begun = self.now
        while not condition():
            self._transmit_all()
            times = [t for t in (self.asking.next_timeout(), self.answering.next_timeout()) if t is not None]
            self.now = max(self.now, min([*times, *(when for when, _, _ in self._queue[:1])]))
            assert self.now < begun + 90.0, "no end"
            while self._queue and self._queue[0][0] <= self.now:
                heapq.heappop(self._queue)[2]()
            self.asking.handle_timeout(self.now)
            self.answering.handle_timeout(self.now)

    def _transmit_all(self) -> None:
        for desk, way, other, source in (
            (self.asking, self.there, self.answering, HERE),
            (self.answering, self.back, self.asking, THERE),
        ):
            while (out := desk.poll_transmit(self.now)) is not None:
                run = out[2]
                for data in run:
                    number = len(way.seen)
                    way.seen.append(data)
                    filtered = len(run) > 1 and sum(map(len, run)) > way.train
                    if not filtered and not way.lost(number) and len(data) + 28 <= way.mtu:
                        self.at(self.now + way.delay(number), partial(self._arrive, other, source, data))

    def _arrive(self, desk: ProbeService, source: tuple[str, int], data: bytes) -> None:
        self.rejected += not desk.receive(0, source, data, self.now)

    def at(self, when: float, what: Callable[[], object]) -> None:
        """Call `what` at a given time."""
        self._count += 1
        heapq.heappush(self._queue, (when, self._count, what))
