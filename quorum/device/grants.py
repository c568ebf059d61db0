"""Tracks which nodes may still count the arbiter's vote (rule W6).

A vote is given to a ring. All members of that ring may count it, even those without a connection to the arbiter.

A quorum that needs this vote lasts only while all members answer each other, plus at most 0.8 of the exclusion time
T_excl (quorum/lease.py). No member installs a ring that omits another member before T_excl has passed
(transport/totem/exclusion.py). So once a member reports a later ring, all members absent from that ring have stopped
counting the vote.

Without such a report, the vote expires. A node stops counting it 1.5 heartbeats after sending the last message that the
arbiter answered. `Member.hold` also includes the time that the other members need to learn of this.
"""

from __future__ import annotations

from collections.abc import Collection
from math import inf

from transport.ids import NO_RING, NodeId, RingId


class GrantedVote:
    """The arbiter's last vote, and the nodes that may still count it.

    ring, members: the ring that got the vote, and its members.
    unknown_until: the time until which an unknown ring may still count a vote from before the arbiter's restart.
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
        """Record that the vote was sent to `node`, where it expires at `until` unless it is renewed."""
        if node not in self._held:
            self._held.add(node)
            self._counting |= {node}  # it may have released an earlier vote for this ring
            self.extend(node, until)

    def extend(self, node: NodeId, until: float) -> None:
        """Extend the vote at `node` to the time `until`, because the arbiter is answering one of its messages."""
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
        """Record that `node` no longer counts the vote, even if another member shares it."""
        self.revoke(node, until)
        self._counting -= {node}

    def on_ring(self, seq: int, members: Collection[NodeId], installed: Collection[NodeId]) -> None:
        """Handle a reported ring, which may prove that some nodes have stopped counting the vote.

        installed: the members that have certainly installed the ring.
        """
        if seq > self.ring.seq and not self.members.isdisjoint(installed):
            self._counting &= frozenset(members) - frozenset(installed)

    def blocked_until(self, ring: RingId, members: Collection[NodeId], now: float) -> float | None:
        """Return the time until which another ring may still count the vote, or None if `ring` can have it now.

        If the vote went to a later ring, the report of `ring` is outdated, so even its own members can block it.
        """
        if not self._counting or (self._counting <= frozenset(members) and ring.seq >= self.ring.seq):
            return None
        until = max(self._ends.values(), default=-inf)
        return until if until > now else None
