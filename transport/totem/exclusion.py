"""Delays any ring that excludes members of the previous ring until those members' quorum leases have expired.

A node's quorum lease is renewed by acknowledgements from other nodes, called *echoes*. Node Q sends an echo to node X
by forwarding a token or commit token of a ring that contains X, or by sending X a pong with the ring id, or a promise
(clusterd/node/lame_duck.py).

T_excl is the exclusion time. X's lease ends at most 0.8 * T_excl after X sent the message that Q acknowledged. After
its last echo to X, Q waits for T_excl before it installs a ring without X. By then, X's lease has expired. Q need not
wait if X has announced its departure since that echo, or is known to have restarted (Views.is_replaced).

A restarted process has no record of earlier echoes. It therefore assumes that it sent one to every configured node at
startup.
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

    A reduction takes effect only after a delay, because existing quorum leases may last for up to 80% of the old time.

    longer: the exclusion time before the reduction.
    until:  when the reduction takes effect.
    """

    current: float
    longer: float = 0.0
    until: float = -inf

    def extend(self, seconds: float) -> None:
        """Raise the exclusion time to `seconds` at once. Do nothing if it is already at least that long."""
        self.current = max(self.current, seconds)

    def reduce(self, seconds: float, now: float) -> None:
        """Lower the exclusion time to `seconds`, unless it is already at most that long.

        The old value still applies until the quorum leases that depend on it have expired.
        """
        if seconds < self.current:
            self.longer = max(self.current, self.longer if now < self.until else 0.0)
            self.until = now + self.longer
            self.current = seconds


class Echoes:
    """Records, for each peer, when this node last sent an *echo*: a message that may renew the peer's quorum lease.

    The peer's incarnation at that time is recorded too (None if unknown).
    """

    __slots__ = ("_last",)

    def __init__(self, nodes: Iterable[NodeId], me: NodeId, now: float) -> None:
        self._last: dict[NodeId, tuple[float, int | None]] = {node: (now, None) for node in nodes if node != me}

    def record(self, node: NodeId, incarnation: int, at: float) -> None:
        """Record that this node may have renewed the quorum lease of `node` at the time `at`.

        The call is ignored if a later time is already stored for the same incarnation.
        """
        last = self._last.get(node)
        if last is None or last[1] != incarnation or at > last[0]:
            self._last[node] = (at, incarnation)

    def forget_if_gone(self, node: NodeId, views: Views) -> None:
        """Delete the last echo to `node` if its lease has ended with its process. Call this before its view is lost."""
        if node in self._last and self._is_void(node, views):
            del self._last[node]

    def install_allowed_at(self, members: Iterable[NodeId], views: Views, exclusion: float) -> float:
        """Return the earliest time at which a ring of `members` may be installed.

        By that time, no excluded node's quorum lease relies on this node. An excluded node may still have
        quorum through other nodes.

        exclusion: how many seconds to wait after this node last renewed an excluded node's lease.
        """
        inside = set(members)
        waits = [at for node, (at, _) in self._last.items() if node not in inside and not self._is_void(node, views)]
        return max(waits) + exclusion if waits else 0.0

    def _is_void(self, node: NodeId, views: Views) -> bool:
        """Return True if the process that got the last echo to `node` has left or was replaced."""
        (at, incarnation), view = self._last[node], views.table.get(node)
        # If the echoed incarnation is unknown, an announced leave counts only if it was received after the echo. An
        # older one may come from a predecessor of the echoed process.
        known = view is not None and (
            incarnation == view.incarnation if incarnation is not None else view.received_at >= at
        )
        if view is not None and view.left and known:
            return True
        return incarnation is not None and views.is_replaced(node, incarnation, at)
