"""Simulates a machine's disk: its store (tests/sim/disk.py), driven by the run's clock, and its small files.

The disk survives its processes. `holds` tells the checkers if an operation is currently on this disk.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from random import Random

from cfs.log.disk_requests import (
    AppendLog,
    Checkpoint,
    DiskRequest,
    MarkCommit,
    ProbeDisk,
    ReplaceStore,
    StoreHealth,
    StoreImage,
    TruncateTail,
)
from cfs.log.durability import STALL_TIMEOUT
from cfs.log.records import EpochKind, EpochRecord, LogRecord, RecordKind, VoterSet
from clusterd.records.prepared import NAME as PROMISES
from clusterd.records.trial_record import NAME as TRIAL
from tests.sim.clock import Clock
from tests.sim.disk import SimDisk
from tests.sim.generation import Generation
from transport.events import Persist
from transport.ids import NodeId, RingId

RETRY = 1.0  # seconds until a failed write of a small file is repeated (transport/io/files.py)
WORD = 0.3  # seconds until all nodes know that a disk works again
HANGS = STALL_TIMEOUT / 1.01  # seconds after which a node may report that its disk hangs, according to its own clock
_ID, _BEHIND_ID = 4, 20  # position of the id in an encoded operation (cfs/tree/operations.py)
Answered = AppendLog | TruncateTail | ReplaceStore | Checkpoint | ProbeDisk


def operation_id(record: LogRecord) -> bytes | None:
    return record.body[_ID:_BEHIND_ID] if record.kind is RecordKind.OPERATION else None


class Storage:
    """The disk of one machine.

    answer: called with the result of a request to the store.
    filed:  called when a small file is on disk.
    """

    def __init__(
        self,
        clock: Clock,
        random: Random,
        answer: Callable[[int, str | None], None],
        filed: Callable[[Persist], None],
        later: Random,
    ) -> None:
        """Create an empty disk.

        later: a separate Random for files that were added after the stored seeds were chosen.
        """
        self._clock = clock
        self._random = random
        self._later = later
        self._answer = answer
        self._filed = filed
        self._life = 0  # counts processes: timers of an earlier one are ignored
        self._pending: dict[int, Answered] = {}
        self._since: dict[int, float] = {}  # times of pending writes to the log, oldest first
        self._hung_until = -1.0  # time of the last answer that was so late that the disk counted as hanging
        self._files_under_way: list[Persist] = []
        self._wake: float | None = None
        # The operations on this disk, with epoch and index of their records. None: only in the tree's outcomes.
        self._place: dict[bytes, tuple[RingId, int] | None] = {}
        self.end = 0  # the log index up to which everything is on this disk
        self._voter_sets: list[tuple[int, VoterSet]] = []  # with the log index from which each applies
        self.store = SimDisk(random)
        self.files: dict[str, bytes] = {}
        self.slow = 1.0
        self.held: set[str] = set()  # small files whose writes do not end
        self.log_delay = 0.0  # seconds that each request to the store takes in addition
        self.ever_logged: set[bytes] = set()
        self.epochs: dict[RingId, EpochRecord] = {}
        self.records: dict[
            tuple[RingId, int], bytes | None
        ] = {}  # everything that was ever on this disk; None: not an operation
        self.voter_sets: set[tuple[int, tuple[tuple[NodeId, int], ...]]] = set()  # ever on this disk, by version
        self.transfers = 0
        self.found: Counter[StoreHealth] = Counter()  # health found by each process at its start

    # -- requests of the process -----------------------------------------------------------------------------

    def request(self, request: DiskRequest) -> None:
        if not isinstance(request, MarkCommit):
            self._pending[request.receipt] = request
        if isinstance(request, AppendLog | TruncateTail | ReplaceStore | ProbeDisk):
            self._since[request.receipt] = self._clock.now
        self.store.latency = (0.0003 * self.slow + self.log_delay, 0.004 * self.slow + self.log_delay)
        self.store.request(request, self._clock.now)
        self._arm()

    def persist(self, file: Persist) -> None:
        self._files_under_way = [other for other in self._files_under_way if other.name != file.name]
        self._files_under_way.append(file)
        random = self._later if file.name in (PROMISES, TRIAL) else self._random
        delay = random.uniform(0.0003, 0.004) * self.slow
        self._clock.after(delay, self._file_done, self._life, file)

    def hang(self, hung: bool) -> None:
        """Stop answering requests, without an error; hung=False: continue."""
        if not hung:
            self._count_delayed()
        self.store.hung = hung
        self._arm()

    def _count_delayed(self) -> None:
        if self.store.hung:
            self.store.did["held up"] += self.store.overdue(self._clock.now)

    def is_writing(self, name: str = "") -> bool:
        """Return True if a small file, or the one of this name, is still being written."""
        return any(name in ("", file.name) for file in self._files_under_way)

    def _arm(self) -> None:
        due = self.store.next_timeout()
        if due is not None and (self._wake is None or due < self._wake):
            self._wake = due
            self._clock.at(due, self._poll, self._life, due)

    def _poll(self, life: int, due: float) -> None:
        if life != self._life or due != self._wake:
            return
        self._wake = None
        answers = self.store.poll(self._clock.now)
        for receipt, error in answers:
            request = self._pending.pop(receipt, None)
            if self._clock.now - self._since.pop(receipt, self._clock.now) >= HANGS:
                self._hung_until = self._clock.now
            if error is None and request is not None:
                self._record(request)
        self._arm()
        for receipt, error in answers:
            if life == self._life:  # an answer may end the process
                self._answer(receipt, error)

    def _file_done(self, life: int, file: Persist) -> None:
        if life != self._life or file not in self._files_under_way:
            return
        if self.failing or self.store.hung or file.name in self.held:
            self.store.did["held up"] += self.store.hung
            self._clock.after(RETRY, self._file_done, self._life, file)
            return
        self._files_under_way.remove(file)
        self.files[file.name] = file.value
        self._filed(file)

    # -- content ---------------------------------------------------------------------------------------------

    def _record(self, request: Answered) -> None:
        if isinstance(request, AppendLog):
            self._record_records(request.records)
        elif isinstance(request, ReplaceStore):
            self.transfers += bool(request.image.index)
            self._place = dict.fromkeys(request.image.outcomes)
            first = request.lineage.voter_set
            self._voter_sets = [(request.position.index, first)]
            self.voter_sets.add((first.version, tuple(sorted(first.votes.items()))))
            self.end = request.position.index
            self._record_records(request.records)
            self.epochs.update((epoch.ring_id, epoch) for epoch in request.lineage.epochs)
        elif isinstance(request, TruncateTail):
            self._read_store()

    def _record_records(self, records: tuple[LogRecord, ...]) -> None:
        for record in records:
            ident = operation_id(record)
            self.end = record.index
            self.records.setdefault((record.epoch, record.index), record.body if ident is not None else None)
            if ident is not None:
                self._place[ident] = (record.epoch, record.index)
                self.ever_logged.add(ident)
            elif record.kind is RecordKind.VOTER_SET:
                voter_set = VoterSet.decode(record.body)
                self._voter_sets.append((record.index, voter_set))
                self.voter_sets.add((voter_set.version, tuple(sorted(voter_set.votes.items()))))
            elif record.kind is RecordKind.EPOCH:
                epoch = EpochRecord.decode(record.body)
                self.epochs[epoch.ring_id] = epoch
                self._revert_voter_set(epoch)

    def _revert_voter_set(self, epoch: EpochRecord) -> None:
        """Return to the previous set of data nodes, because a narrow epoch cannot complete a change of this set."""
        before = [voter_set for _, voter_set in self._voter_sets if voter_set.version <= epoch.voter_set]
        if epoch.kind is EpochKind.NARROW and before and before[-1] != self._voter_sets[-1][1]:
            self._voter_sets.append((epoch.first_index, before[-1]))

    def _read_store(self) -> None:
        image = self.store.peek()
        self._place = dict.fromkeys(image.state.outcomes)
        self._voter_sets = [(image.position.index, image.lineage.voter_set)]
        self._record_records(image.retained)
        self._record_records(image.tail)
        self.end = image.tail[-1].index if image.tail else image.position.index

    def holds(self, operation: bytes) -> bool:
        return operation in self._place

    @property
    def voter_set(self) -> dict[NodeId, int]:
        """The votes in the last voter set on this disk."""
        return dict(self._voter_sets[-1][1].votes) if self._voter_sets else {}

    def voter_set_of(self, operation: bytes) -> dict[NodeId, int] | None:
        """Return the votes of the data nodes when the operation was logged, or None if only the tree has the
        operation."""
        place = self._place.get(operation)
        if place is None:
            return None
        return next((dict(one.votes) for index, one in reversed(self._voter_sets) if index <= place[1]), None)

    @property
    def failing(self) -> bool:
        """True if the disk accepts no writes now."""
        return self.store.full or self.store.broken

    @property
    def known_bad(self) -> bool:
        """True if other nodes may still count this disk as failed, because the ring reports its recovery with a
        delay."""
        now = self._clock.now
        hangs = any(now - since >= HANGS for since in self._since.values())
        return self.store.failed or hangs or now < max(self.store.works_since, self._hung_until) + WORD

    def discarded(self) -> frozenset[bytes]:
        """Return the operations quarantined on this disk."""
        found: set[bytes] = set()
        for part in self.store.discarded:
            found.update(ident for record in part.records if (ident := operation_id(record)) is not None)
            if part.image is not None:
                found.update(part.image.outcomes)
        return frozenset(found)

    # -- faults ----------------------------------------------------------------------------------------------

    def crash(self, power: bool = False) -> None:
        """Kill the process or, with `power`, the machine. Pending requests survive in part."""
        self._drop_pending()
        for file in self._files_under_way:
            if self._random.random() < 0.5 and not self.failing:
                self.files[file.name] = file.value
        self._files_under_way.clear()
        self.store.crash(power)
        self._read_store()

    def close(self) -> None:
        """End the process cleanly, with all its requests on disk."""
        self._drop_pending()
        for file in self._files_under_way:
            self.files[file.name] = file.value
        self._files_under_way.clear()
        self.store.close()
        self._read_store()

    def _drop_pending(self) -> None:
        self._count_delayed()
        self._life += 1
        self._pending.clear()
        self._since.clear()
        self._wake = None

    def wipe(self, keep_marker: bool) -> None:
        """Replace the disk with an empty one; with `keep_marker`, delete only the store."""
        if keep_marker:
            self.store.lose()
        else:
            discarded, did = self.store.discarded, self.store.did
            self.store = SimDisk(self._random)
            self.store.discarded, self.store.did = discarded, did
            self.files.clear()
        self._read_store()

    def rot(self) -> None:
        """Flip a bit of a random log record."""
        image = self.store.peek()
        records = [*image.retained, *image.tail]
        if records:
            self.store.rot(self._random.choice(records).index)
        self._read_store()

    def restore(self, saved: Generation | None) -> None:
        """Replace the store with an old copy. The machine's marker stays."""
        self.store.restore(saved)
        self._read_store()

    def load(self) -> StoreImage:
        """Return the store as a starting process finds it."""
        image = self.store.open(self._clock.now)
        self.found[image.health] += 1
        return image
