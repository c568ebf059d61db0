"""Defines the settings, events and status of the replica."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cfs.limits import OUTCOMES
from cfs.log.disk_requests import DiskRequest
from cfs.tree.entries import Entry, ReplacedEntry
from cfs.tree.operations import Operation, Result, TreeChange
from transport.ids import NodeId
from transport.service import Multicast

COMMIT_DEADLINE = 5.0
REOPEN_LIMIT = 4.0
"""Maximum seconds after a membership change for which requests wait for a store that is about to reopen."""
DEADLINE_TOKENS, LONGEST_DEADLINE = 3.0, 30.0
"""A slow ring extends both limits by the same time, so that the deadline is three token timeouts, but at most 30 s.
That covers two rings in a row, which form when a member restarts."""
MAX_PENDING = 4096
MAX_PENDING_BYTES = 16 << 20


@dataclass(frozen=True, slots=True)
class StoreSettings:
    """Settings for the replica.

    durable:                        True if a write must be on disk before it is acknowledged; False for
                                    `durability: memory`.
    deadline:                       minimum seconds until the outcome of a pending proposal is reported as unknown.
    max_pending, max_pending_bytes: limits on this node's pending proposals. Further proposals raise QueueFull.
    retain_bytes, retain_records:   limits on the applied log records that are kept in memory for absent members.
    outcomes:                       how many recent log records have their outcomes kept. This must be the same on all
                                    nodes, because the outcomes are part of the replicated state.
    local_mode:                     True in local mode, where this node continues alone even if other nodes hold the
                                    data (cfs/replication/leader_choice.py).
    absent:                         in local mode, the other configured nodes. They must be able to read the log when
                                    they return.
    standalone:                     True if this host is not in a cluster. Nodes that used to hold copies of its store
                                    then no longer count (cfs/replication/manual_recovery.py).
    """

    durable: bool = True
    deadline: float = COMMIT_DEADLINE
    max_pending: int = MAX_PENDING
    max_pending_bytes: int = MAX_PENDING_BYTES
    retain_bytes: int = 32 << 20
    retain_records: int = 50_000
    outcomes: int = OUTCOMES
    local_mode: bool = False
    absent: frozenset[NodeId] = frozenset()
    standalone: bool = False


@dataclass(slots=True)
class Claim:
    """A report of how much of the log is on this node's disk. The report is sent with the ring's token.

    value:   one more than the last log index on disk, or None if this node claims nothing.
    writers: the other members whose writes have reached this node's disk since the previous claim. They need the claim
             immediately, without waiting for the token.
    """

    value: int | None
    writers: tuple[NodeId, ...] = ()


@dataclass(slots=True)
class Outcome:
    """The outcome of one of this node's proposals. Every accepted proposal gets exactly one outcome.

    result:     None if the outcome is unknown; in that case, `reason` explains why in one sentence.
    durable_on: members known to have the operation on disk.
    repeated:   True if the operation had already been applied under the same id.
    """

    operation: Operation
    result: Result | None
    reason: str = ""
    durable_on: tuple[NodeId, ...] = ()
    repeated: bool = False


@dataclass(slots=True)
class TreeChanged:
    """A committed operation has changed the tree.

    index:    the operation's log index.
    replaced: the previous versions of the entries that the operation changed or removed.
    """

    index: int
    changes: tuple[TreeChange, ...]
    replaced: tuple[ReplacedEntry, ...] = ()


@dataclass(slots=True)
class TreeReplaced:
    """A resync has replaced `replica.state` with a different tree. Watchers must start over.

    revision, entries: the revision and entries of the previous tree. The event's receiver may empty `entries`.
    """

    reason: str
    revision: int = 0
    entries: Mapping[str, Entry] = field(default_factory=dict)


@dataclass(slots=True)
class ReadReady:
    """The read started with `start_read(token)` can now be answered from `replica.state`."""

    token: int


@dataclass(slots=True)
class ReadFailed:
    """The read started with `start_read(token)` has failed."""

    token: int
    reason: str


@dataclass(slots=True)
class StatusChanged:
    """The store's state, its writability or its reason for refusing writes has changed (see `status()`).

    This event also reports that the store's feature level has been raised. With a quorum device, it also reports a
    change in `Replica.device_stores()`.
    """


Event = Multicast | Claim | Outcome | TreeChanged | TreeReplaced | ReadReady | ReadFailed | StatusChanged | DiskRequest


@dataclass(frozen=True, slots=True)
class DiskState:
    """The recent answers of a node's disk. Times are seconds.

    has_error:   True while it reports errors, or is full.
    silence:     for how long it has answered nothing; 0.0 unless it counts as hung.
    answered_at: the time of its last successful answer.
    latencies:   the durations of two writes that followed each other, the latest last.
    """

    has_error: bool
    silence: float
    answered_at: float
    latencies: tuple[float, float]


@dataclass(frozen=True, slots=True)
class StoreStatus:
    """The status of the store, as shown in `status.store`.

    state:        synced | syncing | damaged | disk_error.
    reason:       the reason for refusing writes, in one sentence; "" if they are accepted.
    readable:     True if local reads are allowed. Otherwise, `unreadable` gives the reason.
    durable_on:   the members that have `durable_revision` on disk, sorted.
    kind:         how the current epoch was opened for writes: majority | narrow | forced. None if the store is not
                  open on this node.
    held_only_by: the only members that have the current epoch's writes, if the epoch is narrow or forced.
    received:     bytes received so far in the current transfer; None if no transfer is in progress.
    """

    state: str
    writable: bool
    reason: str
    revision: int
    digest: bytes
    entries: int
    bytes: int
    durable_revision: int
    durable_on: tuple[NodeId, ...]
    durability: str
    readable: bool
    unreadable: str
    epoch: str
    kind: str | None
    held_only_by: tuple[NodeId, ...]
    voter_set: dict[NodeId, int]
    learners: tuple[NodeId, ...]
    era: int
    log_index: int
    committed_index: int
    applied_index: int
    received: int | None
    disk_message: str
    alarm: bool
    malformed: int
