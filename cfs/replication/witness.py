"""Connects the store with a quorum device.

A quorum device connects this node to an arbiter outside the cluster. If one is configured, members with exactly half of
the store's votes may continue only with the arbiter's vote (docs/internals/store-protocol.md, "Half of the data").
A *witness* is an arbiter that records which nodes hold the newest writes.
"""

from __future__ import annotations

from enum import Enum

from cfs.log.log import Proof, ReplicatedLog
from cfs.log.records import EpochKind, VoterSet
from cfs.replication.leader_choice import name_nodes, total_votes, votes_of
from cfs.replication.primary import Primary
from transport.ids import NO_RING, NodeId, RingId
from transport.witness import EXPLANATIONS, Reason, Stores, StoreStanding, WitnessAnswer

_FIRST_PROBE = 1 << 63  # linearizable reads use the barrier numbers below
_TOO_OLD = (
    "a partition with half of the data needs the arbiter's vote, which counts only after all configured nodes have "
    "been online at the same time with this version of clusterd"
)
_NO_MEMORY = "the arbiter is a corosync-qnetd and keeps no record: after a power cut both nodes must return"

_UNANNOUNCED = (
    "half of the data is not enough: the arbiter is a corosync-qnetd, which can vote for both halves unless "
    "quorum.device.net.algorithm is ffsplit"
)


class DeviceVote(Enum):
    """The arbiter's vote for the current ring."""

    NONE = 0
    WITNESS = 1
    """The arbiter has recorded which nodes hold the newest writes, and has judged this ring by its record."""
    FOREIGN = 2
    """The arbiter keeps no record (corosync-qnetd)."""
    UNANNOUNCED = 3
    """The same, and the arbiter does not inform the nodes that lose its votes, because its algorithm is not ffsplit."""


def reported_stores(primary: Primary, sets: tuple[VoterSet, ...]) -> Stores | None:
    """Return the state of each member's store, to be sent to the arbiter (see `member_stores`).

    Failed disks are reported only during a tie: the members have exactly half of the votes and have not yet opened the
    store for writes. The arbiter must not choose a half that cannot write, because that would lock out the other half.
    At any other time, reporting failed disks has no benefit and could cost the members their quorum.
    """
    is_tie = primary.choice is not None and primary.choice.half and not primary.opened
    return member_stores(primary, sets, by_disks=is_tie)


def member_stores(primary: Primary, sets: tuple[VoterSet, ...], by_disks: bool = True) -> Stores | None:
    """Return the state of each member's store; None until all members have reported in this configuration.

    sets:     the voter sets that must each have enough votes. If there are several, the result is based on the one in
              which the healthy stores have the smallest share of the votes.
    by_disks: if True, a store does not count as healthy while its disk has failed or hangs.
    """
    choice = primary.choice
    if choice is None:
        return None
    good = choice.good | primary.ready if primary.opened else choice.good
    if by_disks:
        good -= primary.failed_disks
    listed = VoterSet(0, max((report.nodes for report in primary.reports.values()), key=len))
    voter_set = min(
        (one for one in sets if total_votes(one)),
        key=lambda one: votes_of(good, one) / total_votes(one),
        default=listed,  # no store has a voter set yet
    )
    return Stores(
        ring=primary.ring,
        origin=_origin(primary),
        version=voter_set.version,
        total=total_votes(voter_set),
        nodes=tuple(
            StoreStanding(node, voter_set.votes.get(node, 0), node in good, *_proof(primary, node))
            for node in sorted(primary.members)
        ),
    )


def _origin(primary: Primary) -> RingId:
    choice = primary.choice
    assert choice is not None
    if choice.first_start:
        return primary.ring
    nodes = choice.good or primary.reports  # the recovery of a damaged store belongs in the record of its history
    return max((primary.reports[node].origin for node in nodes if node in primary.reports), default=NO_RING)


