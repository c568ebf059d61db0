"""Tests when the daemon collects garbage (clusterd/host/garbage_plan.py)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

import pytest

from clusterd.host import garbage_plan
from clusterd.host.garbage_plan import CHECK, POSTPONED, REST, WORK, GarbagePlan


class Process:
    """Replaces the event loop, the processor time and the module `gc`."""

    def __init__(self) -> None:
        self.now = self.used = 0.0
        self.full_takes = 0.001
        self.collected: list[int] = []  # generations
        self.counts = [0, 0, 0]
        self.soon: list[Callable[[], None]] = []
        self._timer: Callable[[], None] = lambda: None
        self.plan = GarbagePlan(cast(Any, self), lambda: self.used)

    def time(self) -> float:
        return self.now

    def call_soon(self, callback: Callable[[], None]) -> None:
        self.soon.append(callback)

    def call_later(self, _delay: float, callback: Callable[[], None]) -> None:
        self._timer = callback

    def get_count(self) -> list[int]:
        return self.counts

    def get_threshold(self) -> tuple[int, int, int]:
        return 5000, 2, 2**31 - 1

    def collect(self, generation: int = 2) -> None:
        self.collected.append(generation)
        self.counts[: generation + 1] = [0] * (generation + 1)
        if generation < 2:
            self.counts[generation + 1] += 1
        else:
            self.used += self.full_takes

    def checks_until_full(self, load: float) -> int:
        """Return the number of checks until the next full collection."""
        self.collected = []
        for checks in range(1, 1000):
            self.check(load)
            if self.collected:
                return checks
        raise AssertionError("no full collection")

    def check(self, load: float) -> None:
        self.now += CHECK
        self.used += load * CHECK
        self._timer()


@pytest.fixture
def process(monkeypatch: pytest.MonkeyPatch) -> Process:
    made = Process()
    monkeypatch.setattr(garbage_plan, "gc", made)
    return made


def test_young_objects_are_collected_although_the_heap_does_not_grow(process: Process) -> None:
    """Each collection is a callback of its own, and every third one includes the middle generation."""
    for turn in range(6):
        for step in range(4):
            process.plan.on_activity((4 * turn + step) * 0.3 * WORK)
        (collect,) = process.soon
        process.soon.clear()
        collect()
    assert process.collected == [0, 0, 1, 0, 0, 1]


def test_a_busy_daemon_postpones_a_full_collection_but_not_forever(process: Process) -> None:
    """Otherwise, its reference cycles would never be freed."""
    assert [process.checks_until_full(load) for load in (0.01, 0.5, 0.5)] == [1, POSTPONED + 1, POSTPONED + 1]


def test_a_long_full_collection_delays_the_next_one(process: Process) -> None:
    """The share of time in full collections does not depend on the size of the heap."""
    process.full_takes = 19.5 * CHECK / REST
    assert [process.checks_until_full(0.0) for _ in range(2)] == [1, 20]


def test_the_time_between_full_collections_is_limited(process: Process) -> None:
    """Otherwise, garbage and collections could grow without bound."""
    process.full_takes = 1.0
    process.checks_until_full(0.0)
    assert process.checks_until_full(0.0) * CHECK <= garbage_plan.LONGEST_REST + CHECK
