"""Delays any ring that excludes members of the previous ring until those members' quorum leases have expired.

A node Q *echoes* a node X in two ways: by passing on a token or commit token of a ring that contains X, or by including
the ring id in a pong to X. X's quorum verdict is valid for at most 0.8 * T_excl after X sent the message that Q echoed.
After its last echo of X, Q waits for T_excl before it installs a ring without X. By then, X's verdict has expired. Two
kinds of nodes can be excluded immediately: those that have announced since the last echo that they are leaving, and
those that have certainly restarted since then (Views.is_replaced).

A new process does not know what its predecessor echoed, so it treats its own start as an echo of every configured node.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from math import inf

from transport.ids import NodeId
from transport.totem.views import Views


@dataclass(slots=True)
class ExclusionTime:
    """The exclusion time (T_excl): how many seconds to wait before a silent node may be excluded from the ring.

    A reduction is delayed, because quorum leases granted earlier may be valid for up to 0.8 of the old time.

    longer: the exclusion time before the reduction.
    until:  when `longer` ceases to apply.
    """

    current: float
    longer: float = 0.0
    until: float = -inf

    def extend(self, seconds: float) -> None:
        """Raise the exclusion time to `seconds` at once. Do nothing if it is already at least that long."""
        self.current = max(self.current, seconds)

    def reduce(self, seconds: float, now: float) -> None:
        """Lower the exclusion time to `seconds`, because new leases expire sooner. Never raise it."""
        if seconds < self.current:
            self.longer = max(self.current, self.longer if now < self.until else 0.0)
            self.until = now + self.longer
            self.current = seconds


class Echoes:
    """Records when this node last echoed each other node, that is, sent something that may renew its quorum lease.

    The incarnation of the echoed node is recorded too (None if unknown).
    """

    __slots__ = ("_last",)

    def __init__(self, nodes: Iterable[NodeId], me: NodeId, now: float) -> None:
        self._last: dict[NodeId, tuple[float, int | None]] = {node: (now, None) for node in nodes if node != me}

    def record(self, node: NodeId, incarnation: int, at: float) -> None:
        """Record the time at which this incarnation of `node` was echoed.

        For the same incarnation, times earlier than the stored one are ignored.
        """
        last = self._last.get(node)
        if last is None or last[1] != incarnation or at > last[0]:
            self._last[node] = (at, incarnation)

    def install_allowed_at(self, members: Iterable[NodeId], views: Views, exclusion: float) -> float:
        """Return the earliest time at which a ring of exactly `members` may be installed.

        exclusion: T_excl in seconds.
        """
        inside = set(members)
        when = 0.0
        for node, (at, incarnation) in self._last.items():
            if node in inside:
                continue
            view = views.table.get(node)
            # If the echoed incarnation is unknown, an announced leave counts only if it was received after the echo. An
            # older one may come from a predecessor of the echoed process.
            known = view is not None and (
                incarnation == view.incarnation if incarnation is not None else view.received_at >= at
            )
            if view is not None and view.left and known:
                continue
            if incarnation is not None and views.is_replaced(node, incarnation, at):
                continue
            when = max(when, at + exclusion)
        return when