def _proof(primary: Primary, node: NodeId) -> Proof:
    """Return the era and ring id of the newest epoch on a member's disk that lists the member as having the data."""
    choice = primary.choice
    if (
        choice is not None
        and primary.opened
        and not primary.narrow
        and node in primary.holders
        and primary.claims.get(node, 0) >= primary.first_index
    ):
        return choice.era, primary.ring
    return primary.reports[node].proof


def lacks_holders(primary: Primary, active: VoterSet) -> bool:
    """Return True if the ready members that are not listed in the current epoch's record have at least half the votes.

    These members became voters after the epoch was opened. They therefore cannot prove to the arbiter that they have
    the epoch's writes. The epoch of the next ring will list them.
    """
    votes = votes_of(primary.ready.difference(primary.holders), active)
    return primary.opened and primary.kind == "majority" and votes > 0 and 2 * votes >= total_votes(active)


class _Phase(Enum):
    """The progress of the BARRIER message that checks whether all members are still in the ring."""

    IDLE = 0
    SENT = 1
    DELIVERED = 2


class QuorumDevice:
    """Tracks this node's quorum device, and decides whether members with half of the store's votes may continue.

    configured: True if a quorum device with an arbiter host is configured.
    vote:       the arbiter's vote for the current ring.
    answer:     the arbiter's explanation of its vote; None if it has not sent one yet.
    unbroken:   True if the arbiter cannot have voted for another ring since this node was last in a data majority. This
                requires that all members of that majority's ring had its epoch on disk. It also requires that the
                arbiter has not refused or disconnected this node since then. The flag is needed only for arbiters that
                do not record which nodes have the newest writes.
    """

    def __init__(self, me: NodeId) -> None:
        self.me = me
        self.configured = False
        self.vote = DeviceVote.NONE
        self.answer: WitnessAnswer | None = None
        self.unbroken = False
        self._probe = _FIRST_PROBE
        self._phase = _Phase.IDLE

    def on_new_ring(self) -> None:
        self.vote, self.answer, self._phase = DeviceVote.NONE, None, _Phase.IDLE

    def on_trouble(self) -> None:
        """Handle a refusal by the arbiter, or the loss of the connection to it."""
        self.unbroken, self._phase = False, _Phase.IDLE

    # --- half of the data ----------------------------------------------------------------------------------------

    def refusal(self, primary: Primary, log: ReplicatedLog) -> str:
        """Return the reason why the members may not open the store for writes, in one sentence; empty if they may.

        Only the rules for a quorum device are checked.

        log: this node's log.
        """
        choice = primary.choice
        if choice is None or choice.leader is None or primary.opened or primary.local_mode:
            return ""
        if not choice.witnessed:
            narrow = choice.half or choice.kind is EpochKind.NARROW
            return _TOO_OLD if self.configured and narrow else ""
        if not choice.half or self.vote is DeviceVote.WITNESS:
            return ""
        if self.vote is DeviceVote.FOREIGN:
            return "" if self._was_present(primary) or _all_holders_present(primary, log) else _NO_MEMORY
        if self.vote is DeviceVote.UNANNOUNCED:
            return _UNANNOUNCED
        return self.explain(primary) or "half of the data is present: waiting for the arbiter's vote"

    def _was_present(self, primary: Primary) -> bool:
        """Return True if any member with an intact store has reported the `unbroken` flag.

        The flag means that the arbiter cannot have voted for another ring.
        """
        assert primary.choice is not None
        unbroken = {node for node in primary.choice.good if primary.reports[node].unbroken}
        return bool(unbroken) and (self.unbroken or self.me not in unbroken)

    def explain(self, primary: Primary) -> str:
        """Return the reason for the arbiter's refusal, in one sentence; empty if it has not refused."""
        answer = self.answer
        if answer is None or self.vote is not DeviceVote.NONE:
            return ""
        if answer.reason is Reason.NO_HOLDER:
            return _missing_writes(answer.record.holders, primary)
        if answer.reason is Reason.TOO_FEW and primary.choice is not None and primary.choice.half:
            failed = primary.failed_disks & primary.choice.good
            if failed:
                return f"the arbiter does not vote for this half, because {name_nodes(failed)} cannot write to its disk"
        if answer.reason is Reason.NO_RECORD and (lost := _lost_for_good(primary)):
            text = f"the arbiter does not know this cluster, and the store of {name_nodes(lost)} is damaged or missing"
            return f"{text}. If its writes are lost: clusterctl recover"
        explanation = EXPLANATIONS.get(answer.reason)
        return f"the arbiter {explanation}" if explanation else ""

    @property
    def withholds_vote(self) -> bool:
        """True if the arbiter may have voted for other nodes."""
        return self.configured and self.vote in (DeviceVote.NONE, DeviceVote.UNANNOUNCED)

    @property
    def newer_holders(self) -> tuple[NodeId, ...]:
        """The nodes whose writes this ring lacks, according to the arbiter's record."""
        answer = self.answer
        return answer.record.holders if answer is not None and answer.reason is Reason.NO_HOLDER else ()

    # --- arbiters without a record -------------------------------------------------------------------------------

    def next_probe(self, primary: Primary) -> int | None:
        """Return the number of a BARRIER message to send now, or None.

        The message is sent after the arbiter has voted for this ring. Its delivery proves that no member had left the
        ring by then.
        """
        if self.unbroken or self._phase is not _Phase.IDLE or self.vote is not DeviceVote.FOREIGN:
            return None
        if not primary.opened or primary.kind != "majority":
            return None
        self._phase = _Phase.SENT
        self._probe += 1
        return self._probe

    def on_barrier(self, number: int) -> None:
        """Handle the delivery of one of this node's barriers."""
        if number == self._probe and self._phase is _Phase.SENT:
            self._phase = _Phase.DELIVERED

    def update(self, primary: Primary) -> None:
        """Set the `unbroken` flag once the BARRIER is delivered and all members have the current epoch on disk."""
        if self._phase is _Phase.DELIVERED and all(
            primary.claims.get(node, 0) >= primary.first_index for node in primary.members
        ):
            self.unbroken = True


