"""Schedules the heuristics (commands that check this node's health) and stores their result."""

from __future__ import annotations

import math

from quorum.device.options import HeuristicsOptions


class Heuristics:
    """The schedule and result of one node's heuristics (health check commands).

    passed:  the result of the last run; None if there is none, or if the heuristics are off.
    pending: True while the run for a new ring is in progress. The ring is not reported to the arbiter until it ends.
    due_at:  the time of the next periodic run.
    """

    def __init__(self, options: HeuristicsOptions) -> None:
        self._options = options
        self.passed: bool | None = None
        self.pending = False
        self.due_at = math.inf

    def start(self, regular: bool) -> float:
        """Record the start of a heuristics run. Return its timeout in seconds, or 0.0 if there is nothing to run."""
        self.due_at = math.inf
        if self._options.mode == "off" or not self._options.commands:
            return 0.0
        self.pending = self.pending or not regular
        return self._options.timeout if regular else self._options.sync_timeout

    def on_result(self, passed: bool, now: float) -> None:
        self.passed, self.pending = passed, False
        if self._options.mode == "on":
            self.due_at = now + self._options.interval
