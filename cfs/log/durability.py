"""Tracks this node's disk requests, and how much of the log is known to be on disk.

cfs/log/disk_requests.py defines what the disk guarantees. `on_disk` is the last log index known to be on disk, and this
node reports no later record as durable. `requested` is the last index that the disk has been asked to write.
Invariants between any two calls:
    the records up to `on_disk` are on disk (with `durability: memory`, they are written but may not be synced)
    no pending truncation goes below `on_disk`
    requested >= on_disk; `flush` requests the records after `requested`

A failed disk drops every unanswered request. When the disk works again, everything after `on_disk` is requested again.
A hung disk may still execute its requests, so nothing more is requested until it answers. To limit the backlog, no
further records are requested while the pending appends total MAX_OUTSTANDING bytes or more.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, replace
from math import inf
from types import UnionType

from cfs.log.disk_requests import (
    PROGRESS,
    AppendLog,
    Checkpoint,
    DiskRequest,
    MarkCommit,
    ProbeDisk,
    ReplaceStore,
    TruncateTail,
)
from cfs.log.log import ReplicatedLog
from cfs.log.records import Lineage, LogPosition, RecordKind
from cfs.tree.entries import StateDelta

STALL_TIMEOUT = 2.0  # seconds without an answer after which the disk counts as hung
SLOW = 1.0  # seconds for a write from which a disk counts as slow
REPLACE_STALLS = 2  # a replacement of the whole store may take this many times as long
MAX_BATCH = 4 << 20  # a new append begins after this many bytes of record bodies
MAX_OUTSTANDING = 16 << 20  # no more appends are requested while this many bytes of record bodies are unanswered


@dataclass(slots=True)
class _PendingRequest:
    """An unanswered request.

    end:  for an append, the last log index; for a truncation, the index after which records are dropped.
    size: for an append, the total size of the record bodies in bytes.
    """

    request: DiskRequest
    end: int
    since: float
    size: int = 0


class DurabilityTracker:
    """Tracks one node's disk requests, and the part of the log that they have made durable.

    on_disk:     the last log index that is on disk.
    failure:     the error message while the disk is failing; otherwise empty.
    rewrites:    the number of checkpoints, store replacements and repairs requested so far. Unlike appends, these
                 requests rewrite files.
    answered_at: when the disk last completed a request, or a step of a repair.
    latencies:   the seconds that two appends or probes took, the latest last. The second began after the first had
                 ended, so a single stall affects only one of them.
    """

    def __init__(self, on_disk: int, committed: int, durable: bool) -> None:
        self.on_disk = on_disk
        self.requested = on_disk
        self.failure = ""
        self.replacing = False
        self.repairing = False
        self.rewrites = 0
        self.answered_at = -inf
        self.latencies = 0.0, 0.0
        self._measured_at = self._repair_step_at = -inf
        self._committed = committed
        self._marked = committed
        self._durable = durable
        self._receipt = 0
        self._pending: dict[int, _PendingRequest] = {}
        self._pending_bytes = 0  # bytes of record bodies in the pending appends
        self._pending_truncations: dict[int, int] = {}  # receipt -> index after which records are dropped
        self._next_truncation: tuple[int, bool, str] | None = None  # to be requested with the next flush
        self._queue: deque[DiskRequest] = deque()
        self._checkpointing = False

    # --- requests ------------------------------------------------------------------------------------------------

    def _enqueue(self, receipt: int, request: DiskRequest, end: int, now: float, size: int = 0) -> None:
        self._pending[receipt] = _PendingRequest(request, end, now, size)
        self._pending_bytes += size
        self._queue.append(request)

    def _next_receipt(self) -> int:
        self._receipt += 1
        return self._receipt

    def flush(self, log: ReplicatedLog, now: float) -> None:
        """Request all truncations and appends that have not been requested yet."""
        if self.requested >= log.end.index and self._next_truncation is None:
            return
        if self.failure or self.replacing or self.is_stalled(now):
            return
        if self._next_truncation is not None:
            receipt, (after, quarantine, reason) = self._next_receipt(), self._next_truncation
            self._next_truncation = None
            self._pending_truncations[receipt] = after
            self._enqueue(receipt, TruncateTail(receipt, after, quarantine, reason), after, now)
        while self.requested < log.end.index and self._pending_bytes < MAX_OUTSTANDING:
            records, size = [], 0
            for record in log.slice(self.requested, log.end.index):
                records.append(record)
                size += len(record.body)
                if size >= MAX_BATCH:
                    break
            sync = self._durable or any(record.kind is not RecordKind.OPERATION for record in records)
            receipt, last = self._next_receipt(), records[-1].index
            commit = min(self._committed, last)
            self._enqueue(receipt, AppendLog(receipt, tuple(records), commit, sync), last, now, size)
            self.requested = last
            self._marked = max(self._marked, commit)

    def truncate(self, after_index: int, quarantine: bool, reason: str) -> None:
        """Drop the log records after `after_index` from the disk with the next flush.

        quarantine: True to quarantine the records first, with `reason` in their description.
        """
        if after_index >= self.requested and not any(one.end > after_index for one in self._pending.values()):
            return
        if self._next_truncation is not None:
            old_index, old_quarantine, old_reason = self._next_truncation
            after_index = min(old_index, after_index)
            reason = reason if quarantine else old_reason
            quarantine = quarantine or old_quarantine
        self._next_truncation = (after_index, quarantine, reason)
        self.requested = self.on_disk = min(self.on_disk, after_index)

    def replace_store(self, request: ReplaceStore, now: float) -> int:
        """Ask the disk to replace the whole store. Return the receipt number that identifies this request.

        No appends are requested until the disk has answered.
        """
        receipt = self._next_receipt()
        self.replacing = True
        self.rewrites += 1
        self._enqueue(receipt, replace(request, receipt=receipt), 0, now)
        return receipt

    def repair_store(self, request: ReplaceStore, now: float) -> None:
        """Ask the disk to replace the damaged store with a new copy, whose log ends at the index `self.requested`.

        Later appends need not wait for the repair to finish.
        """
        receipt = self._next_receipt()
        self.repairing = True
        self.rewrites += 1
        self._enqueue(receipt, replace(request, receipt=receipt), 0, now)

    @property
    def is_appending_only(self) -> bool:
        """True if the disk works, and nothing but appends is pending."""
        truncating = self._next_truncation is not None or self._pending_truncations
        return not (self.failure or self.replacing or self.repairing or self._checkpointing or truncating)

    def checkpoint(self, delta: StateDelta, position: LogPosition, lineage: Lineage, now: float) -> None:
        """Request an update of the database to `position`."""
        receipt = self._next_receipt()
        self._checkpointing = True
        self.rewrites += 1
        self._enqueue(receipt, Checkpoint(receipt, delta, position, lineage), 0, now)

    def probe(self, now: float) -> None:
        """Request a test write to check the disk.

        Do nothing if a test write is already pending, the disk is unavailable, or the store is being replaced.
        """
        if not self.is_unavailable(now) and not self.replacing and self.pending_since(ProbeDisk) is None:
            receipt = self._next_receipt()
            self._enqueue(receipt, ProbeDisk(receipt), 0, now)

    @property
    def checkpointing(self) -> bool:
        return self._checkpointing

    def mark_committed(self, committed: int) -> None:
        """Record that the log is committed up to the index `committed`. The index may be written to disk later."""
        self._committed = max(self._committed, committed)

    def next_request(self) -> DiskRequest | None:
        """Return the next request for the disk, or None."""
        if self._queue:
            return self._queue.popleft()
        index = min(self._committed, self.on_disk)
        if index > self._marked and not self.failure and not self.replacing:
            self._marked = index
            return MarkCommit(index)
        return None

    # --- answers -------------------------------------------------------------------------------------------------

    def measure(self, receipt: int, now: float) -> None:
        """Record the time of a successful answer. Call this before `on_persisted`."""
        one = self._pending.get(receipt)
        if receipt == PROGRESS:
            self.answered_at = self._repair_step_at = now
        elif one is not None:
            self.answered_at = now
            if isinstance(one.request, AppendLog | ProbeDisk) and one.since >= self._measured_at:
                self.latencies = self.latencies[1], now - max(one.since, self._repair_step_at)
                self._measured_at = now

    def on_persisted(self, receipt: int, error: str | None) -> DiskRequest | None:
        """Handle an answer from the disk. Return the request if it succeeded, else None.

        Unknown receipts are ignored.
        """
        if receipt == 0:
            if error is None:
                self.failure = ""
                self.requested = self.on_disk
            else:
                self.failure = error
            return None
        one = self._pending.pop(receipt, None)
        self._pending_truncations.pop(receipt, None)
        if one is None:
            return None
        self._pending_bytes -= one.size
        request = one.request
        if isinstance(request, Checkpoint):
            self._checkpointing = False
        if isinstance(request, ReplaceStore) and request.repair:
            self.repairing = False
        elif isinstance(request, ReplaceStore):
            self.replacing = False
        if error is not None:
            self.failure = self.failure or error
            if isinstance(request, TruncateTail):
                self._retry_truncation(request)
            return None
        if isinstance(request, AppendLog):
            end = min(one.end, self._next_truncation[0]) if self._next_truncation else one.end
            if self._pending_truncations:
                end = min(end, *self._pending_truncations.values())
            self.on_disk = max(self.on_disk, end)
        return request

    def _retry_truncation(self, request: TruncateTail) -> None:
        after, quarantine, reason = self._next_truncation or (request.after_index, request.quarantine, request.reason)
        self._next_truncation = (min(after, request.after_index), quarantine or request.quarantine, reason)
        self.requested = self.on_disk = min(self.on_disk, self._next_truncation[0])

    def on_replaced(self, end_index: int, committed: int) -> None:
        """Reset the state for the new store, which is on disk up to `end_index`."""
        self._next_truncation = None
        self.on_disk = self.requested = end_index
        self._committed = self._marked = committed

    def is_stalled(self, now: float) -> bool:
        """Return True if a pending request has taken so long that the disk counts as hung."""
        due = self.stall_deadline()
        return due is not None and now >= due

    def is_unavailable(self, now: float) -> bool:
        """Return True if the disk has failed or is not answering."""
        return bool(self.failure) or self.is_stalled(now)

    def silence(self, now: float) -> float:
        """Return for how many seconds a hung disk has answered nothing at all; 0.0 unless it is hung."""
        if not self.is_stalled(now):
            return 0.0
        return now - max(self.answered_at, next(iter(self._pending.values())).since)

    def pending_since(self, kind: type | UnionType) -> float | None:
        """Return the time of the oldest pending request of this kind, or None if there is none."""
        return next((one.since for one in self._pending.values() if isinstance(one.request, kind)), None)

    def stall_deadline(self) -> float | None:
        """Return the time by which the disk must answer before it is considered hung; None if nothing is pending.

        Checkpoints have no deadline, because no write waits for them. Each step of a repair renews the deadline.
        """
        for one in self._pending.values():
            if isinstance(one.request, ReplaceStore) and not one.request.repair:
                return one.since + REPLACE_STALLS * STALL_TIMEOUT
            if not isinstance(one.request, Checkpoint):
                return max(one.since, self._repair_step_at) + STALL_TIMEOUT
        return None
