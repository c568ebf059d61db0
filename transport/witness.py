"""Defines the data that nodes and their arbiter exchange about the cluster's stores.

These types are defined here because the store and the quorum device both need them, and neither may import the other.
docs/internals/arbiter-protocol.md specifies their encoding.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum

from transport.ids import NO_RING, NodeId, RingId


@dataclass(frozen=True, slots=True)
class StoreStanding:
    """The state of one member's store, as reported to the arbiter.

    votes:     the member's votes in the store's voter set.
    good:      True if the store is complete and intact.
    era, ring: identify the newest epoch in the member's on-disk log that names this member as a holder of the data
               (cfs/log/records.py). `ring` is NO_RING if there is no such epoch.
    """

    node: NodeId
    votes: int
    good: bool
    era: int = 0
    ring: RingId = NO_RING


@dataclass(frozen=True, slots=True)
class Stores:
    """The states of the stores of all members of one ring, as reported to the arbiter.

    ring:    the id of the ring.
    origin:  the first epoch in the store's history. It distinguishes this store's data from that of other clusters.
    version: the version of the store's voter set.
    total:   the sum of all votes in the voter set, including those of absent nodes.
    nodes:   the state of each member's store, in order of node id.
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
    Reason.TOO_FEW: "votes only for a partition that has at least half of the data",
    Reason.WAITING: "is waiting until its earlier vote for another partition has expired",
    Reason.NOT_CHOSEN: "has chosen another partition",
    Reason.DISK_FAILED: "cannot write to its disk",
    Reason.RESTARTED: "has restarted, and is waiting until its earlier vote has expired",
    Reason.NOT_CONFIGURED: "is waiting until all nodes report the same configuration",
}
"""Predicates whose subject is the arbiter. Those for NO_HOLDER must name the nodes that are needed."""


@dataclass(frozen=True, slots=True)
class WitnessRecord:
    """The arbiter's record of the last partition that it voted for in an even split of the store's votes.

    holders: the nodes that had every acknowledged write at that time. Empty if the record was instead written for a
             partition with a majority.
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
    can_write:  True if the arbiter's disk works. None if the arbiter has just started.
    has_record: True if `record` is on the arbiter's disk and belongs to the reported history. None if unknown.
    origin:     identifies the store history in the arbiter's record of this cluster; NO_RING if there is no record. It
                may differ from the history that this node has reported.
    """

    reason: Reason
    record: WitnessRecord = field(default_factory=WitnessRecord)
    wait: float = 0.0
    can_write: bool | None = None
    has_record: bool | None = None
    origin: RingId = NO_RING


@dataclass(frozen=True, slots=True)
class RecoveryClaim:
    """An operator's decision to recover the cluster from the data on `node`.

    The arbiter must record the decision before the recovery starts. It then refuses its vote to nodes that lack this
    data.

    era:  the number of the store era that the recovery starts.
    ring: the current ring of `node`. The decision is valid only in this ring.
    """

    era: int
    ring: RingId
    node: NodeId

    @property
    def record(self) -> WitnessRecord:
        """The arbiter's record of this recovery."""
        return WitnessRecord(self.era, self.ring, (self.node,))
