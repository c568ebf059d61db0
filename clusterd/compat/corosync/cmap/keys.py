"""Stores cmap keys, sorted bytewise, and notifies their trackers of changes.

The rules are those of corosync's icmap. Setting a key to its current value does not count as a change. A tracker for a
prefix is notified of changes to all keys that start with that prefix.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from itertools import islice, takewhile

from clusterd.compat.corosync.cmap.values import Value

DELETE, MODIFY, ADD, PREFIX = 1, 2, 4, 8
"""The changes that a tracker is notified of, and the flag for a tracker of all keys with a prefix."""
_COST = 256
"""Bytes counted for each key in addition to its name and value, so that many short keys are limited too."""
_VALID = re.compile(r"[A-Za-z0-9._/:-]{3,255}")

Notify = Callable[[int, str, Value | None, Value | None], None]
"""Receives ADD, DELETE or MODIFY, the key, its new value and its old one. A missing value is None."""


@dataclass(slots=True, eq=False)
class Tracker:
    """A subscription to changes of keys.

    key:   the key to track, or a key prefix if `flags` contains PREFIX.
    flags: DELETE, MODIFY, ADD and PREFIX.
    """

    key: str
    flags: int
    notify: Notify


def is_valid_name(key: str) -> bool:
    return _VALID.fullmatch(key) is not None


class Keys:
    """All keys of a map.

    size: the number of bytes that all keys and values need.
    """

    def __init__(self) -> None:
        self.size = 0
        self._values: dict[str, Value] = {}
        self._order: list[str] = []  # all keys, sorted; they are ASCII
        self._trackers: dict[Tracker, None] = {}  # in the order in which they were added

    @property
    def tracked(self) -> bool:
        return bool(self._trackers)

    def get(self, key: str) -> Value | None:
        return self._values.get(key)

    def next_key(self, after: str, prefix: str) -> str | None:
        """Return the first key with this prefix that follows `after`, or None."""
        position = bisect_right(self._order, after) if after else bisect_left(self._order, prefix)
        if position < len(self._order) and self._order[position].startswith(prefix):
            return self._order[position]
        return None

    def with_prefix(self, prefix: str) -> list[str]:
        start = bisect_left(self._order, prefix)
        return list(takewhile(lambda key: key.startswith(prefix), islice(self._order, start, None)))

    def set(self, key: str, value: Value) -> None:
        old = self._values.get(key)
        if old == value:
            return
        if old is None:
            insort(self._order, key)
        self.size += len(value.data) + (len(key) + _COST if old is None else -len(old.data))
        self._values[key] = value
        self._notify(ADD if old is None else MODIFY, key, value, old)

    def delete(self, key: str) -> None:
        """Delete a key. Do nothing if it does not exist."""
        if (old := self._values.pop(key, None)) is not None:
            del self._order[bisect_left(self._order, key)]
            self.size -= len(old.data) + len(key) + _COST
            self._notify(DELETE, key, None, old)

    def replace(self, prefixes: Iterable[str], values: Mapping[str, Value]) -> None:
        """Replace all keys with these prefixes: delete the keys that are not in `values`, then set all of `values`."""
        for prefix in prefixes:
            for key in self.with_prefix(prefix):
                if key not in values:
                    self.delete(key)
        for key in sorted(values):
            self.set(key, values[key])

    def track(self, tracker: Tracker) -> None:
        self._trackers[tracker] = None

    def untrack(self, tracker: Tracker) -> None:
        del self._trackers[tracker]

    def _notify(self, event: int, key: str, new: Value | None, old: Value | None) -> None:
        for tracker in list(self._trackers):
            if tracker.flags & event and (
                key.startswith(tracker.key) if tracker.flags & PREFIX else key == tracker.key
            ):
                tracker.notify(event, key, new, old)
