"""Estimates how long something takes when nothing delays it: a round trip, or a rotation of the token."""

from __future__ import annotations

from math import inf

PERIOD = 1.0
"""Seconds for which all samples must be long before the estimate grows. A burst of late answers takes less."""
SAMPLES = 3
"""The least number of samples in a period."""


class Floor:
    """Tracks the shortest of the recent samples.

    value: the estimate in seconds; 0.0 until the first period has ended.
    """

    __slots__ = ("_count", "_least", "_since", "value")

    def __init__(self) -> None:
        self.value = 0.0
        self._least = inf
        self._count = 0
        self._since = 0.0

    def record(self, seconds: float, now: float) -> None:
        """Add a sample. A shorter one lowers the estimate at once."""
        if not self._count:
            self._since = now
        self._count += 1
        if seconds < self._least:
            self._least = seconds
            self.value = min(self.value, seconds)
        if self._count >= SAMPLES and now - self._since >= PERIOD:
            self.value, self._least, self._count = self._least, inf, 0
