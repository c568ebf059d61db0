"""Tracks this node's own writes and linearizable reads until they are answered.

Each accepted write and read gets exactly one answer, no later than its deadline (docs/reference/guarantees.md, S2 and
S3). When a primary opens after a configuration change, pending writes are sent again under the same id. A write that is
logged twice is applied only once (cfs/tree/state.py).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from cfs.events import Event, Outcome, ReadFailed, ReadReady, StoreSettings
from cfs.tree.operations import ApplyResult, Operation
from cfs.tree.state import TreeState
from transport.core import earliest
from transport.errors import QueueFull, Refused
from transport.ids import NO_RING, NodeId, RingId

Holders = Callable[[int], tuple[NodeId, ...]]  # returns the nodes known to have the log up to an index on disk
IsKept = Callable[[int], bool]  # returns False if the next leader election could discard the record at an index


@dataclass(slots=True)
class PendingWrite:
    """A write without an outcome.

    sent_in: the configuration in which it was last sent.
    """

    operation: Operation
    encoded: bytes
    deadline: float
    sent_in: RingId = NO_RING


class PendingWrites:
    """The pending writes by operation id, in order of arrival."""

    def __init__(self, settings: StoreSettings) -> None:
        self._settings = settings
        self._pending: dict[bytes, PendingWrite] = {}
        self._bytes = 0

    def __len__(self) -> int:
        return len(self._pending)

    def __contains__(self, ident: bytes) -> bool:
        return ident in self._pending

    def add(self, operation: Operation, deadline: float) -> PendingWrite | None:
        """Add a write. Return None if the same write is already pending.

        Raises QueueFull if the queue has no room for the write, and TooLarge if the operation is too large.
        Raises Refused if a different pending operation has the same id.
        """
        known = self._pending.get(operation.id)
        if known is not None:  # a retry may differ in `time` and `since`
            operation.time, operation.since = known.operation.time, known.operation.since
        encoded = operation.encode()
        if known is not None:
            if known.encoded != encoded:
                raise Refused(
                    f"operation id {operation.id.hex()} is already pending with different content: use a new id"
                )
            return None
        settings = self._settings
        if len(self._pending) >= settings.max_pending or self._bytes + len(encoded) > settings.max_pending_bytes:
            raise QueueFull(f"{len(self._pending)} writes are pending on this node: try again later")
        pending = PendingWrite(operation, encoded, deadline)
        self._pending[operation.id] = pending
        self._bytes += len(encoded)
        return pending

    def remove(self, ident: bytes) -> PendingWrite:
        """Remove and return a write that has received its outcome."""
        found = self._pending.pop(ident)
        self._bytes -= len(found.encoded)
        return found

    def limit_deadlines(self, latest: float) -> None:
        for pending in self._pending.values():
            pending.deadline = min(pending.deadline, latest)

    def take_expired(self, now: float) -> list[PendingWrite]:
        """Remove and return the writes past their deadline. Writes expire in order of arrival."""
        expired = []
        for pending in self._pending.values():
            if now < pending.deadline:
                break
            expired.append(pending)
        for pending in expired:
            self.remove(pending.operation.id)
        return expired

    def take_all(self) -> list[PendingWrite]:
        found = list(self._pending.values())
        self._pending.clear()
        self._bytes = 0
        return found

    def unsent(self, ring: RingId) -> list[PendingWrite]:
        """Return the writes not yet sent in this configuration."""
        return [pending for pending in self._pending.values() if pending.sent_in != ring]

    def next_deadline(self) -> float | None:
        for first in self._pending.values():
            return first.deadline
        return None


class PendingReads:
    """The pending linearizable reads, identified by tokens.

    A read waits for a BARRIER that is sent after the read has started. Only one BARRIER is in flight at a time. It
    serves all reads that were waiting when it was sent.
    """

    def __init__(self) -> None:
        self._number = 0
        self._waiting: dict[int, float] = {}  # token -> deadline
        self._in_flight: dict[int, float] = {}
        self._confirmed: deque[tuple[int, dict[int, float]]] = deque()  # (log index that must be applied first, reads)

    def add(self, token: int, deadline: float) -> None:
        self._waiting[token] = deadline

    def next_barrier(self) -> int | None:
        """Return the number of a BARRIER to send now, or None."""
        if self._in_flight or not self._waiting:
            return None
        self._in_flight, self._waiting = self._waiting, {}
        self._number += 1
        return self._number

    def on_barrier(self, number: int, index: int) -> None:
        """Handle the delivery of a BARRIER message that this node sent.

        index: the last index in the log at the time of delivery.
        """
        if number == self._number and self._in_flight:
            self._confirmed.append((index, self._in_flight))
            self._in_flight = {}

    def take_applied(self, applied: int) -> list[int]:
        """Remove and return the tokens of the reads whose log index has been applied."""
        found: list[int] = []
        while self._confirmed and self._confirmed[0][0] <= applied:
            found += self._confirmed.popleft()[1]
        return found

    def restart(self) -> None:
        """Queue all unanswered reads again, because the configuration has ended."""
        again: dict[int, float] = {}
        for _, tokens in self._confirmed:
            again |= tokens
        self._confirmed.clear()
        self._waiting = again | self._in_flight | self._waiting
        self._in_flight = {}

    def _all(self) -> list[dict[int, float]]:
        return [*(tokens for _, tokens in self._confirmed), self._in_flight, self._waiting]

    def take_expired(self, now: float) -> list[int]:
        """Remove the reads whose deadline has passed, and return their tokens."""
        found = []
        for tokens in self._all():
            late = [token for token, due in tokens.items() if now >= due]
            for token in late:
                del tokens[token]
            found += late
        return found

    def take_all(self) -> list[int]:
        found = [token for tokens in self._all() for token in tokens]
        self._in_flight, self._waiting = {}, {}
        self._confirmed.clear()
        return found

    def next_deadline(self) -> float | None:
        if not (self._waiting or self._in_flight or self._confirmed):
            return None
        return min((due for tokens in self._all() for due in tokens.values()), default=None)


class PendingRequests:
    """All requests on this node that are waiting for an answer.

    reads:    the linearizable reads.
    deadline: the seconds within which a new request is answered.
    """

    def __init__(
        self, settings: StoreSettings, holders: Holders, is_kept: IsKept, report: Callable[[Event], None]
    ) -> None:
        """Create an empty set of requests.

        report: called with an event for each answer.
        """
        self.deadline = settings.deadline
        self._holders = holders
        self._is_kept = is_kept
        self._report = report
        self._writes = PendingWrites(settings)
        self.reads = PendingReads()

    def __bool__(self) -> bool:
        return len(self._writes) > 0 or self.reads.next_deadline() is not None

    @property
    def write_count(self) -> int:
        return len(self._writes)

    def set_deadline(self, seconds: float, now: float) -> None:
        """Change the deadline. A shorter one also applies to the pending writes, which must expire in order."""
        self.deadline = seconds
        self._writes.limit_deadlines(now + seconds)

    def add_write(self, operation: Operation, now: float) -> PendingWrite | None:
        """Add a write (see PendingWrites.add)."""
        return self._writes.add(operation, now + self.deadline)

    def add_read(self, token: int, now: float) -> None:
        self.reads.add(token, now + self.deadline)

    def unsent_writes(self, ring: RingId) -> list[PendingWrite]:
        """Return the writes not yet sent in this configuration."""
        return self._writes.unsent(ring)

    def on_applied(self, operation: Operation, applied: ApplyResult, index: int) -> None:
        """Answer a pending write that has been applied to this node's tree.

        If a leader election could still discard the write, it stays pending. It is then sent again when the store next
        opens for writes.
        """
        if operation.id in self._writes and self._is_kept(index):
            pending = self._writes.remove(operation.id)
            self._report(Outcome(pending.operation, applied.result, "", self._holders(index), applied.repeated))

    def on_tree_replaced(self, state: TreeState) -> None:
        """Answer the pending writes that the new tree already contains, unless a leader election could discard them."""
        for pending in self._writes.unsent(NO_RING):
            result = state.outcome(pending.operation.id)
            if result is not None and self._is_kept(result.index):
                self._writes.remove(pending.operation.id)
                self._report(Outcome(pending.operation, result, "", self._holders(result.index), repeated=True))

    def on_visible(self, index: int) -> None:
        """Answer the reads that were waiting for `index`, or a lower log index, to become visible."""
        for token in self.reads.take_applied(index):
            self._report(ReadReady(token))

    def fail_expired(self, now: float) -> None:
        """Answer the requests whose deadline has passed."""
        text = f"within {self.deadline:g} s"
        for pending in self._writes.take_expired(now):
            self._report(Outcome(pending.operation, None, f"not committed {text}"))
        for token in self.reads.take_expired(now):
            self._report(ReadFailed(token, f"not confirmed {text}"))

    def fail_all(self, reason: str) -> None:
        """Answer all requests with "unknown", because this node will not learn their outcome."""
        for pending in self._writes.take_all():
            self._report(Outcome(pending.operation, None, reason))
        for token in self.reads.take_all():
            self._report(ReadFailed(token, reason))

    def next_deadline(self) -> float | None:
        return earliest(self._writes.next_deadline(), self.reads.next_deadline())
