"""Drains nodes before they are removed from the cluster.

A removal needs a vote from every member. The departing node refuses new writes. It votes once its pending writes are
committed and the other nodes hold its data. The remaining members vote after it, so the departing node does not need to
receive the last vote. After DRAIN_TIMEOUT seconds, every member votes anyway, so a hung disk cannot block the removal.

Without draining, the departing node would never receive the outcome of its pending writes, because its keys become
invalid. Also, in a two-node cluster, the remaining node could not change the store's set of voters on its own
(cfs/replication/voters.py).
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from cfs.replica import Replica
from transport.ids import NodeId

DRAIN_TIMEOUT = 2.0
"""Seconds after which a node votes even if it has not been drained."""


class Drain:
    """Tracks the draining of nodes while their removal from the cluster is pending.

    removal: the proposed configuration text that removes the nodes; empty if no removal is pending.
    """

    def __init__(self, me: NodeId, replica: Replica, votes: Callable[[], dict[NodeId, int]]) -> None:
        """Start with no removal pending.

        votes: returns each node's votes in the active configuration, by node id.
        """
        self._me = me
        self._replica = replica
        self._votes = votes
        self._until = 0.0
        self._leaving: frozenset[NodeId] = frozenset()
        self._timed_out = self._gone = False
        self.removal = b""

    def start(self, removal: bytes, listed: Collection[NodeId], now: float) -> None:
        """Start draining the nodes that a proposed configuration removes.

        removal: the text of the proposed configuration.
        listed:  the nodes that remain in that configuration.
        """
        if removal == self.removal:
            return
        votes = self._votes()
        self.removal, self._until, self._timed_out = removal, now + DRAIN_TIMEOUT, False
        self._leaving = frozenset(votes.keys() - set(listed))
        self._replica.set_nodes({node: votes[node] for node in listed if node in votes}, now)
        self._replica.hold_writes(self._is_leaving)

    @property
    def _is_leaving(self) -> bool:
        """True if this node is being removed."""
        return self._me in self._leaving

    def may_vote(self, silent: Collection[NodeId], now: float) -> bool:
        """Return True if this node may vote for the removal.

        silent: the members that have not voted yet.
        """
        if self._timed_out or now >= self._until:
            self._timed_out = True
            return True
        if not self._is_leaving:
            return self._leaving.isdisjoint(silent)
        force, pending = self._replica.log.voter_sets(self._replica.committed)
        return pending is None and self._me not in force.votes and not self._replica.has_pending

    def update(self, under_way: bytes, now: float) -> None:
        """Stop draining if the removal is no longer pending. If this node has been removed, do nothing.

        under_way: the text of the pending configuration change; empty if there is none.
        """
        if self.removal and self.removal != under_way and not self._gone:
            self.removal = b""
            self._replica.set_nodes(self._votes(), now)
            self._replica.hold_writes(False)

    def on_removed(self) -> None:
        """Handle the removal of this node from the cluster."""
        self._gone = True

    def next_timeout(self) -> float | None:
        return self._until if self.removal and not (self._timed_out or self._gone) else None
