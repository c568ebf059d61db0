"""Repeating actions (transport/io/repeat.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, cast

import pytest

from transport.io.repeat import Repeater


class TimerLoop:
    """An event loop that has only timers, and a Repeater on it."""

    def __init__(self) -> None:
        self.now = 1000.0
        self._timers: list[tuple[float, asyncio.Handle, Callable[[], None]]] = []
        self.tasks = Repeater(cast(Any, self))

    def time(self) -> float:
        return self.now

    def call_later(self, delay: float, callback: Callable[[], None]) -> asyncio.Handle:
        handle = asyncio.Handle(callback, (), cast(Any, self))
        self._timers.append((self.now + delay, handle, callback))
        self._timers.sort(key=lambda timer: timer[0])
        return handle

    def get_debug(self) -> bool:
        return False

    def run(self, until: float) -> None:
        while self._timers and self._timers[0][0] <= until:
            self.now, handle, callback = self._timers.pop(0)
            if not handle.cancelled():
                callback()
        self.now = until


@pytest.mark.parametrize("first, times", [(None, [1010, 1020]), (0, [1000, 1010, 1020]), (3, [1003, 1013, 1023])])
def test_an_action_repeats_after_its_first_delay(first: float | None, times: list[float]) -> None:
    loop, called = TimerLoop(), list[float]()
    loop.tasks.every(10, lambda: called.append(loop.now), first)
    loop.run(1025)
    assert called == times


def test_an_action_can_stop_all_actions() -> None:
    loop, called = TimerLoop(), list[float]()
    loop.tasks.every(10, lambda: called.append(loop.now))
    loop.tasks.every(15, loop.tasks.stop)
    assert loop.tasks.running
    loop.run(1100)
    assert called == [1010] and not loop.tasks.running


def test_an_action_repeats_after_an_exception() -> None:
    loop = TimerLoop()
    loop.tasks.every(10, lambda: 1 / 0)
    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            loop.run(1100)
    assert loop.now == 1020
