"""Waits for conditions in real time. Every wait has a deadline, and a wait that fails reports what it saw last.

A ClientError counts as false, because a daemon that is starting or stopping does not answer.
"""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Callable, Iterator
from typing import Any

from clusterd.client import ClientError

PATIENCE = 30.0
"""Seconds to wait for something that normally takes one or two."""
_FIRST_PAUSE, _LONGEST_PAUSE = 0.001, 0.05  # seconds between two attempts


class DeadlineError(AssertionError):
    """A condition did not become true before its deadline."""


def wait_until(condition: Callable[[], Any], what: str = "", timeout: float = PATIENCE) -> Any:
    """Call `condition` until its result is true, and return the result. Raises DeadlineError after `timeout` seconds.

    what: the expected state, for the error message. The default is the place where the condition is defined.
    """
    last: object = None
    for pause in _pauses(timeout):
        time.sleep(pause)
        try:
            if last := condition():
                return last
        except ClientError as error:
            last = error
    raise _deadline_error(condition, what, timeout, last)


async def wait_until_async(condition: Callable[[], Any], what: str = "", timeout: float = PATIENCE) -> Any:
    """Do the same as `wait_until` while the event loop keeps running. The condition may return an awaitable."""
    last: object = None
    for pause in _pauses(timeout):
        if pause:
            await asyncio.sleep(pause)
        try:
            last = condition()
            if last := await last if inspect.isawaitable(last) else last:
                return last
        except ClientError as error:
            last = error
    raise _deadline_error(condition, what, timeout, last)


def becomes_true(condition: Callable[[], Any], timeout: float) -> bool:
    """Wait as `wait_until` does, but return False instead of raising an error."""
    try:
        wait_until(condition, timeout=timeout)
    except DeadlineError:
        return False
    return True


def _pauses(timeout: float) -> Iterator[float]:
    """Yield the pause before each attempt. The first attempt is made at once, and the last one after the deadline."""
    deadline, pause = time.monotonic() + timeout, 0.0
    while time.monotonic() < deadline:
        yield pause
        pause = min(max(2 * pause, _FIRST_PAUSE), _LONGEST_PAUSE)
    yield 0.0


def _deadline_error(condition: Callable[[], Any], what: str, timeout: float, last: object) -> DeadlineError:
    code = getattr(condition, "__code__", None)
    place = f"the condition at {code.co_filename}:{code.co_firstlineno}" if code else repr(condition)
    return DeadlineError(f"not within {timeout:g} s: {what or place}; last value: {last!r}")
