"""Measures the latency, jitter and loss of a path from its pings.

Latency is the round-trip time, smoothed with a gain of 1/8 like TCP's SRTT. The 99th percentile covers the last 100
round trips. Jitter follows RFC 3550, section 6.4.1 (gain 1/16), applied to round trips. Loss is the fraction of the
last 100 pings that were not answered in time. It is reset whenever the path comes up, because pings to a stopped node
are lost even on a perfect network.

A very lossy path flaps, which keeps resetting its loss rate. The quality of a path is therefore rated by counting
*gaps* instead. A gap is a run of unanswered pings that ends with an answered one. With random loss, the number of gaps
per answered ping equals the loss rate. An outage counts as only one gap, however long it lasts.
"""

from __future__ import annotations

from collections import deque
from enum import IntEnum

_SAMPLES = 100
_MASK = (1 << _SAMPLES) - 1
_LONG_MASK = (1 << 2 * _SAMPLES) - 1


class Grade(IntEnum):
    """The severity of a path's packet loss. Paths with a lower grade are preferred for data."""

    CLEAN = 0
    LOSSY = 1
    SEVERE = 2


_LIMITS = {Grade.LOSSY: (10, 2), Grade.SEVERE: (35, 30)}
"""A grade begins with so many gaps among the last 100 answers, and ends with at most so many among the last 200.

The limits are far apart, so that a constant loss rate seldom changes the grade."""


class Quality:
    """Tracks the statistics of one path. All times are round trips in seconds."""

    __slots__ = ("_gaps", "_history", "_last", "_recorded", "_rtts", "grade", "jitter", "latency")

    def __init__(self) -> None:
        self.latency: float | None = None
        self.jitter: float | None = None
        self._last = 0.0
        self._rtts: deque[float] = deque(maxlen=_SAMPLES)
        self._history = 0  # one bit for each ping, 1 = lost, the newest in the lowest bit
        self._recorded = 0
        self._gaps = 0  # one bit for each answered ping, in the same order
        self.grade = Grade.CLEAN

    def record_answer(self, rtt: float, after_gap: bool = False) -> None:
        """Record a ping that was answered after `rtt` seconds.

        after_gap: True if the previous ping was lost.
        """
        if self.latency is None or self.jitter is None:
            self.latency, self.jitter = rtt, 0.0
        else:
            self.latency += (rtt - self.latency) / 8
            self.jitter += (abs(rtt - self._last) - self.jitter) / 16
        self._last = rtt
        self._rtts.append(rtt)
        self._record(0)
        if after_gap or self._gaps:
            self._gaps = (self._gaps << 1 | after_gap) & _LONG_MASK
            self.grade = self._judge()

    def _judge(self) -> Grade:
        recent, every = (self._gaps & _MASK).bit_count(), self._gaps.bit_count()
        reached = (
            grade for grade, (begin, end) in _LIMITS.items() if recent >= begin or (self.grade >= grade and every > end)
        )
        return max(reached, default=Grade.CLEAN)

    def record_loss(self) -> None:
        """Record a ping that was not answered in time."""
        self._record(1)

    def reset_loss(self) -> None:
        """Reset the loss statistics when the path comes up."""
        self._history = self._recorded = 0

    def _record(self, bit: int) -> None:
        self._history = (self._history << 1 | bit) & _MASK
        self._recorded = min(_SAMPLES, self._recorded + 1)

    @property
    def loss(self) -> float:
        """The loss rate (0..1) of the last 100 pings since the path came up; 0 before the first ping.

        A lossy path often flaps, which resets that rate. For such a path, a second estimate is computed: the fraction
        of answered pings that directly followed a lost one. The higher of the two values is returned.
        """
        since_up = self._history.bit_count() / self._recorded if self._recorded else 0.0
        return max(since_up, (self._gaps & _MASK).bit_count() / _SAMPLES) if self.grade else since_up

    @property
    def p99(self) -> float | None:
        """The 99th percentile of the last 100 round trips, or None before the first one."""
        if not self._rtts:
            return None
        return sorted(self._rtts)[(len(self._rtts) * 99 - 1) // 100]
