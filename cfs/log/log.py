"""Holds the log in memory: the latest records, the epochs and the voter sets.

A voter set (`VoterSet`) lists the nodes that hold data, with their votes. Invariants between any two calls:
    the records are consecutive, start right after the position `base`, and have correct chain hashes
    if two logs have a record with the same index and epoch, they are identical up to that index

Records are removed only from the ends. `truncate` drops the newest records. `compact` drops old records that have
already been applied to the tree.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from cfs import turns
from cfs.log.records import (
    KEPT_EPOCHS,
    START,
    EpochKind,
    EpochRecord,
    Lineage,
    LogPosition,
    LogRecord,
    RecordKind,
    VoterSet,
)
from cfs.turns import Turns, run_to_end
from transport.errors import WireError
from transport.ids import NO_RING, NodeId, RingId

TAIL_EPOCHS = 32  # maximum number of epochs in a report to the other nodes

Mark = tuple[RingId, int]  # an epoch and a log index in it; the greater mark is the later one
NO_MARK: Mark = (NO_RING, 0)
Proof = tuple[int, RingId]  # the era and ring of an epoch at whose opening a node had everything on disk
NO_PROOF: Proof = (0, NO_RING)
VoterSets = tuple[VoterSet, tuple[int, VoterSet] | None]  # the active voter set; a pending change with its log index


class EpochSpan(NamedTuple):
    """One epoch of a log, as sent to other nodes: its ring id, the index of its first record, and its kind."""

    ring_id: RingId
    first_index: int
    kind: EpochKind


class LogRank(NamedTuple):
    """A log's rank in a leader election.

    The node whose log ranks highest becomes the leader (docs/internals/store-protocol.md, "Leader"). The fields are
    compared in this order:

    era:      a counter that is incremented only by a recovery that an operator confirmed.
    majority: the last epoch opened by a majority of the nodes that hold data, and the last log index in that epoch.
    last:     the epoch and index of the last record.
    """

    era: int
    majority: Mark
    last: Mark


NO_RANK = LogRank(0, NO_MARK, NO_MARK)


class ReplicatedLog:
    """The in-memory log: the records after the position `base`, along with the log's epochs and voter set."""

    def __init__(self, base: LogPosition = START, lineage: Lineage | None = None) -> None:
        """Create a log without records.

        lineage: the epochs and the voter set at `base`.
        """
        lineage = lineage or Lineage()
        self.base = base
        self.end = base
        self.size = 0  # bytes of the record bodies in memory
        self._records: list[LogRecord] = []
        self._base_voter_set = lineage.voter_set
        self._epochs: list[EpochRecord] = list(lineage.epochs)
        self._voter_set_events: list[
            tuple[int, VoterSet | EpochRecord]
        ] = []  # voter set changes, and narrow epochs that cancel them
        self._voter_sets: VoterSets | None = None  # computed on demand

    # --- records -------------------------------------------------------------------------------------------------

    def append(self, record: LogRecord) -> None:
        """Append a record.

        Raises WireError and changes nothing if the record does not follow the end of the log or has an invalid body.
        """
        if not record.follows(self.end):
            raise WireError(f"log record {record.index} does not follow index {self.end.index}")
        self._add(record)

    def append_new(self, epoch: RingId, kind: RecordKind, body: bytes) -> LogRecord:
        """Create and append the next record. Raises WireError and changes nothing if `body` is invalid."""
        record = LogRecord.after(self.end, epoch, kind, body)
        self._add(record)
        return record

    def _add(self, record: LogRecord) -> None:
        """Append a record whose chain hash is known to be correct.

        The hash is not verified again, because that would account for half the cost of a small write.
        """
        if record.kind is RecordKind.EPOCH:
            epoch = EpochRecord.decode(record.body)
            if epoch.ring_id != record.epoch or epoch.first_index != record.index:
                raise WireError(f"epoch record at index {record.index} has a different ring id or index in its body")
            self._epochs.append(epoch)
            if epoch.kind is EpochKind.NARROW:
                self._voter_set_events.append((record.index, epoch))
                self._voter_sets = None
        elif record.kind is RecordKind.VOTER_SET:
            self._voter_set_events.append((record.index, VoterSet.decode(record.body)))
            self._voter_sets = None
        self._records.append(record)
        self.size += len(record.body)
        self.end = record.position

    def extend_in_turns(self, records: Iterable[LogRecord]) -> Turns[None]:
        """Append all records in small steps (cfs/turns.py). Raises WireError at the first invalid record."""
        for count, record in enumerate(records, 1):
            self.append(record)
            if not count % turns.ENTRIES:
                yield

    def extend(self, records: Iterable[LogRecord]) -> None:
        """Append all records at once."""
        run_to_end(self.extend_in_turns(records))

    def truncate(self, after_index: int) -> list[LogRecord]:
        """Drop the records after `after_index` (>= base.index) and return them."""
        keep = max(0, after_index - self.base.index)
        dropped = self._records[keep:]
        if dropped:
            del self._records[keep:]
            self.size -= sum(len(record.body) for record in dropped)
            self.end = self._records[-1].position if self._records else self.base
            last = self.end.index
            self._epochs = [epoch for epoch in self._epochs if epoch.first_index <= last]
            self._voter_set_events = [mark for mark in self._voter_set_events if mark[0] <= last]
            self._voter_sets = None
        return dropped

    def compact(self, upto_index: int) -> None:
        """Drop the records up to `upto_index` (<= end.index). They must already have been applied to the tree."""
        drop = upto_index - self.base.index
        if drop <= 0:
            return
        self._base_voter_set = self.voter_set_at(upto_index)
        self._voter_set_events = [mark for mark in self._voter_set_events if mark[0] > upto_index]
        self._voter_sets = None
        self.base = self._records[drop - 1].position
        self.size -= sum(len(record.body) for record in self._records[:drop])
        del self._records[:drop]
        if len(self._epochs) > KEPT_EPOCHS:
            self._epochs = [self._epochs[0], *self._epochs[-KEPT_EPOCHS + 1 :]]

    def slice(self, after_index: int, upto_index: int) -> list[LogRecord]:
        """Return the in-memory records from after_index + 1 through upto_index."""
        first = max(0, after_index - self.base.index)
        return self._records[first : max(first, upto_index - self.base.index)]

    def position_at(self, index: int) -> LogPosition | None:
        """Return the position at `index`, or None if that record is not in memory or does not exist yet."""
        if index == self.base.index:
            return self.base
        at = index - self.base.index - 1
        return self._records[at].position if 0 <= at < len(self._records) else None

    # --- epochs --------------------------------------------------------------------------------------------------

    @property
    def epochs(self) -> list[EpochRecord]:
        """All known epochs, oldest first. Callers must not change the list."""
        return self._epochs

    @property
    def era(self) -> int:
        return self._epochs[-1].era if self._epochs else 0

    @property
    def origin(self) -> RingId:
        """The id of the ring on which the empty tree was created, or NO_RING. Logs with a common history share it.

        The origin is stored as the first epoch. That epoch starts at index 0 and has no log record.
        """
        return self._epochs[0].ring_id if self._epochs else NO_RING

    def epoch_at(self, index: int) -> RingId:
        """Return the epoch of the record at `index`, or NO_RING if `index` precedes all known epochs."""
        for epoch in reversed(self._epochs):
            if epoch.first_index <= index:
                return epoch.ring_id
        return NO_RING

    def is_narrow(self, index: int) -> bool:
        """Return True if the record at `index` was logged in an epoch of kind NARROW.

        Such an epoch was opened without a data majority, the arbiter's vote or a forced recovery.
        """
        epoch = self.epoch_at(index)
        return any(known.ring_id == epoch and known.kind is EpochKind.NARROW for known in reversed(self._epochs))

    def rank(self) -> LogRank:
        return LogRank(self.era, self._majority_at(self.end.index), (self.end.epoch, self.end.index))

    def _majority_at(self, index: int) -> Mark:
        """Return the epoch and index of the last record at or before `index` that is not in a NARROW epoch."""
        end = index
        for epoch in reversed(self._epochs):
            if epoch.first_index > index:
                continue
            if epoch.kind is not EpochKind.NARROW:
                return (epoch.ring_id, end)
            end = epoch.first_index - 1
        return NO_MARK

    def holder_marks(self) -> dict[NodeId, Mark]:
        """Return the latest epoch and index that each node is known to have had on disk (see `LogRank.majority`).

        This is derived from the epochs, each of which lists the nodes that had the store's state on disk when it was
        opened. Nodes that no epoch lists are omitted.
        """
        found: dict[NodeId, Mark] = {}
        for epoch in reversed(self._epochs):
            missing = [node for node in epoch.holders if node not in found]
            if missing:
                mark = self._majority_at(epoch.first_index - 1)
                found.update(dict.fromkeys(missing, mark))
        return found

    def proof_of(self, node: NodeId, on_disk: int) -> Proof:
        """Return the era and ring id of the newest epoch that lists `node` as having the store's data.

        Only epochs that start at or before the index `on_disk` are considered. NARROW epochs, including those of local
        mode, are skipped. They had no data majority, so other nodes may have acknowledged writes at the same time.
        """
        for epoch in reversed(self._epochs):
            if epoch.first_index <= on_disk and node in epoch.holders and epoch.kind is not EpochKind.NARROW:
                return epoch.era, epoch.ring_id
        return NO_PROOF

    def recent_epochs(self) -> tuple[EpochSpan, ...]:
        """Return the newest epochs, oldest first, for a report to the other nodes."""
        return tuple(EpochSpan(e.ring_id, e.first_index, e.kind) for e in self._epochs[-TAIL_EPOCHS:])

    def last_common_index(self, tail: tuple[EpochSpan, ...], end: int) -> int | None:
        """Return the last index up to which another log is identical to this one, or None if it cannot be determined.

        tail: the other log's newest epochs.
        end:  the other log's last index.
        """
        mine = {epoch.ring_id: position for position, epoch in enumerate(self._epochs)}
        theirs = end
        for span in reversed(tail):
            position = mine.get(span.ring_id)
            if position == 0 and len(self._epochs) >= KEPT_EPOCHS:
                return None  # the epochs right after the first are no longer kept
            if position is not None:
                last = position + 1 == len(self._epochs)
                return min(theirs, self.end.index if last else self._epochs[position + 1].first_index - 1)
            theirs = span.first_index - 1
        return 0 if theirs == 0 else None

    # --- voter sets ----------------------------------------------------------------------------------------------

    def voter_set_at(self, index: int) -> VoterSet:
        """Return the voter set that is active once the log up to `index` is committed."""
        active, change = self._voter_sets_at(index)
        return active if change is None else change[1]

    def voter_sets(self, committed: int) -> VoterSets:
        """Return the active voter set and the uncommitted change to it.

        The change is a pair of its log index and the new voter set, or None if there is no such change.
        """
        if self._voter_sets is None:  # cached: needed several times per message, rarely changed
            self._voter_sets = self._voter_sets_at(self.end.index)
        change = self._voter_sets[1]
        return self._voter_sets if change is None or change[0] > committed else (change[1], None)

    def _voter_sets_at(self, upto: int) -> VoterSets:
        """Find the last change to the voter set up to index `upto`. Return the previous voter set and that change."""
        active = self._base_voter_set
        pending: tuple[int, VoterSet] | None = None
        for index, mark in self._voter_set_events:
            if isinstance(mark, EpochRecord):
                if pending is not None and pending[1].version > mark.voter_set:
                    pending = None  # a narrow epoch cannot complete a change: it keeps the old set
            elif index <= upto:
                if pending is not None:
                    active = pending[1]  # a change is logged only after the previous one is active
                pending = (index, mark)
        return active, pending

    def lineage(self, index: int) -> Lineage:
        """Return the epochs and the voter set at `index`, which must be committed."""
        epochs = tuple(epoch for epoch in self._epochs if epoch.first_index <= index)
        if len(epochs) > KEPT_EPOCHS:
            epochs = (epochs[0], *epochs[-KEPT_EPOCHS + 1 :])
        return Lineage(epochs, self.voter_set_at(index))
