"""Makes routine reports less frequent in a large cluster.

Each report of each node wakes all others, and takes the token around the ring. At a fixed rate, an idle node's work
would grow with the number of nodes. Nothing that decides membership or quorum depends on these reports.
"""

from __future__ import annotations

from collections.abc import Callable
from math import ceil

from transport.config import MANY_NODES


def slowdown(nodes: int) -> int:
    """Return the factor for the intervals of routine reports: 1 with up to 20 configured nodes, and 4 with 64."""
    return max(1, ceil(nodes / MANY_NODES))


class ReportRate:
    """Decides which ticks of a periodic task do their work.

    nodes: returns the current number of configured nodes.
    """

    def __init__(self, nodes: Callable[[], int]) -> None:
        self._nodes = nodes
        self._ticks: int | None = None  # since the last one that was due

    @property
    def slowdown(self) -> int:
        """The number of ticks from one report to the next."""
        return slowdown(self._nodes())

    def tick(self) -> bool:
        """Count a tick, and return True if the work is due. It is due at the first tick."""
        if self._ticks is not None and self._ticks + 1 < self.slowdown:
            self._ticks += 1
            return False
        self._ticks = 0
        return True
