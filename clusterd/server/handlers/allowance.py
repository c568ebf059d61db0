"""Limits how often something may happen, separately for each key: a token bucket."""

from __future__ import annotations

from collections.abc import Hashable

MAX_KEYS = 4096


class Allowance:
    """Allows each key `burst` events at once, and then one every `interval` seconds.

    If there are more than MAX_KEYS keys, the least recently used key is dropped, which resets its limit.
    """

    def __init__(self, burst: int, interval: float) -> None:
        self._burst = burst
        self._interval = interval
        self._full_at: dict[Hashable, float] = {}  # key -> when its whole burst is available again

    def take(self, key: Hashable, now: float) -> bool:
        """Return True if the key may have an event now, and count it. now: monotonic seconds."""
        full_at = max(self._full_at.pop(key, now), now)
        allowed = full_at - now <= (self._burst - 0.999) * self._interval  # not 1, because of rounding
        self._full_at[key] = full_at + self._interval * allowed
        if len(self._full_at) > MAX_KEYS:
            del self._full_at[next(iter(self._full_at))]
        return allowed
