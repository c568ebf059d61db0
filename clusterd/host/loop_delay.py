"""Measures how late the event loop runs the ring's timer."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from clusterd.control.responses.status import LoopInfo
from transport.io.driver import LATE


class LoopDelay:
    """Sums up the delays that the driver reports."""

    def __init__(self) -> None:
        self._count, self._total, self._longest = 0, 0.0, 0.0

    def on_late_timer(self, seconds: float) -> None:
        self._count, self._total, self._longest = self._count + 1, self._total + seconds, max(self._longest, seconds)

    def facts(self) -> LoopInfo:
        """Return the figures for the node's status."""
        waited = 0.0
        with suppress(OSError):  # not every kernel has this file
            waited = int(Path("/proc/self/schedstat").read_text().split()[1]) / 1e9
        return {
            "limit_s": LATE,
            "late": self._count,
            "late_s": round(self._total, 6),
            "late_longest_s": round(self._longest, 6),
            "waited_s": round(waited, 6),
        }
