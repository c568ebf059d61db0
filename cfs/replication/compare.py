"""Compares the trees of all members periodically, not only on membership changes (docs/reference/guarantees.md, S4).

When COMPARE is delivered, the logs of all members that have caught up end at the same index. Each of these members
sends the digest of its tree at exactly that index. Once all digests have arrived, the most common one counts as
correct. In a tie, the digest from the node with the lowest id wins. All members reach the same result. A member with a
different tree replaces it. See docs/internals/store-protocol.md, "Comparing trees".
"""

from __future__ import annotations

from collections.abc import Callable

from cfs.replication import messages as wire
from cfs.replication.leader_choice import most_common
from cfs.replication.local_store import LocalStore
from cfs.replication.primary import Primary
from transport.ids import NodeId

COMPARE_INTERVAL = 5.0  # seconds between two comparisons while there are writes


def _is_lowest(node: NodeId, nodes: set[NodeId]) -> bool:
    return node in nodes and all(node <= other for other in nodes)  # much faster than min() with a default


class TreeComparison:
    """Runs the comparisons of one configuration. A new comparison replaces the previous one.

    index: the log index of the current comparison; 0 before the first one.
    """

    def __init__(
        self, me: NodeId, primary: Primary, store: LocalStore, send: Callable[[wire.Message], None], now: float
    ) -> None:
        self.me = me
        self.index = 0
        self._primary = primary
        self._store = store
        self._send = send
        self._last_compare = now
        self._compare_sent = False  # True until this node's last COMPARE has been delivered
        self._answer_pending = False
        self._expected: frozenset[NodeId] = frozenset()
        self._digests: dict[NodeId, bytes] = {}

    def due(self, caught_up: bool) -> float | None:
        """Return the time at which this node must send COMPARE, or None.

        The ready member with the lowest id sends COMPARE if anything has been written since the last comparison.
        """
        primary = self._primary
        if not caught_up or self._compare_sent or not primary.opened or self._store.state.index <= self.index:
            return None
        return self._last_compare + COMPARE_INTERVAL if _is_lowest(self.me, primary.ready) else None

    def update(self, caught_up: bool, now: float) -> None:
        """Send a COMPARE message if one is due, and answer the current comparison.

        The answer is the digest of this node's tree. It is sent once the tree reaches the log index being compared.
        """
        due = self.due(caught_up)
        if due is not None and now >= due:
            self._last_compare, self._compare_sent = now, True
            self._send(wire.Compare())
        digest = self._store.sampled_digest
        if self._answer_pending and caught_up and digest is not None:
            self._answer_pending = False
            self._send(wire.Tree(self.index, digest))

    def on_compare(self, sender: NodeId, caught_up: bool, end: int, now: float) -> None:
        """Start a comparison. Only members that are currently ready take part.

        end: index of the last record in this node's log.
        """
        primary = self._primary
        if sender == self.me:
            self._compare_sent = False
        if not primary.opened or not _is_lowest(sender, primary.ready):
            return
        self._last_compare = now  # this node may have to send the next COMPARE
        self.index = end
        self._expected, self._digests = frozenset(primary.ready), {}
        self._answer_pending = caught_up and self.me in self._expected
        if self._answer_pending:
            self._store.request_sample(end)

    def on_tree(self, sender: NodeId, message: wire.Tree) -> tuple[NodeId, ...]:
        """Record a member's tree digest. After the last digest, return the nodes whose trees are wrong.

        Nodes that have fallen behind since the comparison started are ignored. If this node has not caught up, it
        ignores all digests, because its own log ends at a different index.
        """
        if sender not in self._expected or message.index != self.index:
            return ()
        self._digests.setdefault(sender, message.digest)
        awaited = sorted(self._expected & self._primary.ready)
        if any(node not in self._digests for node in awaited):
            return ()
        self._expected = frozenset()
        digests = [self._digests[node] for node in awaited]
        usual = most_common(digests)
        return tuple(node for node, digest in zip(awaited, digests, strict=True) if digest != usual)
