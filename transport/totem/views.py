"""Merges the states (*views*) that nodes report about themselves, so that all nodes choose rings from the same data.

Each join message contains all views known to its sender. Merging them gives the same result on all nodes that are
connected, directly or through other nodes. Of two views from the same process (*incarnation*), the one with the higher
`stamp` wins. Of two incarnations, the one with the higher `birth` wins (see joins.View).

If `birth` does not show which incarnation is newer, the result depends on the source:

- In messages from the node itself, the new incarnation wins if it keeps sending for RESTART_DELAY seconds while the
  other one is silent. A late datagram therefore cannot make a dead process count as running.
- In reports from other nodes, the incarnation with the more recent message wins.

If two machines use the same identity, the other nodes accept only one of them. The rejected machine detects this when
their join messages list its node id with a different incarnation. That incarnation must have reserved higher ring
numbers than the rejected machine found on disk at startup (ring_seq_reserve.py). This condition rules out an earlier
process on the same machine. An attacker therefore cannot cause a false detection by replaying or delaying messages.
"""

from __future__ import annotations

from dataclasses import dataclass

from transport.ids import NO_RING, NodeId, RingId
from transport.totem.cliques import Weight, find_clique
from transport.totem.joins import VOTES_MAX, Join, View

RESTART_DELAY = 0.300  # seconds
_OVERLAP = 1.0  # seconds after its start from which this process may count as running beside another one
_FRESHER = 0.050  # seconds; a smaller difference in reported ages does not order two incarnations
_BIRTH_MAX = 0xFFFFFFFF
_CliqueInput = tuple[int, tuple[NodeId, ...], tuple[NodeId, ...], set[NodeId]]  # version, nodes, together, uncertain


@dataclass(slots=True)
class Offer:
    """The ring that a node proposed in its last join message during the gather phase."""

    clique: tuple[NodeId, ...]
    incarnations: tuple[int, ...]
    incarnation: int  # of the offering node
    stamp: int
    at: float


