"""Tracks which nodes may still count the arbiter's vote (rule W6).

The vote is given to a ring. All members of that ring may count it, even those without a connection to the arbiter.

If a member reports a later ring, the nodes missing from that ring have stopped counting the vote. The reason is that a
member waits for the exclusion time before it installs a ring without another member (transport/totem/exclusion.py). A
quorum that depends on the vote ends sooner: within 80% of that time after any member stops answering (quorum/lease.py).

Without such a report, the arbiter waits for the vote to expire. A node counts the vote for 1.5 heartbeat intervals
after sending the last message that the arbiter answered. `Member.hold` adds the time that the other members need to
learn of the expiry.
"""

from __future__ import annotations

from collections.abc import Collection
from math import inf

from transport.ids import NO_RING, NodeId, RingId


class GrantedVote:
    """The arbiter's last vote, and the nodes that may still count it.

    ring, members: the ring that got the vote, and its members.
    unknown_until: the time by which all votes from before the arbiter's restart have expired.
    """

    __slots__ = ("_counting", "_ends", "_held", "members", "ring", "unknown_until")

    def __init__(self, unknown_until: float = -inf) -> None:
        self.ring: RingId = NO_RING
        self.unknown_until = unknown_until
        self.members: frozenset[NodeId] = frozenset()
        self._counting: frozenset[NodeId] = frozenset()
        self._held: set[NodeId] = set()  # the nodes that have received the vote and not lost it
        self._ends: dict[NodeId, float] = {}  # when their vote ends without further messages

    def give(self, ring: RingId, members: Collection[NodeId]) -> None:
        """Give the vote to a ring. `blocked_until` must have returned None for that ring."""
        if ring != self.ring:
            self.ring = ring
            self.members = self._counting = frozenset(members)
            self._held, self._ends = set(), {}

    def deliver(self, node: NodeId, until: float) -> None:
        """Record that the vote was sent to `node`. Unless it is renewed, the vote expires at the time `until`."""
        if node not in self._held:
            self._held.add(node)
            self._counting |= {node}  # it may have released an earlier vote for this ring
            self.extend(node, until)

    def extend(self, node: NodeId, until: float) -> None:
        """Renew the vote held by `node` up to the time `until`. Call this when answering a message from the node."""
        if node in self._held and node in self._counting:
            self._ends[node] = max(until, self._ends.get(node, -inf))

    def revoke(self, node: NodeId, until: float) -> bool:
        """Record that `node` has confirmed the loss of the vote. Return False if it did not have the vote.

        until: the time by which the other members will have learned of the loss.
        """
        if node not in self._held:
            return False
        self._held.discard(node)
        self._ends[node] = until
        return True

    def release(self, node: NodeId, until: float) -> None:
        """Record that `node` has stopped counting the vote, including any vote received through another member."""
        self.revoke(node, until)
        self._counting -= {node}

    def on_ring(self, seq: int, members: Collection[NodeId], installed: Collection[NodeId]) -> None:
        """Update which nodes may still count the vote, based on a ring that a node has reported.

        A ring that is newer than the one with the vote may prove that some nodes have stopped counting it.

        installed: the members that are known to have installed the reported ring.
        """
        if seq > self.ring.seq and not self.members.isdisjoint(installed):
            self._counting &= frozenset(members) - frozenset(installed)

    def blocked_until(self, ring: RingId, members: Collection[NodeId], now: float) -> float | None:
        """Return the time at which the previous vote expires, or None if `ring` can be given the vote now.

        Normally, a ring need not wait if it contains all nodes that still count the previous vote. This exception does
        not apply if `ring` is older than the ring that got that vote.
        """
        if not self._counting or (self._counting <= frozenset(members) and ring.seq >= self.ring.seq):
            return None
        until = max(self._ends.values(), default=-inf)
        return until if until > now else None
