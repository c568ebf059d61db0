"""A loop watch on a simulated clock and thread."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

from clusterd.host.loop_watch.thread import Sample, ThreadClock, ThreadUsage
from clusterd.host.loop_watch.watch import LoopWatch


class FakeThread:
    """The simulated scheduling counters of the loop's thread."""

    def __init__(self) -> None:
        self.ran, self.waited, self.turns = 0.0, 0.0, 0

    def sample(self) -> Sample:
        return 0, f"{self.ran!r} {self.waited!r} {self.turns}".encode()

    def usage_since(self, before: Sample) -> ThreadUsage:
        ran, waited, turns = before[1].split()
        return ThreadUsage(self.ran - float(ran), self.waited - float(waited), self.turns - int(turns))


class World:
    """A watch with its log, and a simulated thread. Times are in seconds."""

    def __init__(self, kind: type[LoopWatch] = LoopWatch) -> None:
        self.now = 100.0
        self.thread = FakeThread()
        self.lines: list[str] = []
        self.watch = kind(cast(Any, self), lambda: self.now, cast(ThreadClock, self.thread))
        self.worked: list[float] = []
        self.watch.start(self.worked.append)

    def debug(self, line: str) -> None:
        self.lines.append(line)

    def facts(self) -> dict[str, Any]:
        return dict(self.watch.facts())

    def computes(self, seconds: float) -> None:
        self.thread.ran += seconds
        self.now += seconds

    def waits(self, seconds: float) -> None:
        """Wait for a processor that other programs use."""
        self.now += seconds
        self.thread.waited += seconds
        self.thread.turns += 1

    def sleeps(self, seconds: float = 0.05) -> None:
        """Sleep voluntarily: between two callbacks of the loop, or in a system call that blocks."""
        self.now += seconds
        self.thread.turns += 1

    def is_stolen(self, seconds: float) -> None:
        """Suspend the machine, which the thread's counters do not show."""
        self.now += seconds

    def call(self, callback: Callable[[], None]) -> None:
        self.sleeps()
        self.watch.run(callback)
