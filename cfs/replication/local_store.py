"""Holds this node's copy of the store: the tree, the log, how much of both is on disk, and the copy's health.

Invariants between any two calls:

- state.index <= min(committed, durability.on_disk). A write is visible only if it is committed and on this node's disk.
- durability.on_disk <= log.end.index.
- After a restart, reads are refused until every write that readers may have seen earlier is visible again.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

from cfs import turns
from cfs.events import StoreSettings
from cfs.limits import DEVICE_LEVEL
from cfs.log.disk_requests import CHECKPOINT_BYTES, CHECKPOINT_RECORDS, ReplaceStore, StoreHealth, StoreImage
from cfs.log.durability import DurabilityTracker
from cfs.log.log import NO_MARK, Mark, ReplicatedLog
from cfs.log.records import (
    MAX_NODES,
    START,
    EpochRecord,
    Lineage,
    LogPosition,
    LogRecord,
    RecordKind,
    VoterSet,
    highest_level,
)
from cfs.replication.messages import NO_DIGEST, Health, Report
from cfs.replication.transfer_receive import ReceivedTransfer
from cfs.tree.entry_table import drain
from cfs.tree.operations import ApplyResult, Kind, Operation
from cfs.tree.scrub import Scrubber
from cfs.tree.state import TreeState
from cfs.tree.tree import Tree
from cfs.turns import Turns
from transport.core import Log as Logger
from transport.errors import WireError
from transport.ids import NodeId, RingId

BYTES_PER_OPERATION = 8192  # bytes of data that cost as much to apply as one small operation
_COMPACTED = 64  # a full log loses one in this many records at once; freeing half of them would take milliseconds

_QUARANTINE_HINT = "which the other nodes do not have: list them with `clusterctl fs discarded`"
_RESYNCED = "replaced with the other nodes' history"
AppliedCallback = Callable[[Operation, ApplyResult, int], None]  # called for each applied operation, with its log index


class LocalStore:
    """This node's copy of the store.

    committed:           the highest log index known to be committed.
    trouble:             the reason why `health` is LOST, in one sentence.
    loss:                the data that a LOST store may lack, in one sentence; "" if this node cannot determine it.
    partial:             True if the tree of a LOST store lacks entries, and therefore does not match its log.
    corrupt:             True if the store is LOST because its tree in memory is wrong.
    damage:              the damage found in the files of the running store; "" once the files are replaced.
    held:                True while the store's files are being verified. Checkpoints wait in the meantime.
    needs_full_transfer: True if nothing in this store can serve as the basis for a transfer.
    sampled_digest:      the tree's digest at the index passed to `request_sample`; None until the tree has reached it.
    behind:              True if `apply` reached its work limit before it finished. Call it again in the next iteration
                         of the event loop, not earlier.
    """

    def __init__(
        self, me: NodeId, image: StoreImage, settings: StoreSettings, logger: Logger, on_applied: AppliedCallback
    ) -> None:
        self._settings = settings
        self._checkpoint_at = CHECKPOINT_BYTES + CHECKPOINT_BYTES // 8 * (me % 4)  # staggered between nodes
        self._logger = logger
        self._on_applied = on_applied
        self._operations: dict[int, Operation] = {}  # decoded bodies of unapplied records
        self._replacement: tuple[TreeState, ReplicatedLog, int] | None = None
        self._quarantine = False  # True if the replaced store must be quarantined
        self._checkpointed = image.position.index
        self._checkpoint_bytes = 0
        self._garbage: list[object] = []  # dropped records and objects of a replaced store, freed incrementally
        self._scrubber = Scrubber()
        self._sample_index = 0
        self.sampled_digest: bytes | None = None
        self.behind = False
        self.health = Health.FRESH if image.fresh else Health.LOST
        if image.health is StoreHealth.OK:
            self.health = Health.GOOD
        self.trouble = image.message if self.health is Health.LOST else ""
        self.needs_full_transfer = image.health in (StoreHealth.DAMAGED, StoreHealth.MISSING)
        self.loss, self.partial, self.corrupt = image.loss, image.partial, False
        self.damage = ""
        self.held = False
        try:
            self.state = TreeState(image.state, window=settings.outcomes)
            self.log = _load_log(image)
        except ValueError as error:
            logger.error(f"store: the database on disk is damaged: {error}")
            self.state, self.log = TreeState(window=settings.outcomes), ReplicatedLog()
            self.health, self.trouble, self.needs_full_transfer = Health.LOST, str(error), True
            self.loss, self.partial = "no file is readable: /etc/pve will be empty", True
        self.committed = max(min(image.commit_index, self.log.end.index), self.log.base.index)
        self.durability = DurabilityTracker(self.log.end.index, self.committed, settings.durable)
        self._unresolved = self.log.end.index if self.log.end.index > self.committed else 0
        self.apply(sys.maxsize)

    # --- state ---------------------------------------------------------------------------------------------------

    @property
    def resolved(self) -> bool:
        """True once the tree again contains every write that readers may have seen before a restart or resync."""
        return not self._unresolved

    def read_refusal(self) -> str:
        """Return the reason for refusing local reads, in one sentence; empty if they are allowed."""
        if self.health is Health.FRESH:
            return "this node has no store yet"
        if self.health is Health.LOST:
            return f"the store of this node is damaged: {self.trouble}"
        if self._unresolved:
            return "the other nodes have not yet confirmed the last writes from before the restart"
        return ""

    def make_report(
        self,
        nodes: dict[NodeId, int],
        seen: dict[NodeId, Mark],
        me: NodeId,
        now: float,
        device: bool = False,
        unbroken: bool = False,
    ) -> Report:
        """Return this store's report for the other members.

        A store that is being replaced on disk is reported as lost.

        seen:             for each other member, the highest log position that it has claimed to have on disk.
        device, unbroken: see QuorumDevice (cfs/replication/witness.py).
        """
        log = self.log
        voter_set, pending = log.voter_sets(self.committed)
        known = log.holder_marks()
        for node, mark in seen.items():
            known[node] = max(mark, known.get(node, NO_MARK))
        known.pop(me, None)
        if len(known) > MAX_NODES:  # the list may include all former nodes: keep the latest marks
            known = dict(sorted(known.items(), key=lambda one: one[1])[-MAX_NODES:])
        return Report(
            health=Health.LOST if self.replacing else self.health,
            disk_ok=not self.durability.is_unavailable(now) and not self.replacing,
            nodes=nodes,
            rank=log.rank(),
            end=log.end,
            committed=(log.epoch_at(self.committed), self.committed),
            origin=log.origin,
            tail=log.recent_epochs(),
            voter_set=voter_set,
            pending=pending,
            known=known,
            applied=self.state.index,
            revision=self.state.revision,
            digest=NO_DIGEST if self.partial or self.corrupt else self.state.digest(),
            device=device and self._logged_level() >= DEVICE_LEVEL,
            unbroken=unbroken,
            proof=log.proof_of(me, self.durability.on_disk),
        )

    def _logged_level(self) -> int:
        """Return the feature level that the store will have once the whole log is applied.

        After a restart, the tree may still be at a lower level.
        """
        return max(self.state.limits.level, highest_level(self.log.slice(self.state.index, self.log.end.index)))

    def request_sample(self, index: int) -> None:
        """Request the tree's digest at a log index. The tree must not have passed this index."""
        self._sample_index = index
        self.sampled_digest = self.state.digest() if self.state.index == index else None

    def scrub(self) -> str | None:
        """Check the next part of the tree in memory. Return the path of a corrupt entry, or None."""
        return self.state.scrub(self._scrubber)

    def mark_lost(self, base: LogPosition, trouble: str = "") -> None:
        """Mark this store as lost. Until it is resynced, it cannot be read and does not count toward a data majority.

        base:    the end of the leader's log. If this node's log ends at the same position, the fault is in the tree. In
                 that case, the whole tree is transferred again.
        trouble: the reason for the loss. If it is "", the reason is that the store disagrees with the other members.
        """
        self.needs_full_transfer = self.corrupt = self.log.end == base
        self.trouble = "according to the other nodes, it lacks writes that it once had on disk"
        if self.needs_full_transfer:
            self.trouble = "its files differ from the other nodes' files at the same log index"
        self.trouble = trouble or self.trouble
        self.health = Health.LOST
        self._logger.error(f"store: unusable: {self.trouble}; resyncing")

    # --- writing -------------------------------------------------------------------------------------------------

    def append(self, epoch: RingId, kind: RecordKind, body: bytes, operation: Operation | None = None) -> None:
        """Append one record.

        operation: the decoded `body`, if the record contains an operation.
        """
        record = self.log.append_new(epoch, kind, body)
        if operation is not None:
            self._operations[record.index] = operation

    def commit(self, index: int) -> None:
        """Mark everything up to `index` as committed."""
        self.committed = index
        self.durability.mark_committed(index)

    def apply(self, most: int | None = None) -> None:
        """Apply to the tree the log records that are committed and on this node's disk.

        most: the work limit, where a small operation counts as 1. None selects the default per event loop iteration.
        """
        upto = min(self.committed, self.durability.on_disk)
        start = self.state.index
        if start < upto:
            most, cost = turns.APPLIED if most is None else most, 0.0
            for record in self.log.slice(start, min(upto, start + most)):
                cost += self._apply_one(record)
                if record.index == self._sample_index:
                    self.sampled_digest = self.state.digest()
                if cost >= most:
                    break
            self._compact()
        self.behind = self.state.index < upto
        if self._unresolved and self.state.index >= self._unresolved:
            self._unresolved = 0

    def _apply_one(self, record: LogRecord) -> float:
        """Apply one record. Return an estimate of the work done, where a small operation counts as about 1."""
        self._checkpoint_bytes += len(record.body)
        if record.kind is not RecordKind.OPERATION:
            self.state.advance(record.index)
            return 1
        operation = self._operations.pop(record.index, None) or Operation.decode(record.body)
        applied = self.state.apply(operation, record.index)
        self._on_applied(operation, applied, record.index)
        removed = applied.result.detail if operation.kind is Kind.DELETE and applied.result.ok else 0
        return 1 + len(record.body) / BYTES_PER_OPERATION + removed / 4

    def _compact(self) -> None:
        """Drop the oldest applied records while the log exceeds a limit."""
        log, settings = self.log, self._settings
        while (behind := self.state.index - log.base.index) > 0:
            if log.size <= settings.retain_bytes and behind <= settings.retain_records:
                return
            log.compact(log.base.index + max(1, behind // _COMPACTED))

    def append_recovery(self, epoch: EpochRecord, voter_set: VoterSet) -> None:
        """Append the two records of a recovery, and commit the whole log (cfs/replication/manual_recovery.py)."""
        self.append(epoch.ring_id, RecordKind.EPOCH, epoch.encode())
        self.append(epoch.ring_id, RecordKind.VOTER_SET, voter_set.encode())
        self.commit(self.log.end.index)

    def drop_unwritten(self) -> None:
        """Drop the log records that a failed or hung disk has not written. Afterward, this node must catch up again.

        A hung disk may still write these records later. If so, they are removed from the disk too, and transferred
        again.
        """
        after = max(self.durability.on_disk, self.state.index)
        self.durability.truncate(after, False, "this node fell behind")
        self._garbage += self._truncate(after)

    def _truncate(self, after: int) -> list[LogRecord]:
        self._operations = {index: one for index, one in self._operations.items() if index <= after}
        return self.log.truncate(after)

    # --- catch-up ------------------------------------------------------------------------------------------------

    @property
    def replacing(self) -> bool:
        """True while the whole store is being replaced on disk."""
        return self._replacement is not None

    def apply_records(self, fork: int, received: ReceivedTransfer) -> Turns[None]:
        """Drop the log records after index `fork`, which the other members lack, and append the received records.

        Raises WireError in two cases. If the log cannot be truncated at `fork`, nothing has been changed. If a received
        record is invalid, the old records have already been dropped.
        """
        position = self.log.position_at(fork)
        if position is None or fork < max(self.state.index, self.committed):
            raise WireError(f"log index {fork} is already committed on this node, or no longer kept")
        if not received.records and received.end != position:
            raise WireError("the received records do not end where the sender's log does")
        dropped = self._truncate(fork)
        if dropped:
            self._unresolved = min(self._unresolved, fork) if fork > self.state.index else 0
            writes = sum(record.kind is RecordKind.OPERATION for record in dropped)
            quarantine = writes > 0
            if quarantine:
                self._logger.warning(
                    f"store: quarantined {writes} writes, starting at log index {fork + 1}, {_QUARANTINE_HINT}"
                )
            reason = f"not part of the other nodes' history, starting at log index {fork + 1}"
            self.durability.truncate(fork, quarantine, reason)
            self._garbage += dropped
        yield from self.log.extend_in_turns(received.records)
        if self.health is not Health.GOOD:
            self.health, self.trouble, self._unresolved = Health.GOOD, "", self.log.end.index
            self.loss, self.corrupt = "", False

    def build_replacement(self, received: ReceivedTransfer, fork: int) -> Turns[Callable[[float], None]]:
        """Build a new store in memory from a transfer. Return a function that starts writing it to disk.

        The returned function takes the current time. `on_replaced` completes the replacement of the old store. The
        entries in `received` are consumed. Raises WireError or ValueError if the received state is invalid.
        """
        image = received.image
        assert image is not None
        tree = yield from Tree.build(image.revision, drain(image.entries))
        state = TreeState(image, tree=tree, window=self._settings.outcomes)
        if state.digest() != received.digest:
            raise WireError("the digest of the received tree does not match the sender's")
        log = ReplicatedLog(received.position, received.lineage)
        yield from log.extend_in_turns(received.records)
        if log.end != received.end or received.committed > log.end.index:
            raise WireError("the received log does not end where the sender's does")
        quarantine = self.health is not Health.FRESH and self.log.end.index > fork
        return lambda now: self._replace(state, log, received.committed, quarantine, now, _RESYNCED)

    def create_first(self, lineage: Lineage, now: float) -> None:
        """Create the first store of a cluster: the empty tree."""
        self._replace(TreeState(window=self._settings.outcomes), ReplicatedLog(START, lineage), 0, False, now, "")

    def adopt_own(self, log: ReplicatedLog, now: float) -> None:
        """Rewrite a LOST store on disk from the tree in memory and `log`.

        `log` must begin at the tree's index. All of its records are treated as committed.
        """
        self._replace(self.state, log, log.end.index, True, now, f"{self.trouble}; recovered by an operator")
        self._quarantine = False  # the log need not report it: the operator has confirmed it

    def repair(self, damage: str, now: float) -> None:
        """Rewrite the store's damaged files from memory.

        Do nothing while the disk is busy with any request except appending to the log.
        """
        state, log, durability = self.state, self.log, self.durability
        position = log.position_at(state.index)
        self.damage = damage
        if self.health is not Health.GOOD or position is None or not durability.is_appending_only:
            return
        request = ReplaceStore(
            receipt=0,
            image=state.image(),
            position=position,
            lineage=log.lineage(position.index),
            records=tuple(log.slice(position.index, durability.requested)),
            commit_index=min(self.committed, durability.on_disk),
            quarantine=True,
            reason=f"{damage}; repaired without loss",
            repair=True,
        )
        durability.repair_store(request, now)

    def _replace(
        self, state: TreeState, log: ReplicatedLog, committed: int, quarantine: bool, now: float, reason: str
    ) -> None:
        position = log.base
        records = tuple(log.slice(position.index, log.end.index))
        committed = max(committed, position.index)
        lineage = log.lineage(position.index)
        last, entries = self.state.revision, self.state.entry_count
        revisions = (min(1, last), last)
        self.durability.replace_store(
            ReplaceStore(
                receipt=0,
                image=state.image(),
                position=position,
                lineage=lineage,
                records=records,
                commit_index=committed,
                quarantine=quarantine or bool(self.damage),
                reason=reason,
                revisions=revisions,
                entries=entries,
            ),
            now,
        )
        self._replacement = (state, log, committed)
        self._quarantine = quarantine

    def on_replaced(self, error: str | None) -> bool:
        """Handle the end of a replacement on disk. Return True if it succeeded and the new store is in use."""
        assert self._replacement is not None
        state, log, committed = self._replacement
        self._replacement = None
        if error is not None:
            return False
        if self._quarantine:
            self._logger.warning(f"store: quarantined this node's copy of /etc/pve: it has writes {_QUARANTINE_HINT}")
        self._garbage += [*self.state.owned_objects(), *self.log.slice(self.log.base.index, self.log.end.index)]
        self.state, self.log, self.committed = state, log, committed
        self._sample_index, self.sampled_digest = 0, None
        self.health, self.trouble, self.needs_full_transfer = Health.GOOD, "", False
        self.loss, self.partial, self.corrupt, self.damage = "", False, False, ""
        self._operations.clear()
        self.durability.on_replaced(log.end.index, committed)
        self._unresolved = log.end.index
        self._checkpointed, self._checkpoint_bytes = state.index, 0
        return True

    @property
    def has_garbage(self) -> bool:
        """True if dropped records or a replaced store have not been freed completely."""
        return bool(self._garbage)

    def free_garbage(self) -> None:
        """Free some of the dropped objects. Freeing a whole store at once would take as long as building it."""
        freed = 0
        while self._garbage and freed < turns.VISITED:
            one = self._garbage.pop()
            freed += 1 + (len(one) if isinstance(one, (dict, set)) else 0)

    # --- checkpoints ---------------------------------------------------------------------------------------------

    def checkpoint_if_due(self, now: float) -> None:
        """Update the database if enough log records have accumulated."""
        records = self.state.index - self._checkpointed
        if (records >= CHECKPOINT_RECORDS or self._checkpoint_bytes >= self._checkpoint_at) and not self.held:
            self.checkpoint(now)

    def checkpoint(self, now: float) -> None:
        """Write the tree's changes to the database on disk.

        Do nothing if some committed records have not been applied yet. A later call then writes the changes.
        """
        position = self.log.position_at(self.state.index)
        if position is None or self.durability.checkpointing or self.durability.failure or self.replacing:
            return
        if self.health is Health.LOST and self.needs_full_transfer:  # the database is damaged, or the tree is wrong
            return
        if self.state.index != self.committed or self.state.index <= self._checkpointed:
            return
        self._checkpointed, self._checkpoint_bytes = position.index, 0
        self.durability.checkpoint(self.state.take_delta(), position, self.log.lineage(position.index), now)


def _load_log(image: StoreImage) -> ReplicatedLog:
    """Return the log as found on disk, including older records retained for absent members."""
    log = _load_retained(image)
    try:
        log.extend(image.tail)
    except WireError:
        pass  # nothing after a record that does not fit was ever acknowledged
    return log


def _load_retained(image: StoreImage) -> ReplicatedLog:
    records = list(image.retained)
    if records:
        base: LogPosition = START if records[0].index == 1 else records.pop(0).position
        epochs = tuple(epoch for epoch in image.lineage.epochs if epoch.first_index <= base.index)
        log = ReplicatedLog(base, Lineage(epochs, image.lineage.voter_set))
        try:
            log.extend(records)
        except WireError:
            return ReplicatedLog(image.position, image.lineage)
        if log.end == image.position:
            return log
    return ReplicatedLog(image.position, image.lineage)
