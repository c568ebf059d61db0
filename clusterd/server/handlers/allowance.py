"""Limits the rate of events with a separate token bucket for each key."""

from __future__ import annotations

from collections.abc import Hashable

MAX_KEYS = 4096


class Allowance:
    """Allows a burst of `burst` events per key, and after that one event every `interval` seconds.

    If there are more than MAX_KEYS keys, the least recently used key is dropped, which resets its limit.
    """

    def __init__(self, burst: int, interval: float) -> None:
        self._burst = burst
        self._interval = interval
        self._full_at: dict[Hashable, float] = {}  # key -> when its whole burst is available again

    def take(self, key: Hashable, now: float) -> bool:
        """Count an event for `key` and return True. Return False instead if the key has reached its limit.

        now: the monotonic time in seconds.
        """
        full_at = max(self._full_at.pop(key, now), now)
        allowed = full_at - now <= (self._burst - 0.999) * self._interval  # not 1, because of rounding
        self._full_at[key] = full_at + self._interval * allowed
        if len(self._full_at) > MAX_KEYS:
            del self._full_at[next(iter(self._full_at))]
        return allowed
