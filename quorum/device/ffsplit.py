"""Implements corosync-qnetd's algorithm `ffsplit`: one half of an evenly split cluster gets the vote.

A partition with more than half of the nodes always wins. Two halves are compared by their heuristics score, then by the
number of connected nodes. If they are still equal, the half that had the vote before wins, or else the tie breaker
decides.

Two partitions never have the vote at the same time. The losing nodes are notified first, and the winning nodes get the
vote only after all losing nodes have answered.
"""

from __future__ import annotations

from enum import Enum

from quorum.device.cluster import Cluster, Member, RingReport
from quorum.device.rules import VotingRule, refuse_without_sender
from quorum.device.types import Vote
from quorum.device.wire import ErrorCode, ListType
from transport.ids import NodeId


class Phase(Enum):
    """The current step of a voting decision.

    UNSTABLE means that the nodes' reports conflict, so the arbiter is waiting for newer ones.
    """

    IDLE = 0
    UNSTABLE = 1
    SENDING_NACKS = 2
    SENDING_ACKS = 3


_SENT = {Phase.SENDING_NACKS: Vote.NACK, Phase.SENDING_ACKS: Vote.ACK}


class EvenSplit(VotingRule):
    """The voting rule for `ffsplit`. It decides again after every report or disconnect, and notifies all nodes."""

    __slots__ = ("_owed", "_phase", "_winners")

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._phase = Phase.IDLE
        self._owed: dict[NodeId, Vote] = {}  # the votes that are not sent, or not answered
        self._winners: tuple[NodeId, ...] = ()

    def refuse_list(self, member: Member, kind: ListType, nodes: tuple[NodeId, ...]) -> ErrorCode:
        return refuse_without_sender(member, kind, nodes)

    def on_config(self, member: Member, initial: bool, now: float) -> Vote:
        return Vote.ASK_LATER if initial else self._run_for(member, now)

    def on_membership(self, member: Member, report: RingReport, now: float) -> Vote | None:
        member.store(report)
        return self._run_for(member, now)

    def on_heuristics(self, member: Member, now: float) -> Vote:
        return self._run_for(member, now)

    def on_vote_requested(self, member: Member, now: float) -> Vote | ErrorCode:
        return ErrorCode.UNSUPPORTED_FOR_ALGORITHM

    def on_gone(self, member: Member, now: float) -> None:
        self._run(member, now)

    def on_vote_received(self, member: Member, seq: int, now: float) -> None:
        """Handle a node's acknowledgement of a vote. Acknowledgements of earlier decisions are ignored.

        Once all losing nodes have acknowledged their NACK, send ACK to the winning nodes.
        """
        if seq != member.seq or self._owed.get(member.node) != _SENT.get(self._phase):
            return
        self._owed.pop(member.node, None)
        if self._phase == Phase.SENDING_NACKS and Vote.NACK not in self._owed.values():
            self._send_acks(now)
        elif not self._owed:
            self._phase = Phase.IDLE

    def _run_for(self, member: Member, now: float) -> Vote:
        return self._run(None, now) if member.config and member.members else Vote.ASK_LATER

    def _run(self, leaving: Member | None, now: float) -> Vote:
        """Choose the winning partition and send the votes.

        leaving: a node that is disconnecting. It still counts as connected, but gets no vote.
        """
        members = [member for member in self.cluster.members.values() if member is not leaving]
        self._phase = Phase.UNSTABLE
        if not self._is_stable(members):
            return Vote.WAIT_FOR_REPLY
        self._winners = self._choose(members)
        self._owed = {each.node: Vote.ACK if each.node in self._winners else Vote.NACK for each in members}
        self._phase = Phase.SENDING_NACKS
        if not self._send(Vote.NACK, now):
            self._send_acks(now)
        return Vote.NO_CHANGE

    def _send_acks(self, now: float) -> None:
        self._phase = Phase.SENDING_ACKS if self._send(Vote.ACK, now) else Phase.IDLE

    def _send(self, vote: Vote, now: float) -> bool:
        """Send `vote` (ACK or NACK) to the nodes that the last decision assigned it to. Return False if none."""
        nodes = [node for node, owed in self._owed.items() if owed == vote]
        for node in nodes:
            self.cluster.send_vote(self.cluster.members[node], vote, now)
        return bool(nodes)

    def _is_stable(self, members: list[Member]) -> bool:
        """Return True if the connected nodes' reports are consistent.

        All nodes must have the same configuration, and all members of a ring must report the same ring.
        """
        if len({frozenset(member.config) for member in members}) > 1:
            return False
        connected = {member.node: (member.ring, frozenset(member.members)) for member in members}
        for ring, nodes in set(connected.values()):
            for node in nodes.intersection(connected):
                other_ring, other_nodes = connected[node]
                if other_ring != ring or not nodes <= other_nodes:
                    return False
        return True

    def _choose(self, members: list[Member]) -> tuple[NodeId, ...]:
        """Return the nodes of the winning partition, or () if no partition is large enough."""
        best: Member | None = None
        for member in members:
            if member.config and self._is_better(member, best):
                best = member
        return best.members if best else ()

    def _is_better(self, member: Member, best: Member | None) -> bool:
        """Return True if the partition of `member` beats the partition of `best`, the best candidate so far."""
        if 2 * len(member.members) != len(member.config):
            return 2 * len(member.members) > len(member.config)
        score = self.cluster.score(member.members)
        best_score = self.cluster.score(best.members) if best else (0, 0)
        if score != best_score:
            return score > best_score
        if best and all(each.keep_active for each in self.cluster.members.values()):
            had_vote, best_had_vote = member.node in self._winners, best.node in self._winners
            if had_vote != best_had_vote:
                return had_vote
        return self.cluster.preferred(member.config) in member.members
