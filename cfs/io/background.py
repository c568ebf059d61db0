"""Prevents long-running work on a helper thread from delaying the event loop and log appends.

Whenever the event loop makes a system call, it releases the GIL. A busy Python thread then takes the GIL and holds it
for 5 ms. This can happen ten times during a single callback. To avoid these delays, loops over many items use `paced`,
which inserts pauses. SQLite and kernel calls need no pauses, because they release the GIL.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import TypeVar

_T = TypeVar("_T")

SLICE = 0.0003  # seconds of work between two pauses
PAUSE = 0.0001  # seconds; enough for a waiting thread to wake up and take the lock


def paced(items: Iterable[_T], rest: float = 0.0) -> Iterator[_T]:
    """Yield the items, and pause each time the caller has spent SLICE seconds processing them.

    rest: the length of a pause, as a multiple of the CPU time used since the last pause. This thread has real-time
          priority, so it delays ordinary programs. Longer pauses leave them more CPU time.
    """
    pause_at, used = time.monotonic() + SLICE, time.thread_time()
    for item in items:
        yield item
        if time.monotonic() >= pause_at:
            time.sleep(max(PAUSE, rest * (time.thread_time() - used)))
            pause_at, used = time.monotonic() + SLICE, time.thread_time()


@contextmanager
def lower_priority() -> Iterator[None]:
    """Lower this thread's real-time priority by one inside the `with` block. Leave a non-real-time thread unchanged.

    Threads of equal priority share a CPU in slices of 100 ms. At equal priority, this thread could keep the log writer
    off the CPU for that long, while the log writer holds the GIL. This thread must still remain real-time, because
    otherwise it could itself be kept off the CPU while holding the GIL.
    """
    priority = os.sched_getparam(0).sched_priority
    if priority > 1:
        _set_priority(priority - 1)
    try:
        yield
    finally:
        if priority > 1:
            _set_priority(priority)


def _set_priority(priority: int) -> None:
    with suppress(OSError):  # an operator may have changed the thread's policy
        os.sched_setparam(0, os.sched_param(priority))
