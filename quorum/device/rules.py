"""Defines the interface of the voting rules, and the rule of the algorithm `test`."""

from __future__ import annotations

from quorum.device.cluster import Cluster, Member, RingReport
from quorum.device.types import Vote
from quorum.device.wire import ErrorCode, ListType
from transport.ids import NodeId


class VotingRule:
    """Decides which nodes of one cluster get the arbiter's vote.

    The `on_*` methods handle events from the cluster's nodes. If the node expects a reply, the method returns the vote
    to put in that reply, or an error code. The default implementations leave all votes unchanged.
    """

    __slots__ = ("cluster",)

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def refuse_list(self, member: Member, kind: ListType, nodes: tuple[NodeId, ...]) -> ErrorCode:
        """Return the reason why a node list is invalid, or NO_ERROR. An invalid list is not stored."""
        return ErrorCode.NO_ERROR

    def on_option(self, member: Member, now: float) -> None:
        """Handle a possible change of the node's heartbeat interval or another option."""

    def on_config(self, member: Member, initial: bool, now: float) -> Vote:
        """Handle a node's report of its configuration, which is already stored in `member.config`.

        initial: True for the first such report on this connection.
        """
        return Vote.NO_CHANGE

    def on_membership(self, member: Member, report: RingReport, now: float) -> Vote | None:
        """Store a ring report and return the vote for the reply, or None if the reply will be sent later."""
        raise NotImplementedError

    def on_quorum_list(self, member: Member, now: float) -> Vote:
        """Handle a node's report of its quorum state, which lists the nodes that votequorum counts."""
        return Vote.NO_CHANGE

    def on_heuristics(self, member: Member, now: float) -> Vote:
        """Handle a new result in `member.heuristics`."""
        return Vote.NO_CHANGE

    def on_vote_requested(self, member: Member, now: float) -> Vote | ErrorCode:
        raise NotImplementedError

    def on_vote_received(self, member: Member, seq: int, now: float) -> None:
        """Handle the node's confirmation that it has received the VOTE_INFO with number `seq`."""

    def on_message(self, member: Member, now: float) -> None:
        """Handle the arrival of any message from the node. This runs before the handler for the message's kind.

        The arbiter will answer the message.
        """

    def on_release(self, member: Member, now: float) -> None:
        """Handle the node's notice that it no longer counts the arbiter's vote."""

    def on_gone(self, member: Member, now: float) -> None:
        """Handle the end of the node's connection. `member` is removed from the cluster after this call."""

    def next_timeout(self) -> float | None:
        return None

    def handle_timeout(self, now: float) -> None:
        """Handle the voting rule's timers that have expired (see `next_timeout`)."""


class VoteForAll(VotingRule):
    """The voting rule for `test`: every node gets the vote, so there is no protection against split brain."""

    __slots__ = ()

    def on_membership(self, member: Member, report: RingReport, now: float) -> Vote | None:
        member.store(report)
        return Vote.ACK

    def on_vote_requested(self, member: Member, now: float) -> Vote | ErrorCode:
        return Vote.ACK


def refuse_without_sender(member: Member, kind: ListType, nodes: tuple[NodeId, ...]) -> ErrorCode:
    """Return an error code if a node's configuration or membership list omits the node itself, otherwise NO_ERROR."""
    if member.node in nodes or kind == ListType.QUORUM:
        return ErrorCode.NO_ERROR
    return ErrorCode.INVALID_MEMBERSHIP_LIST if kind == ListType.MEMBERSHIP else ErrorCode.INVALID_CONFIG_LIST
