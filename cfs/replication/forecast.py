"""Predicts whether the store would accept writes in a smaller ring, by running the code that opens a primary.

This module does not duplicate the rules. It builds the remaining members' reports from the state of the open primary.
It assumes that members that are ready now become ready again, and that all other members do not.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field

from cfs.log.log import NO_MARK, LogRank, ReplicatedLog, VoterSets
from cfs.log.records import LogPosition
from cfs.replication.messages import Health, Ready, Report
from cfs.replication.primary import Primary
from cfs.replication.witness import DeviceVote, QuorumDevice, reported_stores
from transport.ids import NodeId, RingId
from transport.witness import Stores


@dataclass(frozen=True, slots=True)
class StoreForecast:
    """The state of an open primary that can commit. Equal states have equal predictions.

    stores:       the stores of all members.
    ready:        the members that have all writes, and a disk that works.
    failed_disks: the members that cannot write to their disks.
    sets:         the active voter set, and a pending one.
    configured:   a quorum device with a host is configured.
    has_level:    the store has the level at which the arbiter's vote counts (cfs/limits.py).
    log:          this node's log.
    """

    stores: Stores
    era: int
    ready: frozenset[NodeId]
    failed_disks: frozenset[NodeId]
    sets: VoterSets
    configured: bool
    has_level: bool
    log: ReplicatedLog = field(compare=False)

    def kind(self, node: NodeId, votes: int) -> tuple[object, ...]:
        """Return a key for grouping equivalent members: those whose stores differ at most in their votes.

        votes: the member's quorum votes. If a voter set gives the member a different number, the votes become part of
               the key.
        """
        active, pending = self.sets
        store = next(each for each in self.stores.nodes if each.node == node)
        own = active.votes.get(node), (pending[1] if pending else active).votes.get(node)
        other_votes = None if own == (votes, votes) else (votes, own)
        return other_votes, node in self.ready, node in self.failed_disks, store.good, store.era, store.ring

    def stores_in(self, members: tuple[NodeId, ...]) -> Stores:
        """Return the store states that a ring of these members would report to the arbiter."""
        primary = self._next_primary(members, ())
        assert primary.choice is not None
        stores = reported_stores(primary, primary.choice.voter_sets)
        assert stores is not None
        return stores

    def can_write(
        self, members: tuple[NodeId, ...], quorate: Collection[NodeId], vote: DeviceVote, unbroken: Collection[NodeId]
    ) -> bool:
        """Return True if a ring of these members would commit writes.

        quorate:  the members that would be quorate.
        vote:     the arbiter's vote for that ring.
        unbroken: see QuorumDevice (cfs/replication/witness.py).
        """
        primary, device = self._next_primary(members, unbroken), QuorumDevice(0)
        device.configured, device.vote = self.configured, vote
        if primary.choice is None or device.refusal(primary, self.log):
            return False
        base = primary.choice.base
        for node in sorted(self.ready.intersection(quorate)):
            primary.on_ready(node, Ready(primary.attempt, base.index, base.chain))
        return primary.can_commit(self.sets)

    def _next_primary(self, members: tuple[NodeId, ...], unbroken: Collection[NodeId]) -> Primary:
        """Return the primary of the next ring, once all its members have reported."""
        ring, origin = self.stores.ring, self.stores.origin
        primary = Primary(RingId(ring.seq + 1, members[0], ring.incarnation), members)
        for store in self.stores.nodes:
            report = Report(
                health=Health.GOOD if store.good else Health.LOST,
                disk_ok=store.node not in self.failed_disks,
                rank=LogRank(self.era, (ring, 1), (ring, 1)),
                end=LogPosition(1, ring),
                committed=NO_MARK,
                origin=origin,
                voter_set=self.sets[0],
                pending=self.sets[1],
                device=self.configured and self.has_level,
                unbroken=store.node in unbroken,
                proof=(store.era, store.ring),
            )
            primary.on_report(store.node, report)
        return primary
