"""Runs the gather phase, in which nodes exchange join messages until they agree on the members of a new ring.

Every node sends the latest known state of all nodes (views.py). From these states, it computes its *clique*: a set of
nodes that all reach each other (cliques.py). It offers that clique as the new ring, together with the members'
incarnations. Consensus is reached when all members make the same offer. The member with the lowest id then issues the
commit token.

A changed offer is sent immediately. In a larger cluster, jitter keeps the nodes from all sending at the same time.
Offers are repeated at an interval that grows from the `join` timeout to four times that value. A large cluster sends
fewer join messages (pace.py).

Gathering terminates however the network is split. The clique depends only on the reachability that the nodes report, so
all nodes compute the same clique once the reports stop changing. No node waits for an unreachable node, because no
report lists it. A node that does not agree within the `consensus` timeout is *suspended*: this node reports it as
unreachable, for a period that doubles each time. All nodes then compute the same clique again.
"""

from __future__ import annotations

from math import inf

from transport.ids import NodeId
from transport.totem.context import RingContext
from transport.totem.joins import CommitToken
from transport.totem.pace import FEW, JoinPace, join_gap
from transport.totem.views import Offer, Views

JITTER_PER_NODE = 0.0002  # seconds of jitter before a changed join is sent, per configured node
FRESH = 0.200  # seconds; messages received this shortly before a gather count as part of it
BURST = 2  # joins of a gather that are never delayed: enough for a single change of the membership
REPEAT_GAP = 0.25  # join gaps that are added to the interval between repetitions
SEARCH_GAP = 0.2  # join gaps between two searches of the full reachability graph
SUSPENSION_MAX = 60.0


class SuspendedNodes:
    """Tracks the nodes that this node reports as unreachable because they did not agree on a ring in time."""

    __slots__ = ("_count", "_until")

    def __init__(self) -> None:
        self._until: dict[NodeId, float] = {}
        self._count: dict[NodeId, int] = {}

    def suspend(self, node: NodeId, base: float, now: float, longest: float = SUSPENSION_MAX) -> bool:
        """Suspend a node for `base` seconds. Each further suspension lasts twice as long, up to `longest`.

        Return True if the suspension should be logged. Only a node's 1st, 2nd, 4th, 8th, ... suspensions are logged.
        """
        count = self._count[node] = self._count.get(node, 0) + 1
        self._until[node] = now + min(base * 2 ** min(count - 1, 16), longest)
        return count & (count - 1) == 0

    def clear_nodes(self, nodes: tuple[NodeId, ...]) -> None:
        """End the suspension of these nodes and delete their history."""
        for node in nodes:
            self._count.pop(node, None)
            self._until.pop(node, None)

    def resume_all(self) -> None:
        """End all suspensions but keep their history, so that a node that fails again is suspended for longer."""
        self._until.clear()

    def expire(self, now: float) -> bool:
        """End the suspensions that have expired. Return True if there were any."""
        over = [node for node, until in self._until.items() if now >= until]
        for node in over:
            del self._until[node]
        return bool(over)

    def nodes(self) -> frozenset[NodeId]:
        return frozenset(self._until)

    def next_timeout(self) -> float | None:
        return min(self._until.values()) if self._until else None


