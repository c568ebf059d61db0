"""Limits how long a node stays quorate without new answers from other members (docs/reference/guarantees.md, Q4).

t_excl is the minimum time that a member waits before it excludes a silent node from the ring. A *beat* is a peer's
answer, in the current ring, to a message that this node sent at `sent_at`. That peer will not install a ring without
this node before sent_at + t_excl.

The lease therefore ends at t0 + 0.8 * t_excl. t0 is the latest time such that enough members have answered a message
sent at or after t0. If quorum depends on the tie breaker or master_wins, all members must answer. If this node's own
votes suffice, the lease never ends.

All members must also answer if quorum depends on the quorum device's votes. So by the time any member forms a ring
without this node, this node has stopped counting the device's votes. The arbiter relies on that. Such a lease also ends
when the arbiter's vote expires.

Times are CLOCK_BOOTTIME seconds. Beats from an older ring never count: call `clear` for each new ring.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from transport.ids import NodeId

SHARE = 0.8
"""The fraction of t_excl for which a lease lasts. The rest allows for clock rates that differ by 1% and for the delay
until subscribers are notified."""


@dataclass(slots=True)
class VerdictLease:
    """Tracks the quorum lease, which limits how long this node stays quorate without answers from other members.

    t_excl: the minimum time before a silent node is excluded from the ring, in seconds (see QuorumOptions).
    own, others, needed, device_until: the values last passed to `set_requirement`.
    """

    t_excl: float
    own: int = 0
    others: dict[NodeId, int] = field(default_factory=dict)
    needed: int = 0
    device_until: float | None = None
    _everyone: bool = False
    _beats: dict[NodeId, float] = field(default_factory=dict)

    @property
    def length(self) -> float:
        """The lease duration in seconds, counted from the time this node sent the message that a peer answered."""
        return SHARE * self.t_excl

    @property
    def is_unlimited(self) -> bool:
        """True if this node's own votes suffice, so the lease never ends."""
        return not self.others if self._everyone else self.own >= self.needed

    @property
    def can_last_by_votes(self) -> bool:
        """True if the members' votes suffice without the quorum device or a special rule."""
        return not self._everyone and self.own + sum(self.others.values()) >= self.needed

    def copy(self) -> VerdictLease:
        return replace(self, _beats=dict(self._beats))

    def clear(self) -> None:
        """Discard the recorded answers of all peers, because a new ring has formed."""
        self._beats.clear()

    def set_requirement(
        self, own: int, others: dict[NodeId, int], needed: int, everyone: bool, device_until: float | None = None
    ) -> None:
        """Set how many votes must stay reachable for the lease to continue.

        own, others:  the votes of this node and of the other members, excluding the quorum device's votes.
        needed:       the votes needed for quorum.
        everyone:     True if all members must answer, regardless of votes.
        device_until: the time at which the device's vote expires; None if the device does not vote for this ring.
        """
        self.own, self.others, self.needed, self._everyone = own, others, needed, everyone
        self.device_until = device_until

    def drop_device_vote(self) -> None:
        """Treat the quorum device's vote as expired, so that the lease can no longer rely on it."""
        if self.device_until is not None:
            self.device_until = -math.inf

    def beat(self, peer: NodeId, sent_at: float) -> None:
        """Record that `peer` has answered a message that this node sent in the current ring at time `sent_at`."""
        if sent_at > self._beats.get(peer, -math.inf):
            self._beats[peer] = sent_at

    def ends_at(self, now: float) -> float:
        """Return the time at which the lease ends.

        Return infinity if no other node is needed, and minus infinity if too few members have answered.
        """
        end = -math.inf if self._everyone else self._end_by_votes(now)
        if self._everyone or self.device_until is not None:
            until = math.inf if self.device_until is None else self.device_until
            end = max(end, min(self._end_by_all(now), until))
        return end

    def _end_by_votes(self, now: float) -> float:
        votes = self.own
        if votes >= self.needed:
            return math.inf
        answered = sorted(((self._beats[peer], peer) for peer in self.others if peer in self._beats), reverse=True)
        for sent_at, peer in answered:
            votes += self.others[peer]
            if votes >= self.needed:
                return min(sent_at, now) + self.length
        return -math.inf

    def _end_by_all(self, now: float) -> float:
        if not self.others:
            return math.inf
        return min(min(self._beats.get(peer, -math.inf) for peer in self.others), now) + self.length

    def answered_at(self, peers: Iterable[NodeId]) -> float:
        """Return the latest time such that all `peers` have answered a message that was sent then or later."""
        return min((self._beats.get(peer, -math.inf) for peer in peers), default=math.inf)

    def all_answer(self, peers: Iterable[NodeId], now: float) -> bool:
        """Return True if all `peers` answered so recently that none can have formed a ring without this node."""
        return all(now < self._beats.get(peer, -math.inf) + self.length for peer in peers)

    def silent_members(self, now: float) -> tuple[list[NodeId], float | None]:
        """Return the members that have not answered within the lease duration, and how long they have been silent.

        The silence is measured in seconds since the most recent answer from any of these members. It is None if none of
        them has answered in this ring.
        """
        nodes = [n for n in sorted(self.others) if self._beats.get(n, -math.inf) + self.length <= now]
        last = max((self._beats[n] for n in nodes if n in self._beats), default=None)
        return nodes, None if last is None else now - last
