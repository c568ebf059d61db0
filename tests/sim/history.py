"""Records a run for the checkers: calls of clients, processes and their events, and samples of the stores.

Times are true virtual seconds. This module does not depend on the implementation of a node: hosts and clients fill in
the records, and the checkers' tests write histories by hand.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from cfs.log.records import EpochKind, EpochRecord
from cfs.tree.operations import TreeChange
from quorum.events import Verdict
from tests.transport.totem.evs import Trace
from transport.events import ConfigurationChange
from transport.ids import NO_RING, NodeId, RingId


class Violation(Exception):  # noqa: N818 named after the result, not the error
    """A broken promise.

    promise: its name in docs/reference/guarantees.md.
    at:      time when it was detected.
    """

    def __init__(self, at: float, promise: str, text: str) -> None:
        super().__init__(f"{promise}: {text}")
        self.at = at
        self.promise = promise
        self.text = text


ACKED = "acked"  # the operation is in the log and done
FAILED = "failed"  # evaluated in log order and impossible (conflict, exists, ...): no change
REFUSED = "refused"  # never entered a log
UNKNOWN = "unknown"  # may have happened


@dataclass(slots=True)
class Call:
    """An operation of a client, from its first attempt to its last answer.

    kind:     put | cas | rm | mkdir | mv | read | local, or one of tests/sim/tree_load.py.
    key:      the path.
    value:    written, or read (None: no such entry).
    expected: the revision that a cas requires (0: must not exist).
    ended:    None while it is pending.
    revision: ACKED: of the change (reads: of the entry, 0 = absent); FAILED: the entry's revision at that time, if
              reported.
    process:  number of the process that answered (or would have).
    attempts: includes retries with the same id. Once one of them is unknown, only ACKED or FAILED resolves it.
    code:     the result's name for FAILED.
    sent_at:  start of the last attempt.
    token:    the node's token timeout when it received that attempt.
    epoch:    of the primary that answered.
    """

    id: bytes
    kind: str
    key: str
    node: NodeId
    process: int
    client: int
    invoked: float
    value: bytes | None = None
    expected: int | None = None
    to: str = ""
    ended: float | None = None
    outcome: str = ""
    revision: int = 0
    code: str = ""
    attempts: int = 1
    doubtful: bool = False
    sent_at: float = 0.0
    token: float = 0.0
    epoch: RingId = NO_RING

    @property
    def is_read(self) -> bool:
        return self.kind in ("read", "local")

    @property
    def has_revision(self) -> bool:
        """Return True if the operation, once acknowledged, has a revision of its own."""
        return not self.is_read and self.kind not in ("stage", "drop-staged", "limits", "parents", "together")

    def __str__(self) -> str:
        shown = f"{self.kind} {self.key} at node {self.node} {self.outcome or 'open'}"
        return f"{shown} revision {self.revision}" if self.outcome == ACKED else shown


class Configured(NamedTuple):
    """A configuration that the ring delivered to the node."""

    at: float
    change: ConfigurationChange


class VerdictReported(NamedTuple):
    """A verdict that the node reported to its subscribers."""

    at: float
    verdict: Verdict


class EventReported(NamedTuple):
    """Any other event that the node reported to its subscribers. ring: the configuration it belongs to."""

    at: float
    what: str
    ring: RingId


Event = Configured | VerdictReported | EventReported


class UnlistedMessage(NamedTuple):
    """A message from a node that was not in the receiver's configuration at the time of delivery.

    mark: identifies the message.
    ring: the ring it was sent on.
    """

    at: float
    sender: NodeId
    mark: bytes
    ring: RingId


@dataclass(slots=True)
class Process:
    """A daemon process of a node.

    ended:   time when it was killed or had left.
    left:    it left cleanly, as requested at `leaving`.
    alone:   it runs in local mode.
    ring:    the events between the ring and the node. The payload of each message is its unique mark.
    sent_at: times when it passed its messages to the ring.
    claims:  number of claims to have the log on disk.
    """

    node: NodeId
    number: int
    started: float
    ring: Trace
    ended: float | None = None
    left: bool = False
    leaving: float | None = None
    alone: bool = False
    events: list[Event] = field(default_factory=list)
    sent_at: list[float] = field(default_factory=list)
    unlisted_messages: list[UnlistedMessage] = field(default_factory=list)
    claims: int = 0


class RestoredProcess(NamedTuple):
    """A process that continued after its virtual machine was restored from a memory snapshot without notice
    (restored.py).

    process: the original process.
    waiting: marks of messages that were queued when the snapshot was made. The restored process may send them again.
    events:  length of each process's trace at the time of the restore.
    ring:    the messages it passed to the ring itself.
    """

    process: Process
    waiting: frozenset[bytes]
    events: tuple[int, ...]
    ring: Trace


class StoreSample(NamedTuple):
    """A node's store as a client sees it. process -1: the disk was just lost. epoch: of the last log record in the
    tree."""

    at: float
    node: NodeId
    process: int
    revision: int
    digest: bytes
    epoch: RingId = NO_RING


class Acknowledgement(NamedTuple):
    """The disks that held an operation when it was acknowledged.

    epoch:   epoch in which the proposer acknowledged it.
    votes:   of the active set of data nodes.
    lost:    nodes that had the operation on disk but have lost the disk since the operation started. Their confirmation
             may have been on its way, or may have counted for a commit that a retry only reports.
    failing: nodes whose disk accepted no writes at that time or shortly before, so their store was not good.
    """

    at: float
    id: bytes
    proposer: NodeId
    holders: tuple[NodeId, ...]
    votes: dict[NodeId, int]
    epoch: RingId
    failing: tuple[NodeId, ...] = ()
    lost: tuple[NodeId, ...] = ()


class Watched(NamedTuple):
    """An event that a node sent to a watcher of the tree.

    change: None: the watch starts here (again), with all revisions up to `revision` read at once.
    epoch:  of the last log record in that node's tree.
    """

    at: float
    node: NodeId
    revision: int
    change: TreeChange | None
    epoch: RingId


class Applied(NamedTuple):
    """The changes `revisions` that a node made for the operation `id`, in the log record at `place` of `epoch`."""

    at: float
    node: NodeId
    id: bytes
    epoch: RingId
    place: int
    revisions: tuple[int, ...]


@dataclass(slots=True)
class GuestRun:
    """A guest in one QEMU process, from its first instruction until that process has exited."""

    vmid: int
    node: NodeId
    started: float
    ended: float = inf


@dataclass(slots=True)
class FinalStore:
    """A node's store after recovery.

    outcomes:  operation id -> (code word, revision).
    discarded: ids of quarantined operations.
    epoch:     of the last record of its log.
    index:     of the last record in its tree.
    """

    node: NodeId
    revision: int
    digest: bytes
    outcomes: dict[bytes, tuple[str, int]]
    values: dict[str, tuple[bytes, int]]
    discarded: frozenset[bytes] = frozenset()
    epoch: RingId = NO_RING
    index: int = 0


@dataclass(slots=True)
class PlannedWork:
    """A period in which nodes were restarted without any fault, and what the clients on the other nodes noticed.

    nodes:   the nodes that kept running.
    writes:  the writes of their clients.
    revoked: those of them that lost their lease.
    """

    nodes: tuple[NodeId, ...]
    began: float
    ended: float = inf
    writes: list[Call] = field(default_factory=list)
    revoked: list[NodeId] = field(default_factory=list)


@dataclass(slots=True)
class History:
    """Everything that the checkers use.

    votes_needed: a component with fewer votes is never quorate.
    in_memory:    the run uses `durability: memory`.
    power_losses: times when all nodes lost power.
    disk_losses:  times when a node's disk was lost, damaged or replaced by an older copy.
    old_copies:   times when a node's disk was replaced by an older copy.
    voter_sets:    version -> sets of data nodes with their votes; branches may have one each.
    pauses:       node, start and end of each pause of a process.
    recoveries:   times at which an operator made a node's tree authoritative after the faults.
    opened_late:  times after the faults at which an operator made a node's tree authoritative, or a store opened that
                  had waited for that or for the arbiter. A new ring may follow.
    held_down:    times at which the members kept out a node that had failed repeatedly.
    watches:      the events of each watcher of the tree, in order.
    records:      epoch and index of a log record -> encoded operation, None for another kind of record.
    pasts:        restored processes, in the order in which they continued.
    """

    votes: dict[NodeId, int]
    calls: list[Call] = field(default_factory=list)
    processes: list[Process] = field(default_factory=list)
    samples: list[StoreSample] = field(default_factory=list)
    durable: list[Acknowledgement] = field(default_factory=list)
    watches: list[list[Watched]] = field(default_factory=list)
    applied: list[Applied] = field(default_factory=list)
    epochs: dict[RingId, EpochRecord] = field(default_factory=dict)
    final: list[FinalStore] = field(default_factory=list)
    records: dict[tuple[RingId, int], bytes | None] = field(default_factory=dict)
    voter_sets: dict[int, set[tuple[tuple[NodeId, int], ...]]] = field(default_factory=dict)
    logged: frozenset[bytes] = frozenset()  # ids of all operations that were in any log
    votes_needed: int = 1
    in_memory: bool = False
    power_losses: list[float] = field(default_factory=list)
    disk_losses: list[tuple[float, NodeId]] = field(default_factory=list)
    guest_runs: list[GuestRun] = field(default_factory=list)
    old_copies: list[tuple[float, NodeId]] = field(default_factory=list)
    pauses: list[tuple[NodeId, float, float]] = field(default_factory=list)
    recoveries: list[float] = field(default_factory=list)
    opened_late: list[float] = field(default_factory=list)
    held_down: list[float] = field(default_factory=list)
    pasts: list[RestoredProcess] = field(default_factory=list)
    planned: list[PlannedWork] = field(default_factory=list)

    @property
    def removed(self) -> frozenset[NodeId]:
        """Nodes that ran but are not in the cluster at the end. Valid only after the run."""
        return frozenset({process.node for process in self.processes} - {store.node for store in self.final})

    @property
    def branches(self) -> Branches:
        """The part of this history that the cluster continued with. Valid only after the run."""
        return Branches(self)


def is_lasting(epoch: EpochRecord) -> bool:
    """Return True if the cluster may never lose an operation acknowledged in this epoch.

    A data majority has it, or half of the data and the arbiter's record.
    """
    return epoch.kind in (EpochKind.MAJORITY, EpochKind.WITNESSED)


class Branches:
    """Classifies operations and epochs by the branch of history they are on.

    An acknowledgement in a narrow epoch may be quarantined later (S1, S5). What was written and read there then belongs
    to a separate branch, and only the final history is a single register. With `durability: memory` a power failure may
    erase acknowledged operations too.

    line:      the epochs of the final history.
    gone:      acknowledged operations whose answered outcome is in no store.
    otherwise: those of them that the final history also applied, because its nodes had received the message too, while
               the branch that answered was quarantined.
    torn:      epochs outside the final history, and epochs that lost acknowledged operations. Reads there may show the
               branch.
    shortened: the epochs in `torn` and, with `durability: memory`, all epochs before a power failure. Their revisions
               may be reused.
    """

    def __init__(self, history: History) -> None:
        kept = {ident: outcome for store in history.final for ident, outcome in store.outcomes.items()}
        answered = [c for c in history.calls if c.outcome in (ACKED, FAILED) and not c.is_read]
        self.line = set(history.epochs) if not history.final else set()
        for store in history.final:
            self.line |= {store.epoch, *ancestors(history.epochs, store.epoch)}
        off = set(history.epochs) - self.line

        quarantined = [c for c in answered if c.epoch in off and c.outcome == ACKED and c.id in kept]
        self.otherwise = frozenset(c.id for c in quarantined if kept[c.id][1] != c.revision)
        self.gone = self.otherwise | {c.id for c in answered if c.id not in kept and history.final}
        self.torn = frozenset(off | {c.epoch for c in answered if c.id in self.gone})
        last = max(history.power_losses, default=-1.0) if history.in_memory else -1.0
        self.shortened = self.torn | {sample.epoch for sample in history.samples if sample.at <= last}

    def keeps(self, call: Call) -> bool:
        """Return True if this operation, with its answer, is part of the final history."""
        if call.is_read:
            return call.epoch not in self.torn
        return call.id not in self.gone


def ancestors(epochs: dict[RingId, EpochRecord], ring: RingId) -> set[RingId]:
    """Return the epochs that `ring` descends from."""
    found: set[RingId] = set()
    while ring in epochs and epochs[ring].parent not in found:
        ring = epochs[ring].parent
        found.add(ring)
    return found


def founder(epochs: dict[RingId, EpochRecord], ring: RingId) -> RingId:
    """Return the last epoch of this history that a manual recovery started, or NO_RING if there is none."""
    line = {ring, *ancestors(epochs, ring)}
    return max((one for one in line if one in epochs and epochs[one].kind is EpochKind.FORCED), default=NO_RING)


def overruled(history: History, ring: RingId) -> bool:
    """Return True if a manual recovery chose a history other than this epoch's.

    Operations acknowledged in it may then be quarantined, as in a narrow epoch.
    """
    chosen = {founder(history.epochs, store.epoch) for store in history.final}
    return bool(chosen) and founder(history.epochs, ring) not in chosen


def ends_on_line(epochs: dict[RingId, EpochRecord], tip: RingId) -> dict[RingId, float]:
    """Return the epochs of the log that ends in `tip`, each with the first log index that does not belong to it."""
    found: dict[RingId, float] = {}
    ring, end = tip, inf
    while ring in epochs and ring not in found:
        found[ring] = end
        ring, end = epochs[ring].parent, epochs[ring].first_index
    return found


def operation_id(body: bytes) -> bytes:
    """Return the id of an encoded operation (cfs/tree/operations.py)."""
    return body[4:20]
