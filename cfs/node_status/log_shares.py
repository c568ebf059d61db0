"""Limits the size of a node's log, so that a flood of entries from one source does not push out all other entries.

Entries with the same user and tag form a *share*. Shares are grouped into three fixed-size pools. One is for root and
the daemon, and one is for all other users. The third is for long entries, which only root can write. A full pool drops
the oldest entry of its largest share.

Sizes are counted in entries, not bytes, so the entries that remain do not depend on the order of arrival. For the same
reason, an entry that was dropped once is dropped again immediately if it is received a second time.
"""

from __future__ import annotations

from bisect import insort

from cfs.node_status.log_filter import NAMES
from transport.ids import NodeId

NOTE = "note"
"""The tag of notes, alone or before a slash and the tag that their author has chosen. They all form one share."""
SHORT = 512
"""Maximum size in bytes of an encoded entry that is not long."""
ROOT_ENTRIES, USER_ENTRIES, LONG_ENTRIES = 1024, 1536, 64
USER_CHANGES, USER_OTHERS = 256, 100
"""Maximum sizes of a user's shares, even if the pool has room: for the tag `clusterd`, and for each other one."""
_NOTES = b"note/"

StoredEntry = tuple[int, NodeId, bytes]
"""An entry's number, node and encoding. The logs of several nodes can be merged without decoding the entries."""


class Pool:
    """Holds at most `limit` log entries, grouped by user and tag. Each group is called a share."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._count = 0
        self._shares: dict[tuple[bytes, bytes], list[StoredEntry]] = {}  # each sorted

    def add(self, key: tuple[bytes, bytes], entry: StoredEntry, most: int) -> StoredEntry | None:
        """Add an entry under `key`, a (user, tag) pair. Return the entry that was evicted to make room, if any.

        most: the maximum number of entries under this key.
        """
        share = self._shares.setdefault(key, [])
        insort(share, entry)
        if len(share) <= most:
            if self._count < self._limit:
                self._count += 1
                return None
            for other, entries in self._shares.items():
                if len(entries) > len(share) or (len(entries) == len(share) and entries[0] < share[0]):
                    key, share = other, entries
        if len(share) == 1:
            del self._shares[key]
        return share.pop(0)


class Shares:
    """The three pools that limit one node's log entries: for root, for other users, and for long entries."""

    def __init__(self) -> None:
        self._root, self._users, self._long = Pool(ROOT_ENTRIES), Pool(USER_ENTRIES), Pool(LONG_ENTRIES)

    def add(self, entry: StoredEntry) -> StoredEntry | None:
        """Add a valid entry. Return the evicted entry, which may be the new entry itself, or None."""
        data = entry[2]
        at = NAMES + 1 + data[NAMES]
        user, tag = data[NAMES + 1 : at], data[at + 1 : at + 1 + data[at]]
        key = user, _NOTES if (tag + b"/").startswith(_NOTES) else tag
        if len(data) > SHORT:
            return self._long.add(key, entry, LONG_ENTRIES)
        if user in (b"root@pam", b"root"):
            return self._root.add(key, entry, ROOT_ENTRIES)
        return self._users.add(key, entry, USER_CHANGES if tag == b"clusterd" else USER_OTHERS)
