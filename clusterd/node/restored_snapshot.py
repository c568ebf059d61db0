"""Detects that this VM was restored from a memory snapshot.

The symptom is that peers have received messages that this node has no record of sending. Some hypervisors restore a
snapshot without notifying the guest; transport/io/fork.py handles those that do notify it. After a restore, the whole
state of the process is stale. Its ring has moved on, its packet counters have been used before, and its log on disk
lacks entries that it once acknowledged. The process must exit and restart from disk.

Peers report the symptom (transport/link/restore_detector.py). A hostile or faulty peer could send such reports at any
time and make this daemon restart over and over. So at first, a report only excludes that peer's replies from this
node's quorum decisions. The process exits in just two cases:

- Without the reporting peers, this node and the other listed nodes have too few votes for quorum. The reporting
  peers could then deny this node quorum anyway.
- REPORT_DELAY seconds after a report, no other peer is reachable, or this node and the reachable ones have too few
  votes for quorum.

So in a cluster that stays quorate if any single node fails, one faulty node cannot make another node restart. Rejecting
a true report does no harm, because this node's quorum then relies only on replies from the other peers.

This module is a core as described in transport/core.py.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from dataclasses import dataclass

from transport.ids import NodeId

REPORT_DELAY = 2.0
"""Seconds before a report is accepted, because other peers may still connect. After startup, all connect within 1 s."""


@dataclass(frozen=True, slots=True)
class SnapshotRestored:
    """Reports that this node was restored from a memory snapshot. The process must exit without sending anything more.

    reporters: the peers that have received messages that this node has no record of sending.
    """

    reporters: tuple[NodeId, ...]


class SnapshotDetector:
    """Collects the peers' reports that this node was restored from a snapshot, and decides whether to trust them."""

    def __init__(self, me: NodeId) -> None:
        self.reporters: set[NodeId] = set()
        """The reporting peers. Their answers do not count in this node's quorum verdicts."""
        self._me = me
        self._judge_at: float | None = None

    def add_report(self, peer: NodeId, now: float) -> bool:
        """Record a peer's report that this node was restored from a snapshot. Return False if it is a repeat."""
        if peer in self.reporters:
            return False
        self.reporters.add(peer)
        self._judge_at = now + REPORT_DELAY
        return True

    def next_timeout(self) -> float | None:
        """Return when to call `is_restored` again."""
        return self._judge_at

    def is_restored(
        self, votes: Mapping[NodeId, int], reached: Set[NodeId], suffice: Callable[[int], bool], now: float
    ) -> bool:
        """Return True if this node should trust the peers' reports that it was restored from a memory snapshot.

        votes:   node id -> votes, for all listed nodes and this one.
        reached: the reachable peers.
        suffice: returns True if the given number of votes, plus the quorum device's votes, is enough for quorum.
        """
        self.reporters &= votes.keys()  # removed nodes do not count
        if not self.reporters:
            self._judge_at = None
            return False
        rest = sum(count for node, count in votes.items() if node not in self.reporters)
        if not suffice(rest):
            self._judge_at = None
            return True
        if self._judge_at is None or now < self._judge_at:
            return False
        self._judge_at = now + REPORT_DELAY
        others = (reached & votes.keys()) - self.reporters - {self._me}
        near = votes.get(self._me, 0) + sum(votes[node] for node in others)
        if others and suffice(near):
            return False
        self._judge_at = None
        return True
