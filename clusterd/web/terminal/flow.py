"""Limits a terminal's output, so that a program that writes endlessly cannot fill buffers or saturate a processor.

A program blocks while its output is not being read. At most WINDOW bytes are in flight to the browser, so Ctrl+C takes
effect immediately, even on a slow connection.
"""

from __future__ import annotations

WINDOW = 64 * 1024
"""Maximum number of bytes that the browser has not shown yet."""
RATE = 1024 * 1024
"""Bytes per second."""
BURST = 128 * 1024
"""Bytes that are sent without a delay after a pause."""


class OutputFlow:
    """Decides when more output may be sent. Times are seconds on the caller's monotonic clock."""

    def __init__(self) -> None:
        self._sent = 0
        self._shown = 0
        self._paid_until = 0.0  # when the bytes sent so far would have been sent at RATE

    def delay(self, now: float) -> float | None:
        """Return the number of seconds until more output may be sent.

        Return None if the browser must first acknowledge earlier output.
        """
        if self._sent - self._shown >= WINDOW:
            return None
        return max(0.0, self._paid_until - BURST / RATE - now)

    def on_sent(self, count: int, now: float) -> None:
        self._sent += count
        self._paid_until = max(self._paid_until, now) + count / RATE

    def on_shown(self, total: int) -> None:
        """Record that the browser has acknowledged output.

        total: the number of bytes that the browser has displayed since the terminal was opened.
        """
        self._shown = min(max(self._shown, total), self._sent)
