"""Schedules the daemon's garbage collections, so that frequent ones are short and long ones are rare.

Python starts a collection when more objects have been created than freed. A busy store frees old records as fast as it
creates new ones, so it triggers no collection. The young generation keeps growing, and one collection eventually has to
scan all of it. To prevent this, young objects are collected at short intervals while the node is active.

A full collection cannot be split into steps. It is needed only for the few reference cycles that have reached the old
generation. It runs when the daemon has little to do. The longer it takes, the less often it runs.
"""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import Callable

from transport.io.repeat import Repeater

WORK = 0.008
"""Seconds between two collections of young objects. In that time, a transfer creates up to 1,000 objects."""
CHECK = 60.0
"""Seconds between two checks for a full collection."""
REST = 20_000
"""Minimum ratio of the time between two full collections to the duration of the first one."""
LONGEST_REST = 1800.0
"""Seconds. Without a limit, more garbage would cause a longer rest, and that would cause even more garbage."""
BUSY = 0.1
"""Share of a processor above which a full collection is postponed."""
POSTPONED = 10
"""Maximum number of checks by which a full collection is postponed."""


class GarbagePlan:
    """Runs the garbage collections of one process. `freeze_garbage` (realtime.py) sets the matching thresholds.

    cpu_time: returns the processor time of the process in seconds.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, cpu_time: Callable[[], float] = time.process_time) -> None:
        self._loop = loop
        self._cpu_time = cpu_time
        self._young_at = 0.0  # no collection of young objects before this time
        self._used = cpu_time()  # at the last check
        self._full_at = 0.0  # no full collection before this time
        self._postponed = 0
        Repeater(loop).every(CHECK, self._check)

    def on_activity(self, now: float) -> None:
        """Schedule a collection if one is due. An idle process calls nothing, and so is not woken."""
        if now >= self._young_at:
            self._young_at = now + WORK
            self._loop.call_soon(self._collect_young)

    def _collect_young(self) -> None:
        gc.collect(1 if gc.get_count()[1] >= gc.get_threshold()[1] else 0)

    def _check(self) -> None:
        before, self._used = self._used, self._cpu_time()
        if self._loop.time() < self._full_at:
            return
        if self._used - before > BUSY * CHECK and self._postponed < POSTPONED:
            self._postponed += 1
            return
        gc.collect()
        self._postponed = 0
        self._full_at = self._loop.time() + min(REST * (self._cpu_time() - self._used), LONGEST_REST)
