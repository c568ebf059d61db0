"""Implements corosync-qnetd's algorithm `lms` (last man standing): one partition gets the vote, however small it is.

A partition is a set of connected nodes that have reported the same ring. Partitions are compared by their heuristics
score, then by their number of nodes, and finally by the tie breaker. If the nodes' reports conflict, the decision is
retried later.
"""

from __future__ import annotations

from quorum.device.cluster import Cluster, Member, RingReport
from quorum.device.rules import VotingRule
from quorum.device.types import Vote
from quorum.device.wire import ErrorCode, ListType
from transport.core import earliest
from transport.ids import NodeId, RingId

RETRIES = 4
"""The number of new decisions per heartbeat while the reports contradict each other."""


class LastPartStanding(VotingRule):
    """The voting rule for the algorithm `lms` (last man standing).

    It decides a node's vote whenever that node reports its ring, reports its quorum state, or asks for a vote.
    """

    __slots__ = ("_results", "_retry_at")

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._results: dict[NodeId, Vote] = {}
        self._retry_at: dict[NodeId, float] = {}

    def on_membership(self, member: Member, report: RingReport, now: float) -> Vote | None:
        """Decide the node's vote, then store its report.

        As in corosync-qnetd, the decision uses the ring id from the new report, but none of its other fields.
        """
        vote = self._decide(member, report.ring, now)
        member.store(report)
        return vote

    def on_quorum_list(self, member: Member, now: float) -> Vote:
        return self._decide(member, member.ring, now)

    def on_vote_requested(self, member: Member, now: float) -> Vote | ErrorCode:
        return self._decide(member, member.ring, now)

    def on_gone(self, member: Member, now: float) -> None:
        self._results.pop(member.node, None)
        self._retry_at.pop(member.node, None)

    def next_timeout(self) -> float | None:
        return earliest(*self._retry_at.values())

    def handle_timeout(self, now: float) -> None:
        for node in [node for node, when in self._retry_at.items() if now >= when]:
            member = self.cluster.members[node]
            vote = self._decide(member, member.ring, now)
            if vote != Vote.WAIT_FOR_REPLY:
                self.cluster.send_vote(member, vote, now)

    def _decide(self, member: Member, ring: RingId, now: float) -> Vote:
        self._retry_at.pop(member.node, None)
        parts = {each.ring for each in self.cluster.members.values() if each.ring.seq}
        if not parts or self._is_contradicted(member, ring):
            self._retry_at[member.node] = now + member.heartbeat / RETRIES
            vote = Vote.WAIT_FOR_REPLY
        elif len(parts) == 1:
            vote = Vote.ACK
        elif member.node not in self._results and self._another_part_has_the_vote(ring):
            return Vote.NACK  # not stored, so that the node stays a newcomer
        else:
            vote = Vote.ACK if self._wins(member, ring, parts) else Vote.NACK
        self._results[member.node] = vote
        return vote

    def _is_contradicted(self, member: Member, ring: RingId) -> bool:
        """Return True if another node's report conflicts with the report that `member` is in `ring`.

        Two reports conflict if they name different rings, although one of the two nodes lists the other as a member.
        """
        return any(
            each.ring != ring and (each.node in member.members or member.node in each.members)
            for each in self.cluster.members.values()
            if each is not member
        )

    def _another_part_has_the_vote(self, ring: RingId) -> bool:
        members = self.cluster.members
        return any(vote == Vote.ACK and members[node].ring != ring for node, vote in self._results.items())

    def _wins(self, member: Member, ring: RingId, parts: set[RingId]) -> bool:
        """Return True if `ring` wins. Partitions are compared by score, then by size, then by the tie breaker."""
        nodes = {
            part: tuple(each.node for each in self.cluster.members.values() if each.ring == part) for part in parts
        }
        scores = {part: self.cluster.score(nodes[part])[0] for part in parts}
        for ranks in (scores, {part: len(nodes[part]) for part in parts}):
            best = [part for part, rank in ranks.items() if rank == max(ranks.values())]
            if len(best) == 1:
                return best[0] == ring
        preferred = self.cluster.preferred(tuple(self.cluster.members))
        return member.node == preferred or self._ring_of(preferred) == ring

    def _ring_of(self, node: NodeId) -> RingId | None:
        """Return the ring of `node`, or None if it is unknown.

        If `node` is not connected, return the ring of a connected node that lists it as a member.
        """
        members = self.cluster.members
        if node in members:
            return members[node].ring
        return next((each.ring for each in members.values() if node in each.members), None)


class LastNodeStanding(VotingRule):
    """The voting rule for `2nodelms`. It decides only when a node reports its ring.

    A node keeps its vote when it loses its connection to the arbiter. A disconnect therefore does not pass the vote to
    the other node.
    """

    __slots__ = ("_results",)

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._results: dict[NodeId, Vote] = {}

    def refuse_list(self, member: Member, kind: ListType, nodes: tuple[NodeId, ...]) -> ErrorCode:
        is_config = kind in (ListType.INITIAL_CONFIG, ListType.CHANGED_CONFIG)
        return ErrorCode.UNSUPPORTED_ALGORITHM if is_config and len(nodes) != 2 else ErrorCode.NO_ERROR

    def on_membership(self, member: Member, report: RingReport, now: float) -> Vote | None:
        others = [each for each in self.cluster.members.values() if each is not member]
        newcomer = member.node not in self._results
        if newcomer and any(each.ring != report.ring and self._results.get(each.node) == Vote.ACK for each in others):
            vote = Vote.NACK  # not stored, so that the node stays a newcomer
        else:
            wins = len(report.nodes) == 2 or not others or self._wins(member, report, others)
            vote = self._results[member.node] = Vote.ACK if wins else Vote.NACK
        member.store(report)
        return vote

    def on_vote_requested(self, member: Member, now: float) -> Vote | ErrorCode:
        return self._results.get(member.node, Vote.ASK_LATER)

    def on_gone(self, member: Member, now: float) -> None:
        self._results.pop(member.node, None)

    def _wins(self, member: Member, report: RingReport, others: list[Member]) -> bool:
        own, other = _rank(report.heuristics), _rank(others[-1].heuristics)
        if own != other:
            return own > other
        return member.node == self.cluster.preferred(tuple(self.cluster.members))


def _rank(heuristics: bool | None) -> int:
    return 1 if heuristics is None else 2 * heuristics