def _all_holders_present(primary: Primary, log: ReplicatedLog) -> bool:
    """Return True if the newest epoch is of kind WITNESSED, and all nodes that opened it are present and healthy."""
    choice = primary.choice
    assert choice is not None
    if not log.epochs:
        return False
    last = log.epochs[-1]
    newest = max((primary.reports[node].rank.era, primary.reports[node].end.epoch) for node in choice.good)
    return (
        last.kind is EpochKind.WITNESSED and choice.good.issuperset(last.holders) and (last.era, last.ring_id) == newest
    )


def _lost_for_good(primary: Primary) -> frozenset[NodeId]:
    """Return the members whose stores are permanently lost.

    The result is empty if any voter is absent, because that voter may still have the data.
    """
    choice = primary.choice
    if choice is None or not set(choice.voter_set.votes) <= set(primary.members):
        return frozenset()
    return choice.lost


def _missing_writes(holders: tuple[NodeId, ...], primary: Primary) -> str:
    """Return a message that names the nodes with the newest writes, and explains how to continue without them."""
    absent = set(holders) - set(primary.members)
    good = primary.choice.good if primary.choice is not None else frozenset()
    lost = set(holders) - absent - good
    if absent:
        text = (
            f"the newest writes are on {name_nodes(absent)}, "
            f"which {'is' if len(absent) == 1 else 'are'} not in this partition"
        )
        return f"{text}. Start that node; if it is permanently lost, run: clusterctl recover"
    if lost:
        text = f"the newest writes were on {name_nodes(lost)}, whose store is damaged or missing"
        return f"{text}. To continue with what is readable: clusterctl recover"
    return (
        "the newest writes are on nodes that are not in this partition. Start them; if they are permanently lost, "
        "run: clusterctl recover"
    )
