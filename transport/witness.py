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
    """The state of one member's store, as reported to the arbiter.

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
    """The reason why the arbiter has granted or refused its vote."""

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
    """The arbiter's record of the last partition that got its vote while holding half of the stores' votes.

    holders: the nodes that had all acknowledged writes; empty after a vote for a partition with more than half.
    """

    era: int = 0
    ring: RingId = NO_RING
    holders: tuple[NodeId, ...] = ()


@dataclass(frozen=True, slots=True)
class WitnessAnswer:
    """The explanation that an arbiter with the witness extension sends with its vote.

    The arbiter sends the explanation again whenever its record or the state of its disk changes.

    record:     the arbiter's record for the store history that this node has reported; empty if there is none.
    wait:       seconds until the arbiter reconsiders its vote; 0 if it is waiting for an event.
    can_write:  the arbiter's disk works. None if unknown, because the arbiter has just started or is version 0.3.0.
    has_record: `record` is on the arbiter's disk and belongs to the reported history. None for version 0.3.0.
    origin:     the history that the arbiter has recorded for this cluster, possibly a different one; NO_RING if none.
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

    The arbiter must record the decision before the recovery starts, so that it refuses nodes that lack `node`'s writes.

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
