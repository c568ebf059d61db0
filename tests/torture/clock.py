"""Provides the test's clock and a detector for stalls of the machine."""

from __future__ import annotations

import threading
import time


def clock() -> float:
    """Return the seconds of CLOCK_BOOTTIME, which the daemons of a run use for their leases too."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class StallDetector(threading.Thread):
    """Detects when this process did not run because the machine was busy or suspended. Other processes may not have run
    then either."""

    EVERY, GAP = 0.05, 0.3  # seconds

    def __init__(self) -> None:
        super().__init__(name="pulse", daemon=True)
        self.enough = threading.Event()
        self._gaps: list[tuple[float, float]] = []

    def take_stalls(self) -> list[tuple[float, float]]:
        """Return the start and end of each stall since the last call."""
        stalls, self._gaps = self._gaps, []
        return stalls

    def run(self) -> None:
        last = clock()
        while not self.enough.wait(self.EVERY):
            now = clock()
            if now - last > self.GAP:
                self._gaps.append((last, now))
            last = now