class Views:
    """Tracks the latest reported state (`View`) of every node, including this one.

    version: a counter that increases whenever the best choice of ring members may have changed.
    """

    __slots__ = (
        "_births",
        "_candidates",
        "_last",
        "_last_clique",
        "_started_at",
        "duplicated",
        "me",
        "offers",
        "own",
        "searches",
        "table",
        "version",
    )

    def __init__(self, me: NodeId, incarnation: int, birth: int, votes: int, now: float) -> None:
        self.me = me
        self.own = View(incarnation, min(birth, _BIRTH_MAX), 0, frozenset(), votes, NO_RING, NO_RING, False, now)
        self.table: dict[NodeId, View] = {}
        self.offers: dict[NodeId, Offer] = {}
        self.duplicated = False
        """True if another machine has used this node's identity since this node was last in a ring with others."""
        self._started_at = now
        self.version = 0
        self.searches = 0
        """The number of times the full reachability graph was built, which is the costliest step in a large cluster."""
        self._last: dict[NodeId, tuple[int, int, float]] = {}  # last message from the node: incarnation, stamp, time
        self._candidates: dict[NodeId, tuple[int, float]] = {}  # another incarnation, and when it started sending
        self._births: dict[NodeId, dict[int, int]] = {}
        self._last_clique: tuple[_CliqueInput, tuple[NodeId, ...]] | None = None  # last input and result of clique()

    def on_own_change(self) -> None:
        """Record that this node's own view has changed."""
        self.own.stamp += 1
        self.version += 1

    def forget_node(self, node: NodeId) -> None:
        """Delete all stored reports about a node that is no longer configured."""
        for known in (self.table, self.offers, self._last, self._candidates, self._births):
            known.pop(node, None)
        self.version += 1

    def merge(self, join: Join, nodes: dict[NodeId, int], now: float) -> bool:
        """Merge the node states from a join message into the local table.

        Return False, without merging, if the message is outdated or comes from a process that has ended.
        """
        sender = join.sender
        reported = join.views[sender]
        last = self._last.get(sender)
        if last is not None:
            if last[0] == reported.incarnation and reported.stamp < last[1]:
                return False
            if last[0] != reported.incarnation and not self._is_restart(sender, reported, last, now):
                return False
        self._last[sender] = (reported.incarnation, reported.stamp, now)
        self._candidates.pop(sender, None)
        reported.received_at = now
        self._store(sender, reported)
        if join.gathering:
            incarnations = tuple(self._reported_incarnation(join, node) for node in join.clique)
            self.offers[sender] = Offer(join.clique, incarnations, reported.incarnation, reported.stamp, now)
        else:
            self.offers.pop(sender, None)
        if self.me in join.views and self._is_duplicate(join.views[self.me]):
            self.duplicated = True
        for node, view in join.views.items():
            if node not in (self.me, sender) and node in nodes:
                self._merge_second_hand(node, view)
        return True

    def _is_duplicate(self, view: View) -> bool:
        """Return True if a peer's `view` of this node shows that another machine is using this node's identity.

        The other process must have used higher ring numbers than this process found on disk at startup. It must also
        have sent a message since this process started. Otherwise, it could be an earlier process on this machine, from
        before the machine was restored from a backup.
        """
        own = self.own
        if view.incarnation == own.incarnation or view.received_at < self._started_at + _OVERLAP:
            return False
        return max(view.birth, min(view.ring.seq, _BIRTH_MAX)) > own.birth

    def _is_restart(self, node: NodeId, reported: View, last: tuple[int, int, float], now: float) -> bool:
        """Return True if `node` has restarted, and `reported` describes its new process."""
        if reported.birth > self.birth(node, last[0]):
            return True
        known = self.table.get(node)
        if (
            known is not None
            and known.incarnation == reported.incarnation
            and known.received_at - last[2] > 2 * RESTART_DELAY
        ):
            return True  # others received its messages long after this node's last one from the old incarnation
        incarnation, since = self._candidates.get(node, (-1, now))
        if incarnation != reported.incarnation or last[2] >= since:
            self._candidates[node] = (reported.incarnation, now)
            return False
        return now - since >= RESTART_DELAY

    def _merge_second_hand(self, node: NodeId, view: View) -> None:
        known = self.table.get(node)
        if known is None:
            self._store(node, view)
        elif view.incarnation == known.incarnation:
            if view.stamp > known.stamp:
                self._store(node, view)
            elif view.received_at > known.received_at:
                known.received_at = view.received_at
        else:
            # A later birth does not count if the other incarnation sent messages much more recently. A node that has
            # lost its disk starts with a low birth, and nodes that were offline at the time still report the previous
            # process.
            margin = _FRESHER if view.birth == known.birth else 2 * RESTART_DELAY
            ahead = view.received_at - known.received_at
            if ahead > margin or (view.birth > known.birth and ahead >= -margin):
                self._store(node, view)

    @staticmethod
    def _reported_incarnation(join: Join, node: NodeId) -> int:
        view = join.views.get(node)
        return view.incarnation if view is not None else -1

    def _store(self, node: NodeId, view: View) -> None:
        known = self.table.get(node)
        if known is None or (known.incarnation, known.stamp) != (view.incarnation, view.stamp):
            self.version += 1
        if known is not None and known.incarnation == view.incarnation:
            view.received_at = max(view.received_at, known.received_at)
        self.table[node] = view
        births = self._births.setdefault(node, {})
        if view.incarnation not in births and len(births) >= 16:
            births.clear()
        births[view.incarnation] = view.birth

    def birth(self, node: NodeId, incarnation: int) -> int:
        """Return the ring sequence number that a node's process found on disk at startup, or -1 if it is unknown."""
        return self._births.get(node, {}).get(incarnation, -1)

    def is_replaced(self, node: NodeId, incarnation: int, echoed_at: float) -> bool:
        """Return True if `node` is known to have restarted, so that the process `incarnation` has ended.

        The only accepted proof is a join message received directly from a newer process, at or after `echoed_at`.
        Reports from other nodes are not enough, even if they show a higher `View.birth`. If `node` has lost its disk,
        its old process has the higher value, and nodes that were offline may still report that process.
        """
        last = self._last.get(node)
        if last is None or last[0] == incarnation or last[2] < echoed_at:
            return False
        return 0 <= self.birth(node, incarnation) < self.birth(node, last[0])

    def incarnation(self, node: NodeId) -> int:
        """Return the node's current incarnation, or -1 if it is unknown."""
        if node == self.me:
            return self.own.incarnation
        view = self.table.get(node)
        return view.incarnation if view is not None else -1

    def clique(
        self,
        nodes: dict[NodeId, int],
        together: tuple[NodeId, ...] = (),
        fresh_since: float | None = None,
    ) -> tuple[NodeId, ...]:
        """Return the nodes with which this node should form a ring: a set of nodes that all reach each other.

        together:    the members of the operational ring, which are assumed to reach each other.
        fresh_since: if set, the report of a node that has been silent since this time counts as outdated. If another
                     node reaches the silent node, the reverse direction is assumed to work too. Used only while
                     gathering.
        """
        rows: dict[NodeId, frozenset[NodeId]] = {self.me: self.own.row}
        doubted: set[NodeId] = set()  # no recent message
        for node in nodes:
            if node == self.me:
                continue
            view = self.table.get(node)
            if view is not None and view.left:
                continue
            if view is not None:
                rows[node] = view.row
            if fresh_since is not None and (view is None or view.received_at < fresh_since):
                rows.setdefault(node, frozenset())
                doubted.add(node)
        asked = (self.version, tuple(nodes), together, doubted)
        if self._last_clique is None or self._last_clique[0] != asked:
            near = self._separate_ring(rows, together, doubted) if together else self._closed_group(rows, doubted)
            clique = tuple(sorted(near)) if near is not None else self._search(nodes, together, rows, doubted)
            self._last_clique = (asked, clique)
        return self._last_clique[1]

    def _search(
        self,
        nodes: dict[NodeId, int],
        together: tuple[NodeId, ...],
        rows: dict[NodeId, frozenset[NodeId]],
        doubted: set[NodeId],
    ) -> tuple[NodeId, ...]:
        """Build the full reachability graph and find this node's clique in it."""
        self.searches += 1
        own = self.own
        known = frozenset(rows)
        edges = {node: {other for other in row & known if node in rows[other]} for node, row in rows.items()}
        for node in known - doubted if doubted else ():
            for other in rows[node] & doubted:
                edges[node].add(other)
                edges[other].add(node)
        joined = set(together)
        for node in joined:
            if node in edges:
                edges[node] |= joined & edges.keys() - {node}
        newest = self._newest_primary(edges)
        weights: dict[NodeId, Weight] = {}
        for node in edges:
            view = own if node == self.me else self.table.get(node)
            if view is None:
                weights[node] = (min(nodes[node], VOTES_MAX), 0)
            else:
                weights[node] = (min(view.votes, VOTES_MAX), 1 if newest != NO_RING and view.primary == newest else 0)
        return find_clique(self.me, edges, weights)

    def _separate_ring(
        self, rows: dict[NodeId, frozenset[NodeId]], together: tuple[NodeId, ...], doubted: set[NodeId]
    ) -> frozenset[NodeId] | None:
        """Return the ring's members if none of them is connected to a node outside the ring, otherwise None.

        This is a shortcut for the usual case in operation. It gives the same result as searching the full graph.
        """
        inside = frozenset(together).intersection(rows)
        if doubted or self.me not in inside:
            return None
        for node in rows.keys() - inside:
            if any(node in rows[other] for other in rows[node] & inside):
                return None
        return inside

    def _closed_group(self, rows: dict[NodeId, frozenset[NodeId]], doubted: set[NodeId]) -> frozenset[NodeId] | None:
        """Return this node and its neighbors if they all reach each other and no other node, otherwise None.

        This is a shortcut for the usual case while gathering. It gives the same result as searching the full graph.
        """
        known = frozenset(rows)
        near = (rows[self.me] & known) | {self.me}
        unsure = near & doubted
        for node in near:
            row = rows[node]
            if node in unsure:
                if not unsure <= row | {node}:
                    return None
            elif (row & known) | {node} != near:
                return None
        for node in known - near:
            for other in rows[node] & unsure:
                if node not in doubted or node in rows[other]:
                    return None
        return near

    def _newest_primary(self, edges: dict[NodeId, set[NodeId]]) -> RingId:
        newest = NO_RING
        component, todo = {self.me}, [self.me]
        while todo:
            node = todo.pop()
            view = self.own if node == self.me else self.table.get(node)
            if view is not None and view.primary > newest:
                newest = view.primary
            found = edges[node] - component
            component |= found
            todo += found
        return newest
