"""Finds the lines of code that block a measured daemon's event loop.

A kernel timer runs during each callback. If it expires, Python calls the signal handler in the blocked thread, and the
handler captures the stack. This costs nothing while the loop is idle, and needs no second thread.

Setting the timer requires a system call, which takes about 2 us. If callbacks follow in quick succession, the timer is
set only once per millisecond. In that case, the timer may expire early, and is set again for the remaining time.
"""

from __future__ import annotations

import signal
import time
from collections import Counter
from collections.abc import Callable, Sequence
from types import FrameType
from typing import Any, TypeVar

from clusterd.host.loop_watch.culprits import Stack, busy_threads, describe_stack, describe_thread, stack_of
from clusterd.host.loop_watch.thread import ThreadClock
from clusterd.host.loop_watch.watch import LIMIT, LoopWatch
from transport.core import Log

_Result = TypeVar("_Result")

_FRESH = 0.001  # seconds for which a running timer also serves the next callbacks
_SOON = 0.0001  # a timer that expires early by less than this is on time
_ROW = 16  # after this many callbacks with less than _FRESH between them, the timer keeps running
_PAUSE_COST = 4  # a longer pause counts as this many callbacks fewer, because the running timer may wake the loop
_MAX_STACKS = 16  # per callback; the interval grows by half each time, so these cover 0.9 s


class SamplingWatch(LoopWatch):
    """A LoopWatch that captures the stacks of slow callbacks. Uses SIGALRM."""

    def __init__(
        self, log: Log, clock: Callable[[], float] = time.monotonic, thread: ThreadClock | None = None
    ) -> None:
        super().__init__(log, clock, thread)
        self._fresh_until = 0.0  # the timer need not be set before this time
        self._row = 0  # current number of callbacks in quick succession
        self._stacks: list[Stack] = []
        self._others: list[Stack] = []  # stacks of other threads, captured if the signal was late

    def start(self, on_work: Callable[[float], None] = lambda seconds: None) -> None:
        signal.signal(signal.SIGALRM, self.on_timer)
        signal.siginterrupt(signal.SIGALRM, False)
        super().start(on_work)

    def stop(self) -> None:
        self._set_timer(0)
        super().stop()

    def run(self, callback: Callable[..., _Result], *arguments: Any) -> _Result:
        if self._began or not self._watching:
            return callback(*arguments)
        now = self._clock()
        self._row = min(self._row + 1, 2 * _ROW) if now - self._ended < _FRESH else max(0, self._row - _PAUSE_COST)
        if now >= self._fresh_until:
            self._set_timer(LIMIT)
            self._fresh_until = now + _FRESH
        try:
            return super().run(callback, *arguments)
        finally:
            if self._stacks or self._others:
                self._stacks, self._others = [], []
            if self._row < _ROW:
                self._set_timer(0)
                self._fresh_until = 0.0

    def _set_timer(self, seconds: float) -> None:
        """Schedule a call to `on_timer`. 0 cancels the call."""
        signal.setitimer(signal.ITIMER_REAL, seconds)

    def on_timer(self, _signal: int = 0, frame: FrameType | None = None) -> None:
        """Capture the stack if a callback has been running for too long."""
        if not self._began:
            self._fresh_until = 0.0
            return
        so_far = self._clock() - self._began
        if so_far < LIMIT - _SOON:
            self._set_timer(LIMIT - so_far)
            return
        if so_far > LIMIT * 1.5 and not self._stacks:  # the signal was delayed by the interpreter lock or a system call
            self._others = busy_threads()
        stack = stack_of(frame, LoopWatch.run.__code__)
        if stack:
            self._stacks.append(stack)
        if len(self._stacks) < _MAX_STACKS:
            self._set_timer(so_far / 2)

    def _find_culprit(self, callback: Callable[..., Any], computing: bool) -> tuple[object, str]:
        if self._others and not computing:
            return describe_thread(self._others[0])
        return (
            describe_stack(common_stack(self._stacks)) if self._stacks else super()._find_culprit(callback, computing)
        )


def common_stack(stacks: Sequence[Stack]) -> Stack:
    """Return the outer frames that most stacks of a call share. The last one is the slow function, not a helper."""
    depth, left = 0, list(stacks)
    while True:
        deeper = Counter(stack[depth][0] for stack in left if len(stack) > depth)
        if not deeper or (most := deeper.most_common(1)[0])[1] * 2 <= len(stacks):
            return left[0][: max(depth, 1)]
        left = [stack for stack in left if len(stack) > depth and stack[depth][0] is most[0]]
        depth += 1
