"""The time that the event loop spends on clients before it serves the ring (server/connections/time_budget.py)."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable
from typing import Any, cast

import pytest

from clusterd.server.connections.time_budget import READERS_REST, TURN, TimeBudget


class Loop:
    """An event loop with its own time. Each callback of the budget takes as long as the callback says."""

    def __init__(self) -> None:
        self.now = 0.0
        self.turns: list[tuple[float, float]] = []  # (start, end)
        self._soon: deque[Callable[[], None]] = deque()
        self._timers: list[tuple[float, int, Callable[[], None]]] = []

    def call_soon(self, callback: Callable[[], None]) -> None:
        self._soon.append(callback)

    def call_later(self, delay: float, callback: Callable[[], None]) -> None:
        heapq.heappush(self._timers, (self.now + delay, len(self._timers), callback))

    def run(self) -> None:
        """Run until nothing is scheduled."""
        while self._soon or self._timers:
            if self._soon:
                callback = self._soon.popleft()
            else:
                at, _, callback = heapq.heappop(self._timers)
                self.now = max(self.now, at)
            began = self.now
            callback()
            self.turns.append((began, self.now))


def budget_of(loop: Loop, rest: float = READERS_REST) -> TimeBudget:
    return TimeBudget(cast(Any, loop), rest, lambda: loop.now)


@pytest.mark.parametrize("cost", [0.00005, 0.0004, 0.003])
def test_waiting_callbacks_take_at_most_a_fifth_of_the_time(cost: float) -> None:
    """Other callbacks of the loop, such as those of the ring, run between the turns."""
    loop = Loop()
    budget = budget_of(loop)

    def work() -> None:
        loop.now += cost

    for _ in range(2000):
        budget.call_soon(work)
    loop.run()
    assert max(end - began for began, end in loop.turns) < TURN + cost
    assert 2000 * cost <= 0.2 * loop.now + TURN + cost


def test_without_pauses_the_loop_still_runs_between_turns() -> None:
    """The budget of clients that may change the cluster limits only the length of each turn."""
    loop = Loop()
    budget = budget_of(loop, rest=0.0)

    def work() -> None:
        loop.now += 0.4 * TURN

    for _ in range(300):
        budget.call_soon(work)
    loop.run()
    assert len(loop.turns) == 100
    assert loop.now == pytest.approx(300 * 0.4 * TURN)


def test_charged_turns_are_followed_by_pauses() -> None:
    """A turn ends with the first callback that is charged."""
    loop = Loop()
    budget = budget_of(loop)
    for _ in range(100):
        budget.call_soon(budget.charge_turn)
    loop.run()
    assert len(loop.turns) == 100
    assert loop.now >= 99 * 4 * 0.001


def test_a_client_with_one_request_at_a_time_cannot_avoid_the_pauses() -> None:
    """The pause also follows a turn after which nothing is waiting."""
    loop = Loop()
    budget = budget_of(loop)
    left = 500

    def work() -> None:
        nonlocal left
        loop.now += 0.0003
        left -= 1
        if left:
            loop.call_soon(lambda: budget.call_soon(work))  # the next request arrives at once

    budget.call_soon(work)
    loop.run()
    assert loop.now >= 5 * 0.0003 * 499


def test_early_timers_do_not_increase_the_share() -> None:
    """The loop rounds its timers to milliseconds, which can end a pause early."""

    class Rounding(Loop):
        def call_later(self, delay: float, callback: Callable[[], None]) -> None:
            super().call_later(round(delay, 3), callback)

    loop = Rounding()
    budget = budget_of(loop)

    def work() -> None:
        loop.now += 0.00035

    for _ in range(2000):
        budget.call_soon(work)
    loop.run()
    assert 0.201 * loop.now >= 2000 * 0.00035


def test_callbacks_run_in_order() -> None:
    """A callback that is added during a turn runs after those that are already waiting."""
    loop = Loop()
    budget = budget_of(loop)
    done: list[int] = []

    def first() -> None:
        done.append(1)
        budget.call_soon(lambda: done.append(3))

    budget.call_soon(first)
    budget.call_soon(lambda: done.append(2))
    assert done == []
    loop.run()
    assert done == [1, 2, 3]
