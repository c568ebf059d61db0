"""Selects entries of the cluster log by their encoded fields, because decoding all entries would take too long."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from transport.ids import NodeId

TIME, TIME_END = 8, 16
"""Place of the time in an encoded entry: a big-endian number, so that encoded times compare like numbers."""
NAMES = 21
"""Place of the user and the tag, each after a u8 length."""

_NEVER = (1 << 64) - 1


@dataclass(frozen=True, slots=True)
class LogFilter:
    """Selects entries of the cluster log.

    user:         only entries by this user; "" = all.
    node:         only entries from this node; None = all.
    since, until: only entries written at `since` or later, and before `until`, in Unix microseconds; None = no limit.
    accepts_tag:  returns True for the tags to select; None = all.
    """

    user: str = ""
    node: NodeId | None = None
    since: int | None = None
    until: int | None = None
    accepts_tag: Callable[[str], bool] | None = None

    def matcher(self) -> Callable[[bytes], bool]:
        """Return a predicate that tests an encoded log entry against this filter. It does not check the node."""
        user, accepts_tag = self.user.encode(errors="replace"), self.accepts_tag
        since, until = _encode_time(self.since or 0), _encode_time(_NEVER if self.until is None else self.until)

        def matches(entry: bytes) -> bool:
            if not since <= entry[TIME:TIME_END] < until:
                return False
            tag = NAMES + 1 + entry[NAMES]
            if user and entry[NAMES + 1 : tag] != user:
                return False
            return accepts_tag is None or accepts_tag(entry[tag + 1 : tag + 1 + entry[tag]].decode())

        return matches


def _encode_time(time: int) -> bytes:
    return min(max(time, 0), _NEVER).to_bytes(8, "big")
