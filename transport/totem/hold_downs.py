"""Keeps nodes that fail repeatedly out of the ring until they have been reachable for a while.

Whenever a member fails or rejoins, all other members stall for about half a second. After its first failure, a node may
rejoin at once. After its second, it is *held down*: it must stay reachable for HOLD_FIRST seconds before it may rejoin.
This time doubles with each further failure, up to HOLD_MAX. Outages too short to count as a failure do not restart the
timer. A node's failure count is reset once it has been a member for FORGET seconds.

A node is held down only while the other nodes have both quorum and a majority of the store's votes (membership.py).
"""

from __future__ import annotations

from transport.ids import NodeId

HOLD_FIRST, HOLD_MAX = 1.0, 60.0
FORGET = 30.0


class HoldDowns:
    """Tracks the failures of members, and when each failed node may return."""

    __slots__ = ("_failures", "_interrupted", "_joined_at", "_until")

    def __init__(self) -> None:
        self._failures: dict[NodeId, int] = {}  # since the node was last a member for FORGET seconds
        self._joined_at: dict[NodeId, float] = {}  # only for nodes that have not failed since then
        self._until: dict[NodeId, float] = {}  # only for nodes that are reachable
        self._interrupted: dict[NodeId, tuple[float, float]] = {}  # since when, and when the hold-down would have ended

    def on_joined(self, node: NodeId, now: float) -> None:
        """Record that a node has become a member."""
        self._joined_at[node] = now
        self._until.pop(node, None)
        self._interrupted.pop(node, None)

    def on_failed(self, node: NodeId, reachable: bool, now: float) -> float:
        """Record that a member failed instead of leaving cleanly.

        Return how many seconds the node must stay reachable before it may rejoin.
        """
        if now - self._joined_at.pop(node, now) >= FORGET:
            self._failures.pop(node, None)
        self._failures[node] = self._failures.get(node, 0) + 1
        self._interrupted.pop(node, None)
        if reachable:
            self.on_reachable(node, now)
        return self.seconds(node)

    def on_reachable(self, node: NodeId, now: float, tolerated: float = 0.0) -> None:
        """Start a node's hold-down timer, because the node has become reachable.

        If the node was unreachable for at most `tolerated` seconds, resume its previous timer instead.
        """
        since, until = self._interrupted.pop(node, (now, 0.0))
        if not until or now - since > tolerated:
            until = now + self.seconds(node)
        if until > now:
            self._until[node] = until

    def on_unreachable(self, node: NodeId, now: float) -> None:
        """Suspend a node's hold-down timer, because the node has become unreachable."""
        until = self._until.pop(node, None)
        if until is not None:
            self._interrupted[node] = now, until

    def forget_node(self, node: NodeId) -> None:
        """Delete the failure count and the timers of a node that is no longer configured."""
        for known in (self._failures, self._joined_at, self._until, self._interrupted):
            known.pop(node, None)

    def seconds(self, node: NodeId) -> float:
        """Return how many seconds a node must stay reachable before it may rejoin the ring."""
        again = self._failures.get(node, 0) - 1
        return min(HOLD_FIRST * 2 ** min(again - 1, 16), HOLD_MAX) if again > 0 else 0.0

    def expire(self, now: float) -> bool:
        """Remove the hold-downs that have ended. Return True if there were any."""
        over = [node for node, until in self._until.items() if now >= until]
        for node in over:
            del self._until[node]
        return bool(over)

    def until(self, node: NodeId) -> float | None:
        """Return the time at which `node` may rejoin the ring, or None if its hold-down timer is not running."""
        return self._until.get(node)

    def nodes(self) -> frozenset[NodeId]:
        return frozenset(self._until)

    def next_timeout(self) -> float | None:
        return min(self._until.values()) if self._until else None
