"""Defines the data that nodes and their arbiter exchange about the cluster's stores.

The store and the quorum device share these values, and neither may import the other. docs/internals/arbiter-protocol.md
specifies their encoding.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum

from transport.ids import NO_RING, NodeId, RingId


@dataclass(frozen=True, slots=True)
class StoreStanding:
    """The newest state that one member's store can prove.

    votes:     the member's votes in the store's voter set.
    good:      the store is complete and intact.
    era, ring: the newest epoch on the member's disk that names the member as a holder (cfs/log/records.py); NO_RING if
               there is none.
    """

    node: NodeId
    votes: int
    good: bool
    era: int = 0
    ring: RingId = NO_RING


@dataclass(frozen=True, slots=True)
class Stores:
    """The stores of all members of one ring.

    ring:    the ring of these members.
    origin:  the first epoch of the history, which identifies the data.
    version: the version of the voter set.
    total:   the sum of all votes in the voter set, absent nodes included.
    nodes:   the members, in order of node id.
    """

    ring: RingId
    origin: RingId
    version: int
    total: int
    nodes: tuple[StoreStanding, ...]


class Reason(IntEnum):
    """The reason for a witness's answer."""

    VOTED = 0
    NO_HOLDER = 1
    """None of the nodes that hold the newest writes is present."""
    NO_RECORD = 2
    """The arbiter has no record of this cluster, so it votes only for more than half of the data."""
    TOO_FEW = 3
    """The good stores have less than half of the votes."""
    WAITING = 4
    """An older vote may still count elsewhere, or the other nodes have not reported yet."""
    NOT_CHOSEN = 5
    """Another part of the cluster has the vote, or would get it."""
    DISK_FAILED = 6
    """The arbiter cannot store its record, so it votes only for more than half of the data."""
    RESTARTED = 7
    """The arbiter has restarted, and a vote that it gave before may still count elsewhere."""
    NOT_CONFIGURED = 8
    """The node is not in the cluster's newest configuration."""
    UNKNOWN = 255
    """A reason that only later versions know."""


EXPLANATIONS = {
    Reason.NO_RECORD: (
        "does not know this cluster yet, and votes for half of the nodes only after it has seen more than half together"
    ),
    Reason.TOO_FEW: "votes only for at least half of the data",
    Reason.WAITING: "waits until its earlier vote no longer counts elsewhere",
    Reason.NOT_CHOSEN: "has chosen another part of the cluster",
    Reason.DISK_FAILED: "cannot write to its disk",
    Reason.RESTARTED: "has restarted, and waits until its earlier vote no longer counts",
    Reason.NOT_CONFIGURED: "waits until all nodes report the same configuration",
}
"""Predicates whose subject is the arbiter. Those for NO_HOLDER must name the nodes that are needed."""


@dataclass(frozen=True, slots=True)
class WitnessRecord:
    """The arbiter's record of the last part with half of the data that got its vote.

    holders: the nodes that had all acknowledged writes; empty after a vote for more than half of the data.
    """

    era: int = 0
    ring: RingId = NO_RING
    holders: tuple[NodeId, ...] = ()


@dataclass(frozen=True, slots=True)
class WitnessAnswer:
    """A witness's explanation of its vote.

    The arbiter sends it again whenever its record or the state of its disk changes.

    record:     its record of the history that this node has reported; empty if it has none.
    wait:       seconds until the arbiter decides again by itself; 0 if it waits for an event.
    can_write:  its disk works. None if that is unknown: it has just started, or is of version 0.3.0.
    has_record: `record` is on its disk, and is about that history. None for version 0.3.0.
    origin:     the history that its record of this cluster is about, which may be another one; NO_RING without any.
    """

    reason: Reason
    record: WitnessRecord = field(default_factory=WitnessRecord)
    wait: float = 0.0
    can_write: bool | None = None
    has_record: bool | None = None
    origin: RingId = NO_RING


@dataclass(frozen=True, slots=True)
class RecoveryClaim:
    """An operator's decision that the data of `node` is authoritative.

    The arbiter must record it before the recovery, so that it refuses all nodes without this node's writes.

    era:  the era that the recovery starts.
    ring: the node's ring. The claim is void on any other ring.
    """

    era: int
    ring: RingId
    node: NodeId

    @property
    def record(self) -> WitnessRecord:
        """The arbiter's record of this recovery."""
        return WitnessRecord(self.era, self.ring, (self.node,))
