"""Announces changes in this node's state, finds nodes to merge with, and limits repeated merge attempts.

When a better ring becomes possible, this node waits briefly before it starts gathering. Returning nodes report their
reachability one after another, so gathering too early would cause two merges instead of one.

If a merge attempt ends with the same members as before, the next attempt with the same outside nodes is delayed. The
delay doubles each time if the members have a majority. It ends early if the ring's members change, or if one of the
outside nodes:
- restarts or becomes reachable again;
- exchanges a sender key with this node;
- starts gathering for the same ring.

Other nodes choose their ring based on this node's reachability, votes and last primary partition. Every change to these
values is therefore announced to all nodes. Otherwise, an operational ring would start merges based on outdated data.

To detect possible merges, each node outside the ring also gets periodic announcements. They come from the member with
the lowest id that can reach that node. If all nodes are in the ring, no periodic announcements are sent.

A ring can keep working even if two of its members cannot reach each other, because other members resend the messages
that those two miss. After a while, this node starts gathering anyway, so that membership depends only on current
reachability and not on history.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from transport.core import earliest, sooner
from transport.ids import NodeId
from transport.totem.context import RingContext
from transport.totem.pace import JoinPace, join_gap
from transport.totem.views import Views

ANNOUNCE_DELAY = 0.030  # seconds before a changed view is announced, to include further changes
SPREAD_GAPS = 6.0  # join gaps (pace.py) over which announcements without urgent news are spread
REPEAT = 0.200  # seconds before an announcement is repeated while outside nodes are reachable; doubles each time
REPEAT_MAX = 0.800
SETTLE_GROW = 0.050  # seconds before a merge that only adds nodes
SETTLE_SHRINK = 3.0  # `merge` intervals before a gather that excludes members
SETTLE_MAX = 0.5  # longest such delay, in consensus timeouts; after that, nodes waiting for this one would give up
BACKOFF = 0.500  # seconds of delay after a gather that did not change the members; doubles each time
BACKOFF_MAX = 30.0
EVALUATE_PER_NODE = 0.001  # seconds per node between evaluations if there are more than _FEW nodes
_FEW = 8
UNREACHED_TIMEOUTS = 2.0  # token timeouts for which a member may be unreachable before this node gathers

_Outsiders = frozenset[tuple[NodeId, int]]  # nodes outside the ring, with their incarnations


@dataclass(frozen=True, slots=True)
class _Failure:
    """A record of failed attempts to merge with nodes outside the ring.

    count:      the number of failed attempts.
    not_before: the earliest time for the next attempt.
    stamps:     the `View.stamp` of each outside node at the time of the last failure.
    """

    count: int
    not_before: float
    stamps: dict[NodeId, int]


class MergeDetection:
    """Schedules merges with nodes outside the operational ring, and announcements of this node's state."""

    __slots__ = (
        "_announce_at",
        "_compared_nodes",
        "_ctx",
        "_detect_at",
        "_evaluate_at",
        "_evaluated_at",
        "_evaluated_version",
        "_failures",
        "_give_up_at",
        "_inside",
        "_is_complete",
        "_merge_at",
        "_merge_since",
        "_pace",
        "_repeat",
        "_tried",
        "_views",
    )

    def __init__(self, ctx: RingContext, views: Views) -> None:
        self._ctx = ctx
        self._views = views
        self._pace = JoinPace(ctx, 1)
        self._inside: frozenset[NodeId] = frozenset()
        self._is_complete = False  # all of `_compared_nodes` are inside
        self._compared_nodes: dict[NodeId, int] | None = None  # a new configuration replaces the context's dict
        self._failures: dict[_Outsiders, _Failure] = {}  # failed merges
        self._tried: _Outsiders | None = None  # the nodes that the current gather is meant to add
        self._announce_at: float | None = None
        self._repeat = REPEAT
        self._detect_at: float | None = None
        self._merge_at: float | None = None
        self._merge_since: float | None = None  # when a better clique became possible
        self._give_up_at: float | None = None
        self._evaluated_version = -1  # version of the views at the last evaluation
        self._evaluated_at = -inf
        self._evaluate_at: float | None = None

    def on_installed(self, members: tuple[NodeId, ...], same_members: bool, now: float) -> None:
        """Start the announcement and merge detection timers for a newly installed ring.

        same_members: True if the ring has the same members and incarnations as the previous one.
        """
        self._inside, self._compared_nodes = frozenset(members), None
        if not same_members:
            self._failures.clear()
        elif self._tried is not None:
            before = self._failures.get(self._tried)
            count = before.count if before is not None else 0
            if len(self._failures) >= 64:
                self._failures.clear()
            pause = min(BACKOFF * 2 ** min(count, 16), BACKOFF_MAX) if self._ctx.has_majority(members) else BACKOFF
            table = self._views.table
            stamps = {node: table[node].stamp for node, _ in self._tried if node in table}
            self._failures[self._tried] = _Failure(count + 1, now + pause, stamps)
        self._tried = None
        self._evaluated_version = -1
        self._detect_at = now + self._interval()
        self._announce_at = now + self._announce_delay()  # rows may have changed while the ring was being formed
        self._repeat = REPEAT

    def missed_nodes(self, members: tuple[NodeId, ...]) -> set[NodeId]:
        """Return the nodes that the last merge attempt failed to add. `members` are the members of the new ring."""
        return {node for node, _ in self._tried or ()}.difference(members)

    def on_operation_ended(self, members: tuple[NodeId, ...]) -> None:
        """Stop the announcement and merge timers, because the ring with these members is no longer operational."""
        clique = self._views.clique(self._ctx.nodes, members)
        self._tried = self._outsiders(clique, members) if clique != members else None
        self._merge_since = None
        self._announce_at = self._detect_at = self._merge_at = self._give_up_at = self._evaluate_at = None

    def _interval(self) -> float:
        return self._ctx.config.merge * (0.9 + 0.2 * self._ctx.random_fraction())

    def on_view_changed(self, now: float) -> None:
        """Schedule an announcement of this node's changed view."""
        self._repeat = REPEAT
        self._announce_at = earliest(self._announce_at, now + self._announce_delay())

    def _announce_delay(self) -> float:
        """Return how many seconds to wait before announcing this node's state.

        A large ring adds a random delay if this node reaches all other members and no other node. The delay keeps the
        announcements from competing with synchronization and store messages.
        """
        gap = join_gap(self._ctx)
        if not gap or self._views.own.row | {self._ctx.me} != self._inside:
            return ANNOUNCE_DELAY
        return ANNOUNCE_DELAY + gap * (1 + SPREAD_GAPS * self._ctx.random_fraction())

    def detect_now(self, now: float) -> None:
        """Send the next merge detection message without waiting for its interval."""
        self._detect_at = now

    def clear_failures(self, node: NodeId) -> None:
        """Delete the records of failed merges with a node that has restarted or is reachable again."""
        for others in [others for others in self._failures if any(node == other for other, _ in others)]:
            del self._failures[others]
        self._evaluated_version = -1

    def _outsiders(self, clique: tuple[NodeId, ...], members: tuple[NodeId, ...]) -> _Outsiders:
        return frozenset((node, self._views.incarnation(node)) for node in clique if node not in members)

    def evaluate_cliques(self, members: tuple[NodeId, ...], now: float) -> None:
        """Schedule a gather if the nodes' latest states show that a better ring than the current one is possible."""
        if self._evaluated_version == self._views.version:
            return
        if self._unreached(members):
            if self._give_up_at is None:
                self._give_up_at = now + UNREACHED_TIMEOUTS * self._ctx.config.token
        else:
            self._give_up_at = None
        nodes = len(self._ctx.nodes)
        again = self._evaluated_at + EVALUATE_PER_NODE * nodes if nodes > _FEW else now
        if again > now:
            self._evaluate_at = again
            return
        self._evaluate_at = None
        self._evaluated_at = now
        self._evaluated_version = self._views.version
        clique = self._views.clique(self._ctx.nodes, members)
        if clique == members:
            self._merge_at = self._merge_since = None
            return
        if self._merge_since is None:
            self._merge_since = now
        config = self._ctx.config
        grows = set(clique) > set(members)
        settle = min(SETTLE_GROW if grows else SETTLE_SHRINK * config.merge, SETTLE_MAX * config.consensus)
        self._merge_at = self._merge_since + settle
        failure = self._failures.get(self._outsiders(clique, members))
        if failure is not None and not self._offered_since(failure, clique, now):
            self._merge_at = max(self._merge_at, failure.not_before)

    def _offered_since(self, failure: _Failure, clique: tuple[NodeId, ...], now: float) -> bool:
        """Return True if a node outside the ring has proposed a ring of exactly `clique` since the failed merge.

        That node will not wait long for agreement, so the next merge attempt should not be delayed.
        """
        since = now - self._ctx.config.consensus
        return any(
            (offer := self._views.offers.get(node)) is not None
            and offer.clique == clique
            and offer.stamp > stamp
            and offer.at >= since
            for node, stamp in failure.stamps.items()
        )

    def _unreached(self, members: tuple[NodeId, ...]) -> list[NodeId]:
        return sorted(set(members) - self._views.own.row - {self._ctx.me})

    def due_gather_reason(self, members: tuple[NodeId, ...], now: float) -> str | None:
        """Return the reason for the log if it is time to start forming a new ring, otherwise None."""
        if self._evaluate_at is not None and now >= self._evaluate_at:
            self.evaluate_cliques(members, now)
        if self._give_up_at is not None and now >= self._give_up_at:
            self._give_up_at = None
            names = self._ctx.format_names(self._unreached(members))
            return f"{names} unreachable for {UNREACHED_TIMEOUTS * self._ctx.config.token:g} s"
        if self._merge_at is not None and now >= self._merge_at:
            self._merge_at = self._merge_since = None
            clique = self._views.clique(self._ctx.nodes, members)
            if clique != members:
                return f"a ring with {self._ctx.format_names(clique)} is possible"
        return None

    def announcement_targets(
        self, members: tuple[NodeId, ...], now: float, held_down: frozenset[NodeId] = frozenset()
    ) -> set[NodeId]:
        """Return the nodes to which this node's state (its `View`) must be sent now.

        A change of state goes to all reachable nodes. The periodic merge detection message goes only to nodes outside
        the ring. The nodes in `held_down` get both messages, so that they stop trying to join.
        """
        to: set[NodeId] = set()
        if now < self._pace.earliest(now):
            return to
        if self._announce_at is not None and now >= self._announce_at:
            self._announce_at = None
            to |= held_down.union(members, self._views.own.row)
            if not to.intersection(self._ctx.nodes) <= self._inside:
                self._announce_at, self._repeat = now + self._repeat, min(2 * self._repeat, REPEAT_MAX)
        if self._detect_at is not None and now >= self._detect_at:
            self._detect_at = now + self._interval()
            me, table = self._ctx.me, self._views.table
            covered = {
                node for lower in members if lower < me and (view := table.get(lower)) is not None for node in view.row
            }
            to |= held_down.union(self._views.own.row - set(members) - covered)
        to = to.intersection(self._ctx.nodes) - {self._ctx.me}
        if to:
            self._pace.on_sent(now)
        return to

    def next_timeout(self) -> float | None:
        if self._compared_nodes is not self._ctx.nodes:
            self._compared_nodes = self._ctx.nodes
            self._is_complete = self._ctx.nodes.keys() <= self._inside
        send_at = sooner(self._announce_at, None if self._is_complete else self._detect_at)
        if send_at is not None:
            send_at = self._pace.earliest(send_at)
        return sooner(sooner(send_at, self._merge_at), sooner(self._give_up_at, self._evaluate_at))
