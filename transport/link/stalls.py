"""Detects stalls of the network: times in which a peer's answers do not arrive on any link.

A silent peer may be dead, paused or cut off. So a silence counts only once it is over, and only if both processes were
running throughout. Each pong says for how long its sender has been running without a pause.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from transport.ids import NodeId

PAUSE = 0.1
"""Seconds by which a process must be late to count as paused."""


@dataclass(frozen=True, slots=True)
class Stall:
    """A silence of `peer` that the network has caused. It lasted from one answer at `began` to the next at `ended`."""

    peer: NodeId
    began: float
    ended: float

    @property
    def seconds(self) -> float:
        return self.ended - self.began


class StallWatch:
    """Watches the answers of one peer.

    answered_at: when the last answer arrived, whether in time or not.
    longest:     the longest stall since the caller has set this to None.
    """

    __slots__ = ("_peer", "_usual", "answered_at", "longest")

    def __init__(self, peer: NodeId) -> None:
        self._peer = peer
        self._usual = inf
        self.answered_at = -inf
        self.longest: Stall | None = None

    def on_answer(self, theirs: float, ours: float, usual: float, now: float) -> None:
        """Record a pong.

        theirs, ours: seconds for which the peer and this process have been running without a pause.
        usual:        the longest time until the next answer that is not a stall.
        """
        silence = now - self.answered_at
        is_stall = self._usual < silence <= min(theirs, ours)
        if is_stall and (self.longest is None or silence > self.longest.seconds):
            self.longest = Stall(self._peer, self.answered_at, now)
        self.answered_at = now
        self._usual = usual
