"""Describes the arbiter's state for `clusterctl qnetd status`. Times are seconds on the arbiter's clock."""

from __future__ import annotations

from dataclasses import dataclass

from quorum.device.types import Algorithm, TieBreaker, Vote
from transport.ids import NodeId, RingId
from transport.witness import Reason, WitnessRecord

EXPLANATIONS: dict[Reason, str] = {
    Reason.VOTED: "has the vote",
    Reason.NO_HOLDER: "no vote, because no node with the newest writes is present",
    Reason.NO_RECORD: "no vote for half of the data, because the arbiter has no record of this cluster",
    Reason.TOO_FEW: "no vote, because less than half of the data is present",
    Reason.WAITING: "no vote yet, because an earlier vote may still be valid, or other nodes may still report",
    Reason.NOT_CHOSEN: "no vote, because another partition has it",
    Reason.DISK_FAILED: "no vote for half of the data, because the arbiter cannot write its record",
    Reason.RESTARTED: "no vote yet, because a vote from before the arbiter's restart may still be valid",
    Reason.NOT_CONFIGURED: "no vote, because the node is not in the cluster's newest configuration",
    Reason.UNKNOWN: "no vote, for a reason that only later versions of clusterd know",
}


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """The status of a node that is connected to the arbiter.

    members:    the members of the node's ring; empty until the node has reported them.
    configured: the nodes in its configuration; empty until the node has reported them.
    vote:       the last vote sent to the node, ACK or NACK.
    reason:     the reason for the vote; None for nodes that run corosync.
    since:      when the vote last changed, or when the node connected if it has had no vote.
    heartbeat:  the heartbeat interval in seconds.
    heuristics: whether the node's health checks passed; None if it runs none.
    """

    node: NodeId
    address: str
    ring: RingId
    members: tuple[NodeId, ...]
    configured: tuple[NodeId, ...]
    config_version: int | None
    vote: Vote | None
    reason: Reason | None
    since: float
    heartbeat: float
    heuristics: bool | None


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The status of a cluster that has connected nodes or a record on the arbiter.

    witness:               True if the cluster's nodes support the witness extension.
    algorithm:             the voting algorithm; None while no node is connected.
    keep_active_partition: True if all connected nodes have enabled this option.
    voted:                 with the witness extension, the ring that last got the vote; otherwise None.
    record:                the record on disk, or None.
    disk_error:            the reason why the last write of the record failed, or "".
    waiting_for:           the reason why a vote is delayed, or None.
    waiting_until:         the time by which the arbiter will decide; None if it is waiting for an event.
    """

    name: str
    witness: bool
    algorithm: Algorithm | None
    tie_breaker: TieBreaker | None
    keep_active_partition: bool
    nodes: tuple[MemberStatus, ...]
    voted: RingId | None
    record: WitnessRecord | None
    disk_error: str
    waiting_for: Reason | None
    waiting_until: float | None


@dataclass(frozen=True, slots=True)
class ArbiterStatus:
    """The status of the arbiter and all its clusters.

    connections: the number of open connections, including those that belong to no cluster yet.
    disk_error:  the reason why the arbiter cannot write to its disk, or "".
    """

    connections: int
    clusters: tuple[ClusterStatus, ...]
    disk_error: str = ""
