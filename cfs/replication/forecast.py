"""Predicts whether the store would still accept writes after some members have left the ring.

The prediction runs the real leader election code instead of duplicating its rules. The remaining members' reports are
derived from the current state. Only the members that are ready now are assumed to become ready in the smaller ring.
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
    """The state of a writable store, used to predict the effect of failures. Equal states give equal predictions.

    stores:       the state of each member's store.
    ready:        the members that have all writes and a working disk.
    failed_disks: the members that cannot write to their disks.
    sets:         the active voter set, and the pending change to it, if any.
    configured:   True if a quorum device with an arbiter host is configured.
    has_level:    True if the store's level is high enough for the arbiter's vote to count (cfs/limits.py).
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
        """Return a key for grouping members whose stores are in the same state.

        votes: the member's quorum votes. The key includes them only if they differ from the member's votes in the
               active or pending voter set.
        """
        active, pending = self.sets
        store = next(each for each in self.stores.nodes if each.node == node)
        own = active.votes.get(node), (pending[1] if pending else active).votes.get(node)
        other_votes = None if own == (votes, votes) else (votes, own)
        return other_votes, node in self.ready, node in self.failed_disks, store.good, store.era, store.ring

    def stores_in(self, members: tuple[NodeId, ...]) -> Stores:
        """Return the state of each member's store, as the arbiter would receive it if these members formed a ring."""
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
        """Simulate the leader election in a new ring of these members, and return the resulting Primary."""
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
