"""Implements the locks of pmxcfs.

A lock is a directory in `priv/lock`. It belongs to the node that created it, and expires unless it is renewed. mkdir
acquires a lock, rmdir releases it, and utimes renews it.

Each renewal changes the lock's revision. If the revision has not changed for 120 seconds, any node may propose to
delete the lock. The deletion is conditional on that revision, so it is refused if a renewal is logged first.
"""

from __future__ import annotations

from cfs.tree.entries import Entry

LOCK_DIRECTORY = "priv/lock"
LOCK_TIMEOUT = 120.0
"""Seconds without renewal after which a lock expires, as measured by the node that proposes the deletion."""
MEMBER_DELAY = 1.0
"""Seconds between the members' attempts to delete an expired lock. The first attempt usually succeeds."""


def is_lock(path: str) -> bool:
    """Return True if `path` is directly in `priv/lock`."""
    return path.startswith("priv/lock/") and "/" not in path[10:]


class LockExpiry:
    """Tracks how long each lock has remained unchanged, as seen by this node.

    Times are seconds on this node's monotonic clock.
    """

    def __init__(self) -> None:
        self._seen: dict[str, tuple[int, float]] = {}  # path -> revision and time first seen; oldest first

    def observe(self, path: str, entry: Entry | None, now: float) -> None:
        """Record the current state of the lock at `path`.

        entry: the current entry; None if the lock does not exist.
        """
        known = self._seen.get(path)
        if entry is None or not entry.is_directory:
            self._seen.pop(path, None)
        elif known is None or known[0] != entry.revision:
            self._seen.pop(path, None)
            self._seen[path] = (entry.revision, now)

    def next_expired(self, now: float, late: float = 0.0) -> tuple[str, int] | None:
        """Return the path and revision of an expired lock, or None.

        The same lock is returned again only after another timeout.

        late: seconds to wait in addition to the timeout.
        """
        for path, (revision, since) in self._seen.items():
            if now < since + LOCK_TIMEOUT + late:  # the same sum as in `next_timeout`, so that both agree
                break
            del self._seen[path]
            self._seen[path] = (revision, now)
            return path, revision
        return None

    def next_timeout(self) -> float | None:
        """Return the time at which the next lock expires, or None if there are no locks."""
        for _, since in self._seen.values():
            return since + LOCK_TIMEOUT
        return None
