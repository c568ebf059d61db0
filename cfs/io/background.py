"""Keeps long work on a helper thread from delaying the event loop and the appends to the log.

A thread that runs Python code holds the interpreter lock for 5 ms, and reacquires it whenever the event loop makes a
system call. One callback can thus wait ten times in a row. Loops over many items therefore use `paced`. SQLite and the
kernel need no pauses, because they run without the lock.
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
    """Yield the items, and pause whenever the caller has worked on them for SLICE seconds.

    rest: the length of a pause, as a multiple of the CPU time used since the last pause. Longer pauses leave the CPU to
          ordinary programs, which this thread's real-time priority would otherwise delay.
    """
    pause_at, used = time.monotonic() + SLICE, time.thread_time()
    for item in items:
        yield item
        if time.monotonic() >= pause_at:
            time.sleep(max(PAUSE, rest * (time.thread_time() - used)))
            pause_at, used = time.monotonic() + SLICE, time.thread_time()


@contextmanager
def lower_priority() -> Iterator[None]:
    """Lower this thread's real-time priority by one during the block. Do nothing if it has ordinary priority.

    Threads of equal priority share a CPU in slices of 100 ms. A thread that appends to the log could wait that long
    for a CPU while holding the interpreter lock. At ordinary priority, this thread would have the same problem.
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
