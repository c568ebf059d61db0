"""Limits how long a "quorate" verdict stays valid without new answers from other members.

See docs/reference/guarantees.md, Q4.

A beat means that a peer has answered, in the current ring, a message that this node sent at `sent_at`. Such a peer
installs no ring without this node before sent_at + t_excl. The lease therefore ends at t0 + 0.8 * t_excl, where t0 is
the latest time such that enough members have answered a message sent at t0 or later. A verdict based on a special rule
(tie breaker, master_wins) needs answers from all members. If this node's own votes suffice, the lease never ends.

If the members' votes suffice only with those of the quorum device, all members must answer as well. A member that forms
a ring without this node therefore proves to the arbiter that this node no longer counts the device's votes. Such a
verdict also ends when the arbiter's vote expires.

Times are CLOCK_BOOTTIME seconds. Beats from an older ring never count: call `clear` for each new ring.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field

from transport.ids import NodeId

SHARE = 0.8
"""The fraction of t_excl for which a lease lasts. The rest allows for clock rates that differ by 1% and for the delay
until subscribers are notified."""


@dataclass(slots=True)
class VerdictLease:
    """Tracks the lease on this node's quorum verdict.

    t_excl: as in QuorumOptions, in seconds.
    own, others, needed, device_until: as last passed to `set_requirement`.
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
        """The duration of a lease in seconds, starting at t0."""
        return SHARE * self.t_excl

    @property
    def is_unlimited(self) -> bool:
        """True if this node's own votes suffice, so the lease never ends."""
        return not self.others if self._everyone else self.own >= self.needed

    def clear(self) -> None:
        """Discard all beats, because a new ring has formed."""
        self._beats.clear()

    def set_requirement(
        self, own: int, others: dict[NodeId, int], needed: int, everyone: bool, device_until: float | None = None
    ) -> None:
        """Set the votes that must stay reachable.

        own, others:  the votes of this node and of the other members, without the device's.
        needed:       the votes needed for quorum.
        everyone:     True if all members must answer, regardless of votes.
        device_until: when the device's vote expires; None if the device does not vote for this ring.
        """
        self.own, self.others, self.needed, self._everyone = own, others, needed, everyone
        self.device_until = device_until

    def drop_device_vote(self) -> None:
        """End the part of the lease that relies on the device's vote."""
        if self.device_until is not None:
            self.device_until = -math.inf

    def beat(self, peer: NodeId, sent_at: float) -> None:
        """Record that `peer` answered, in this ring, a message sent at `sent_at`."""
        if sent_at > self._beats.get(peer, -math.inf):
            self._beats[peer] = sent_at

    def ends_at(self, now: float) -> float:
        """Return when the lease ends: infinity if no other node is needed, minus infinity if too few have answered."""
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

    def all_answer(self, peers: Iterable[NodeId], now: float) -> bool:
        """Return True if all these peers have answered so recently that none can have formed a ring without us."""
        return all(now < self._beats.get(peer, -math.inf) + self.length for peer in peers)

    def silent_members(self, now: float) -> tuple[list[NodeId], float | None]:
        """Return the members whose last beat is too old or missing, and the age of the newest of these beats.

        The age is in seconds, or None if none of these members has answered in this ring.
        """
        nodes = [n for n in sorted(self.others) if self._beats.get(n, -math.inf) + self.length <= now]
        last = max((self._beats[n] for n in nodes if n in self._beats), default=None)
        return nodes, None if last is None else now - last
