"""Defines the quorum core's events, its status, and the state that it keeps on disk."""

from __future__ import annotations

from dataclasses import dataclass

from quorum.messages import Flag
from transport.ids import NodeId, RingId


@dataclass(frozen=True, slots=True)
class SavedState:
    """The quorum state that survives a restart. The defaults are those of a node that has never run.

    highest_expected: the highest number of expected votes ever seen; 0 unless expected_votes_tracking is in effect.
    newcomer:         the id of a node that was added to the nodelist but has not joined yet, or 0 if there is none.
                      Its votes are not expected until it joins.
    lost:             True if the state file was unreadable. This flag is never saved.
    """

    highest_expected: int = 0
    newcomer: NodeId = 0
    lost: bool = False


@dataclass(frozen=True, slots=True)
class SaveState:
    """A request to save `state` to disk (quorum/io/statefile.py). The core does not wait for the write."""

    state: SavedState


@dataclass(frozen=True, slots=True)
class Verdict:
    """This node's verdict on whether it may act. Other nodes in its component may reach a different verdict.

    expected:         this node's expected votes.
    highest_expected: the highest expected votes of any member.
    total:            votes present, including the quorum device's if they count for this node.
    quorum:           votes needed.
    flags:            votequorum's flags, in votequorum's order.
    reason:           one sentence for an administrator.
    by_votes:         the votes in this ring suffice, even if the lease has ended. This weaker verdict is for programs
                      written for corosync. It ends if the lease is not renewed for LOST_RING, and is False in local
                      mode.
    ring_active:      False if the previous verdict ends while the members of a new ring are still exchanging votes.
    gives_way:        the reason is that this node renounces its quorum, because its disk has failed.
    """

    quorate: bool
    ring_id: RingId
    members: tuple[NodeId, ...]
    expected: int
    highest_expected: int
    total: int
    quorum: int
    flags: tuple[str, ...]
    reason: str
    by_votes: bool = False
    ring_active: bool = True
    gives_way: bool = False


@dataclass(frozen=True, slots=True)
class QuorumStatus:
    """The current quorum state, for status output.

    verdict:         the last verdict reported. Before the first report, this is a non-quorate verdict.
    votes:           the votes of each member, by node id.
    waiting_for_all: True if this node is currently waiting for all nodes, whether or not wait_for_all is set.
    newcomer:        the id of a node in the nodelist that does not count until it joins, or 0 if there is none.
    device:          the name of the quorum device, or "" if there is none.
    device_casts:    True if the device votes for this node.
    device_counts:   True if the device's votes count for this node. They do if the device votes for this node, or for
                     a member that shares the vote with the ring.
    device_flags:    the flags that each member has reported about its quorum device.
    """

    verdict: Verdict
    votes: dict[NodeId, int]
    waiting_for_all: bool
    newcomer: NodeId
    device: str
    device_votes: int
    device_alive: bool
    device_casts: bool
    device_counts: bool
    device_flags: dict[NodeId, Flag]
