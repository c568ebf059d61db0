"""Tests the timer of a node (transport/io/alarm.py)."""

import asyncio

import pytest

from tests.harness.waiting import wait_until_async
from transport.io.alarm import Alarm, clock


class Bell:
    """An alarm, and the times at which it fired."""

    def __init__(self) -> None:
        self.rang: list[float] = []
        self.alarm = Alarm(asyncio.get_running_loop(), lambda: self.rang.append(clock()))

    async def wait(self) -> None:
        await wait_until_async(lambda: self.rang, timeout=5)


async def test_fires_once_and_never_early() -> None:
    """The callback runs once, and never before the deadline."""
    bell = Bell()
    due = clock() + 0.0123
    bell.alarm.set(due)
    await bell.wait()
    await asyncio.sleep(0.02)
    bell.alarm.close()
    assert len(bell.rang) == 1
    assert bell.rang[0] >= due - 1e-6


@pytest.mark.parametrize("when", [-1.0, 0.0, 1.0])
async def test_a_past_deadline_fires_at_once(when: float) -> None:
    """A deadline in the past fires immediately, even if it is 0."""
    bell = Bell()
    bell.alarm.set(when)
    await bell.wait()
    bell.alarm.close()
    assert len(bell.rang) == 1


async def test_the_last_setting_counts() -> None:
    """A new deadline replaces the previous one, whether it is earlier or later."""
    bell = Bell()
    bell.alarm.set(clock() + 60)
    bell.alarm.set(clock() + 0.005)
    await bell.wait()
    bell.rang.clear()
    bell.alarm.set(clock() + 0.005)
    bell.alarm.set(clock() + 60)
    await asyncio.sleep(0.02)
    bell.alarm.close()
    assert bell.rang == []


async def test_close_stops_the_alarm() -> None:
    """After close() the callback does not run."""
    bell = Bell()
    bell.alarm.set(clock() + 0.001)
    bell.alarm.close()
    await asyncio.sleep(0.005)
    assert bell.rang == []
