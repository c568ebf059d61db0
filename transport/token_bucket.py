"""Provides a token bucket for rate limiting."""

from __future__ import annotations


class TokenBucket:
    """A token bucket that gains `rate` tokens per second and holds at most `burst` tokens. It starts full."""

    __slots__ = ("_at", "_burst", "_rate", "_tokens")

    def __init__(self, rate: float, burst: float, now: float) -> None:
        self._rate, self._burst, self._tokens, self._at = rate, burst, burst, now

    def take(self, now: float, tokens: float = 1.0) -> bool:
        """Take `tokens` tokens and return True. If too few are available, take none and return False."""
        self._refill(now)
        if self._tokens < tokens:
            return False
        self._tokens -= tokens
        return True

    def is_full(self, now: float) -> bool:
        self._refill(now)
        return self._tokens >= self._burst

    def _refill(self, now: float) -> None:
        self._tokens = min(self._burst, self._tokens + max(0.0, now - self._at) * self._rate)
        self._at = now
