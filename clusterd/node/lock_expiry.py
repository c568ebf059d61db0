"""Removes expired locks from the tree.

A lock is a directory in `priv/lock`. It expires if it is not renewed for LOCK_TIMEOUT seconds (cfs/tree/locks.py).

Each node measures how long each lock has remained unchanged. The ready member with the lowest id removes an expired
lock. If the lock still exists, the other members try in turn, so restarting that member does not extend the lock.

Locks also age while the store is not writable. A node without quorum cannot release its locks, and they must not block
other nodes once the store is writable again.
"""

from __future__ import annotations

from collections.abc import Callable

from cfs.events import Outcome
from cfs.replica import Replica
from cfs.tree import locks
from cfs.tree.operations import Flag, Kind, Operation
from transport.core import Log
from transport.errors import ClusterError
from transport.ids import NodeId

PAUSE = 0.002
"""Seconds between two pages while all locks are being scanned."""
_PAGE = 256


class LockRemover:
    """Tracks the ages of the locks and removes expired ones. Times are in seconds on the node's monotonic clock."""

    def __init__(
        self,
        me: NodeId,
        replica: Replica,
        submit: Callable[[Operation, Callable[[Outcome], None]], None],
        log: Log,
    ) -> None:
        self._me = me
        self._replica = replica
        self._submit = submit
        self._log = log
        self._late: float | None = None  # seconds from expiry until this node removes a lock; None if it must not
        self.scan_all()

    def scan_all(self) -> None:
        """Start scanning all locks, one page at a time. Called when the tree has been replaced."""
        self._expiry = locks.LockExpiry()
        self._scanned_to: str | None = ""  # path of the last scanned lock; None once all have been scanned
        self._turn_at = 0.0

    def on_path_changed(self, path: str, now: float) -> None:
        """Update the age of the affected lock if the changed path, which is below `priv`, is a lock."""
        if locks.is_lock(path):
            self._expiry.observe(path, self._replica.state.get(path), now)

    def update_turn(self) -> None:
        """Recompute how long this node waits before it removes an expired lock. Members with lower ids go first."""
        replica = self._replica
        first = [node for node in replica.primary_members if node < self._me]
        self._late = locks.MEMBER_DELAY * len(first) if replica.write_refusal() is None else None

    def is_due(self, now: float) -> bool:
        if self._scanned_to is not None:
            return now >= self._turn_at and self._replica.is_readable()
        when = self.next_timeout()
        return when is not None and now >= when

    def next_timeout(self) -> float | None:
        """Return when to call `remove_expired`, or None if there are no locks or the store is not writable."""
        if self._scanned_to is not None:
            return self._turn_at if self._turn_at and self._replica.is_readable() else None
        first = self._expiry.next_timeout()
        if first is None or self._late is None or self._replica.state.limits.level < 2:
            return None
        return first + self._late

    def remove_expired(self, now: float) -> None:
        if not self.is_due(now):
            return
        if self._scanned_to is not None:
            self._scan_page(self._scanned_to, now)
            return
        found = self._expiry.next_expired(now, self._late or 0.0)
        if found is None:
            return
        path, revision = found
        entry = self._replica.state.get(path)
        if entry is None or entry.revision != revision:  # it was removed with its directory
            self._expiry.observe(path, entry, now)
            return
        operation = Operation(b"", Kind.DELETE, path, condition=revision, flags=Flag.RECURSIVE)
        try:
            self._submit(operation, self._removed)
        except ClusterError as error:
            self._log.debug(f"lock expired but cannot be removed yet: {path}: {error}")

    def _scan_page(self, after: str, now: float) -> None:
        state = self._replica.state
        there = state.get(locks.LOCK_DIRECTORY)
        page = []
        if there is not None and there.is_directory:
            page = state.page(locks.LOCK_DIRECTORY, False, after, _PAGE)
        for entry in page:
            self._expiry.observe(entry.path, entry, now)
        self._scanned_to = page[-1].path if len(page) == _PAGE else None
        self._turn_at = now + PAUSE

    def _removed(self, outcome: Outcome) -> None:
        if outcome.result is not None and outcome.result.ok:
            path = outcome.operation.path
            self._log.info(f"lock expired: {path} was not renewed for {locks.LOCK_TIMEOUT:.0f} s")
