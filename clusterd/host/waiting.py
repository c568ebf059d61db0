"""Polls a condition until a deadline, for cases in which there is no event to wait for."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import TypeVar

_INTERVAL = 0.02
_T = TypeVar("_T")


class Deadline:
    """A deadline for polling loops that cannot use `wait_until`, such as loops that retry after an exception.

    timeout: seconds from now, or None for no limit.
    """

    def __init__(self, timeout: float | None) -> None:
        self._end = math.inf if timeout is None else time.monotonic() + timeout

    @property
    def left(self) -> float:
        """The seconds until the deadline, or 0 once it has passed."""
        return max(0.0, self._end - time.monotonic())

    def sleep(self, interval: float = _INTERVAL) -> bool:
        """Sleep until the next attempt, but not beyond the deadline. Return False at once if it has passed."""
        if left := self.left:
            time.sleep(min(interval, left))
        return left > 0

    async def sleep_async(self, interval: float = _INTERVAL) -> bool:
        """Do the same as `sleep` without blocking the event loop."""
        import asyncio  # it would slow down the start of every command

        if left := self.left:
            await asyncio.sleep(min(interval, left))
        return left > 0


def wait_until(condition: Callable[[], _T], timeout: float | None, interval: float = _INTERVAL) -> _T:
    """Call `condition` until its result is true or `timeout` seconds have passed. Return its last result."""
    deadline = Deadline(timeout)
    while not (result := condition()) and deadline.sleep(interval):
        pass
    return result


async def wait_until_async(condition: Callable[[], _T], timeout: float | None, interval: float = _INTERVAL) -> _T:
    """Do the same as `wait_until` without blocking the event loop."""
    deadline = Deadline(timeout)
    while not (result := condition()) and await deadline.sleep_async(interval):
        pass
    return result
