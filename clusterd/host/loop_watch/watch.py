"""Finds and counts the callbacks that block the event loop for more than 2 ms.

The loop runs every callback through LoopWatch.run (clusterd/host/loop_watch/loop.py). LoopWatch identifies only the
callback or task. The benchmark's sampler also finds the line of code (bench/stack_sampler.py).

A slow callback is not necessarily at fault, because the machine may have been running other programs. Time in which
this process did not run (clusterd/host/loop_watch/thread.py) is counted separately and not attributed to any function.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from types import FrameType
from typing import Any, TypeVar

from clusterd.control.responses.status import LoopInfo
from clusterd.host.loop_watch.culprits import (
    Culprits,
    busy_threads,
    describe_callback,
    describe_collector,
    describe_thread,
)
from clusterd.host.loop_watch.garbage import CollectorPauses
from clusterd.host.loop_watch.thread import Sample, ThreadClock
from transport.core import Log

_Result = TypeVar("_Result")

LIMIT = 0.002
"""Duration, in seconds, above which a callback counts as blocking the loop."""
_SAMPLE_AGE = 0.001  # seconds after which the thread's counters are read again
_SHOWN = 8  # number of functions reported in the status


class LoopWatch:
    """Times the callbacks of the event loop, from the call to `start` onward.

    The loop must run in the main thread, because Python handles signals only there.
    """

    def __init__(
        self, log: Log, clock: Callable[[], float] = time.monotonic, thread: ThreadClock | None = None
    ) -> None:
        self._log = log
        self._clock = clock
        self._thread = thread or ThreadClock()
        self._watching = False
        self._began = 0.0  # start of the running callback; 0 if none is running
        self._ended = 0.0  # end of the last callback
        self._before: Sample = self._thread.sample()  # taken at the end of an earlier callback
        self._since = 0  # callbacks started since that sample
        self._old_at = 0.0  # time at which that sample must be replaced
        self._at_begin = self._before
        self._continued = 0.0  # time of the last SIGCONT
        self._culprits = Culprits()
        self._garbage = CollectorPauses(clock)
        self._held, self._held_for, self._held_longest = 0, 0.0, 0.0
        self._kept, self._kept_for, self._kept_longest = 0, 0.0, 0.0
        self._late, self._latest = 0, 0.0

    def start(self, on_work: Callable[[float], None] = lambda seconds: None) -> None:
        """Start timing callbacks, and install a SIGCONT handler to detect when the process was suspended.

        on_work: called with the duration of each callback.
        """
        self._on_work = on_work
        signal.signal(signal.SIGCONT, self._on_continue)
        signal.siginterrupt(signal.SIGCONT, False)
        self._garbage.start()
        self._at_begin = self._thread.sample()
        self._watching = True

    def stop(self) -> None:
        """Stop watching."""
        if self._watching:
            self._watching = False
            self._garbage.stop()

    def run(self, callback: Callable[..., _Result], *arguments: Any) -> _Result:
        """Run a callback and measure its duration."""
        if self._began or not self._watching:  # a nested call is part of the outer one
            return callback(*arguments)
        self._began = began = self._clock()
        self._since += 1
        try:
            return callback(*arguments)
        finally:
            self._began = 0.0
            self._ended = ended = self._clock()
            if ended - began > LIMIT:
                self._on_long_callback(callback, began, ended - began)
            self._on_work(ended - began)
            if ended >= self._old_at:
                self._before, self._since, self._old_at = self._thread.sample(), 0, ended + _SAMPLE_AGE

    def _on_continue(self, _signal: int, _frame: FrameType | None) -> None:
        self._continued = self._clock()

    def _on_long_callback(self, callback: Callable[..., Any], began: float, took: float) -> None:
        """Determine whether a slow callback blocked the loop, or whether this process was not running."""
        did = self._thread.usage_since(self._before)
        # The loop sleeps at most once before each callback. If the thread was not scheduled more often than that, it
        # did not sleep in a callback, and a hypervisor took the missing time.
        slept = did.turns > self._since and self._continued < began
        held = min(took, max(did.ran, took - did.waited) if slept else did.ran)
        self._not_run(took - held)
        if held <= LIMIT:
            return
        start, pause, generation = self._garbage.last
        if start >= began and pause > held / 2:
            culprit = describe_collector(generation)
        else:
            culprit = self._find_culprit(callback, computing=did.ran >= held / 2)
        self._blame(*culprit, held, min(held, did.ran))

    def _find_culprit(self, callback: Callable[..., Any], computing: bool) -> tuple[object, str]:
        """Return the statistics key and a description for a slow callback.

        computing: False if the callback spent most of its time sleeping.
        """
        return describe_callback(callback)

    def on_late_timer(self, seconds: float) -> None:
        """Record that the ring's timer fired `seconds` late. Called from that timer's callback.

        There are three possible causes. The loop was busy with one or more callbacks, this process was not running,
        or another of its threads held the GIL.
        """
        self._late += 1
        self._latest = max(self._latest, seconds)
        if not self._watching or self._began - self._ended < seconds:
            return
        did = self._thread.usage_since(self._before)
        # The thread was scheduled once to wake up. A second time means that it also waited for the interpreter lock.
        if did.waited < seconds / 2 and did.turns > self._since and self._continued <= self._ended:
            others = busy_threads()
            if others:
                self._blame(*describe_thread(others[0]), seconds, 0.0)
        else:
            self._not_run(seconds)

    def _not_run(self, seconds: float) -> None:
        if seconds > LIMIT:
            self._kept += 1
            self._kept_for += seconds
            self._kept_longest = max(self._kept_longest, seconds)

    def _blame(self, key: object, where: str, held: float, computed: float) -> None:
        self._held += 1
        self._held_for += held
        self._held_longest = max(self._held_longest, held)
        if self._culprits.add(key, where, held, computed):
            self._log.debug(
                f"event loop blocked for {held * 1e3:.1f} ms ({computed * 1e3:.1f} ms of CPU time) by {where}"
            )

    def facts(self) -> LoopInfo:
        """Return the statistics shown in the node's status."""
        garbage = self._garbage
        return {
            "limit_s": LIMIT,
            "held": self._held,
            "held_s": round(self._held_for, 6),
            "held_longest_s": round(self._held_longest, 6),
            "not_run": self._kept,
            "not_run_s": round(self._kept_for, 6),
            "not_run_longest_s": round(self._kept_longest, 6),
            "waited_s": round(self._thread.usage_since(self._at_begin).waited, 6),
            "late": self._late,
            "late_longest_s": round(self._latest, 6),
            "collections": garbage.collections,
            "collections_s": round(garbage.total, 6),
            "collection_longest_s": round(garbage.longest, 6),
            "culprits": [
                {
                    "where": culprit.where,
                    "times": culprit.times,
                    "total_s": round(culprit.total, 6),
                    "computed_s": round(culprit.computed, 6),
                    "longest_s": round(culprit.longest, 6),
                }
                for culprit in self._culprits.worst()[:_SHOWN]
            ],
        }
