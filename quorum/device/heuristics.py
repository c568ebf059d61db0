"""Schedules the heuristics (commands that check this node's health) and stores their result."""

from __future__ import annotations

import math

from quorum.device.options import HeuristicsOptions


class Heuristics:
    """The schedule and result of one node's heuristics.

    passed:  the result of the last run; None if there is none, or if the heuristics are off.
    pending: a run for a new ring has not finished. The ring is reported to the arbiter only once the result is known.
    due_at:  the time of the next regular run.
    """

    def __init__(self, options: HeuristicsOptions) -> None:
        self._options = options
        self.passed: bool | None = None
        self.pending = False
        self.due_at = math.inf

    def start(self, regular: bool) -> float:
        """Start a run, and return its timeout in seconds; 0.0 if there is nothing to run."""
        self.due_at = math.inf
        if self._options.mode == "off" or not self._options.commands:
            return 0.0
        self.pending = self.pending or not regular
        return self._options.timeout if regular else self._options.sync_timeout

    def on_result(self, passed: bool, now: float) -> None:
        self.passed, self.pending = passed, False
        if self._options.mode == "on":
            self.due_at = now + self._options.interval