class Gather:
    """The gather phase, in which nodes agree on a new ring. `clique` holds the members that this node proposes."""

    __slots__ = (
        "_all_at",
        "_ctx",
        "_incarnations",
        "_interval",
        "_pace",
        "_views",
        "changed_at",
        "clique",
        "join_at",
        "pending_token",
        "pending_until",
        "reason",
        "retry_at",
        "search_at",
        "started",
        "used_stamps",
    )

    def __init__(
        self, ctx: RingContext, views: Views, base: dict[NodeId, tuple[int, int]], reason: str, now: float
    ) -> None:
        self._ctx = ctx
        self._views = views
        self._pace = JoinPace(ctx, BURST)
        self.used_stamps = base  # node -> (incarnation, stamp) of joins already used by earlier attempts
        self.reason = reason
        self.started = now
        self.clique: tuple[NodeId, ...] = ()
        self._incarnations: tuple[int, ...] = ()
        self.changed_at = now
        self.join_at = now
        self.pending_token: CommitToken | None = None  # acceptable, but waiting for leases to expire or for the disk
        self.pending_until = now
        self.retry_at: float | None = None  # when to check again whether the ring can be formed
        self.search_at = now  # the clique is not computed again before this time, unless a join is due
        self._interval = ctx.config.join
        self._all_at = now  # from this time on, the next join goes to all nodes

    def update_clique(self, now: float) -> bool:
        """Recompute the members that this node proposes for the new ring. Return True if they have changed."""
        searches = self._views.searches
        clique = self._views.clique(self._ctx.nodes, (), self.started - FRESH)
        if self._views.searches != searches:
            self.search_at = now + SEARCH_GAP * join_gap(self._ctx)
        self._incarnations = tuple(map(self._views.incarnation, clique))
        if clique == self.clique:
            return False
        self.clique = clique
        self.changed_at = now
        self.pending_token = None
        self.schedule_join(now)
        return True

    def schedule_join(self, now: float) -> None:
        """Schedule a join message to all nodes as soon as possible, because this node has a change to report."""
        spread = JITTER_PER_NODE * len(self._ctx.nodes) if len(self._ctx.nodes) > 8 else 0.0
        self._interval = self._ctx.config.join
        self._all_at = min(self._all_at, self._pace.earliest(now + spread * self._ctx.random_fraction()))
        self.join_at = min(self.join_at, self._all_at)

    def take_join_targets(self, others: tuple[NodeId, ...], now: float) -> tuple[NodeId, ...]:
        """Return the recipients of the join message that is due, and schedule the next one.

        In a large cluster, most repeated messages go only to the proposed member with the lowest id. If just a few
        members have not agreed yet, they are included too. Other nodes do not need the repeats, and processing them
        would delay the commit token.
        """
        ctx, gap = self._ctx, join_gap(self._ctx)
        to_all = now >= self._all_at or not gap
        if to_all:
            self._pace.on_sent(now)
            self._all_at = now + self._consensus_timeout() / 2 if gap else inf
        repeat_at = now + (self._interval + REPEAT_GAP * gap) * (0.9 + 0.2 * ctx.random_fraction())
        self.join_at = min(repeat_at, self._all_at)
        self._interval = min(1.5 * self._interval, 4 * ctx.config.join)
        if to_all:
            return others
        missing = self.not_agreed(now)
        return tuple(node for node in others if node == self.clique[0] or (len(missing) <= FEW and node in missing))

    def has_agreed(self, node: NodeId, now: float) -> bool:
        """Return True if the last join message from `node` is current and proposes the same members as this node."""
        offer = self._views.offers.get(node)
        return (
            offer is not None
            and offer.clique == self.clique
            and offer.incarnations == self._incarnations
            and not self._is_stale(node, offer, now)
        )

    def _is_stale(self, node: NodeId, offer: Offer, now: float) -> bool:
        incarnation, stamp = self.used_stamps.get(node, (-1, -1))
        if offer.incarnation == incarnation and offer.stamp <= stamp:
            return True
        return now - offer.at > max(self._consensus_timeout(), 10 * self._ctx.config.join)

    def not_agreed(self, now: float) -> list[NodeId]:
        """Return the proposed members of the new ring that have not yet agreed to this node's proposal."""
        return [node for node in self.clique if node != self._ctx.me and not self.has_agreed(node, now)]

    def deadline(self) -> float:
        """Return the time at which this node stops waiting for members that have not agreed."""
        timeout = self._consensus_timeout()
        return min(self.changed_at + timeout, max(self.started + 3 * timeout, self.changed_at + timeout / 4))

    def _consensus_timeout(self) -> float:
        """Return the consensus timeout in seconds, plus the time for which two join messages may be rate-limited.

        A node needs two such messages: one to report a change in reachability, and one to propose the resulting ring.
        The rate limit is in pace.py.
        """
        return self._ctx.config.consensus + 2 * join_gap(self._ctx)
