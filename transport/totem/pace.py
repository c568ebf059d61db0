"""Limits how often a node in a large cluster sends join messages and recomputes the ring's members.

Every node processes the join messages of all other nodes, and each message lists the reachability of every node. While
many nodes are starting, reachability changes constantly. If every change were sent at once, processing the messages
would delay the pings. Network paths would then be marked as down, which would cause even more changes.

A delayed join message contains all changes so far, so no information is lost. Small clusters have no limit.
"""

from __future__ import annotations

from math import inf

from transport.totem.context import RingContext

FEW = 9  # configured nodes up to which joins have no limit
GAP_PER_NODE = 0.4  # `join` intervals for each further node
GAP_MAX = 10.0  # `join` intervals


def join_gap(ctx: RingContext) -> float:
    """Return the minimum average interval between this node's joins, in seconds."""
    return ctx.config.join * min(GAP_PER_NODE * max(0, len(ctx.nodes) - FEW), GAP_MAX)


class JoinPace:
    """A token bucket that permits `burst` join messages at once, and then one every `join_gap` seconds."""

    __slots__ = ("_burst", "_ctx", "_full_at")

    def __init__(self, ctx: RingContext, burst: int) -> None:
        self._ctx = ctx
        self._burst = burst
        self._full_at = -inf

    def earliest(self, wanted: float) -> float:
        """Return the earliest time, at or after `wanted`, at which a join may be sent."""
        return max(wanted, self._full_at - (self._burst - 1) * join_gap(self._ctx))

    def on_sent(self, now: float) -> None:
        self._full_at = max(self._full_at, now) + join_gap(self._ctx)
