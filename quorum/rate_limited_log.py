"""Rate-limits log lines that other members can trigger, and reports how many lines were suppressed.

After an initial burst, one line is logged per interval. Normal operation stays far below this limit. However, a broken
or hostile member could set votes with every message, or join one ring after another.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from transport.core import Log
from transport.token_bucket import TokenBucket

BURST = 30
"""Lines that can be logged in one burst."""
EVERY = 5.0
"""Seconds between lines after a burst."""


class RateLimitedLog:
    """A Log that forwards lines to another Log at a limited rate.

    now: the time of the current event, set by the owner.
    """

    __slots__ = ("_left_out", "_lines", "_log", "now")

    def __init__(self, log: Log) -> None:
        self._log = log
        self.now = 0.0
        self._lines = TokenBucket(1 / EVERY, BURST, 0.0)
        self._left_out = 0

    def debug(self, event: str, **fields: Any) -> None:
        self._forward(self._log.debug, event, fields)

    def info(self, event: str, **fields: Any) -> None:
        self._forward(self._log.info, event, fields)

    def warning(self, event: str, **fields: Any) -> None:
        self._forward(self._log.warning, event, fields)

    def error(self, event: str, **fields: Any) -> None:
        self._forward(self._log.error, event, fields)

    def _forward(self, log: Callable[..., Any], event: str, fields: dict[str, Any]) -> None:
        if not self._lines.take(self.now):
            self._left_out += 1
            return
        if self._left_out:
            event = f"{event} ({self._left_out} earlier lines suppressed)"
            self._left_out = 0
        log(event, **fields)
