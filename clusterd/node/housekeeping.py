"""Performs the store writes that a node initiates itself: leases for its processes, and cleanup after absent nodes.

The necessary writes are derived from the current tree, and re-evaluated whenever the tree changes or becomes writable.
So no state has to survive a restart, and a failed operation is retried as soon as it can succeed. If two nodes try the
same operation, the second attempt has no effect.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from cfs.events import Outcome, StatusChanged, TreeChanged, TreeReplaced
from cfs.replica import Replica
from cfs.tree.operations import ID_BYTES, Operation
from clusterd.node.events import NodeEvent
from clusterd.node.leases import LeaseRequests
from clusterd.node.lock_expiry import LockRemover
from clusterd.paths import PRIVATE_FOLDER
from quorum.events import Verdict
from transport.core import Entropy, Log, earliest
from transport.events import ConfigurationChange
from transport.ids import NodeId

Done = Callable[[Outcome], None]


def concerns_housekeeping(event: TreeChanged | TreeReplaced | Outcome) -> bool:
    """Return True if the event may change a lease or a lock."""
    if isinstance(event, TreeChanged):
        return any(change.path.startswith(PRIVATE_FOLDER) for change in event.changes)
    return isinstance(event, TreeReplaced)


class OwnOperations:
    """Submits the store operations that the daemon itself initiates, and passes their outcomes to callbacks."""

    def __init__(self, me: NodeId, replica: Replica, date: Callable[[], int], entropy: Entropy) -> None:
        """Start with no pending operations.

        date: a function that returns the Unix time in seconds.
        """
        self._me = me
        self._replica = replica
        self._date = date
        self._entropy = entropy
        self._under_way: dict[bytes, Done] = {}
        self.now = 0.0

    def submit(self, operation: Operation, done: Done, for_others: bool = False) -> None:
        """Fill in an operation's id, writer and time, and propose it. Raises the same errors as Replica.propose.

        done:       called with the outcome.
        for_others: True to propose the operation even if this node cannot write to its disk (see Replica.propose).
        """
        operation.id, operation.writer = self._entropy(ID_BYTES), self._me
        operation.time = self._date() * 1_000_000_000
        self._under_way[operation.id] = done
        try:
            self._replica.propose(operation, self.now, for_others)
        except BaseException:
            del self._under_way[operation.id]
            raise

    def on_outcome(self, outcome: Outcome) -> bool:
        """Pass an outcome to its callback. Return False if the operation was not submitted here."""
        done = self._under_way.pop(outcome.operation.id, None)
        if done is not None:
            done(outcome)
        return done is not None


class Housekeeping:
    """Manages leases and removes expired locks.

    The node passes events to this object, and calls `run_due` whenever `is_due` returns True.
    """

    def __init__(
        self,
        me: NodeId,
        replica: Replica,
        date: Callable[[], int],
        events: deque[NodeEvent],
        entropy: Entropy,
        log: Log,
    ) -> None:
        """Create the managers of leases and locks. LeaseUpdate events are appended to `events`."""
        self._operations = OwnOperations(me, replica, date, entropy)
        self.leases = LeaseRequests(me, replica, self._operations.submit, events, entropy)
        self._locks = LockRemover(me, replica, self._operations.submit, log)

    def on_store_event(self, event: TreeChanged | TreeReplaced | StatusChanged | Outcome, now: float) -> bool:
        """Handle a store event. Return True if it is the outcome of an operation that this object submitted."""
        if isinstance(event, Outcome):
            return self._operations.on_outcome(event)
        if isinstance(event, TreeChanged):
            for change in event.changes:
                if change.path.startswith(PRIVATE_FOLDER):  # rare
                    self.leases.on_path_changed(change.path)
                    self._locks.on_path_changed(change.path, now)
        else:
            self.leases.check_all()
            self._locks.update_turn()
            if isinstance(event, TreeReplaced):
                self._locks.scan_all()
        return False

    def on_configuration(self, change: ConfigurationChange) -> None:
        """Record the members of a new ring, so that the leases of departed nodes can be released."""
        self.leases.members = change.members

    def on_verdict(self, verdict: Verdict) -> None:
        if not verdict.quorate:
            self.leases.revoke_all(verdict.reason)

    def is_due(self, now: float) -> bool:
        return self.leases.is_due(now) or self._locks.is_due(now)

    def run_due(self, now: float) -> None:
        self._operations.now = now
        self.leases.check_queued(now)
        self._locks.remove_expired(now)

    def next_timeout(self) -> float | None:
        return earliest(self.leases.next_timeout(), self._locks.next_timeout())
