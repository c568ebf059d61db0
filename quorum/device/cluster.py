"""Holds what the arbiter knows about the connected nodes of one cluster, and sends them votes."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from quorum.device.events import Event, Send
from quorum.device.types import SILENT_HEARTBEATS, Algorithm, TieBreaker, TieMode, Vote, WitnessOffer
from quorum.device.wire import Message, MessageKind, encode
from transport.ids import NO_RING, NodeId, RingId
from transport.token_bucket import TokenBucket
from transport.witness import RecoveryClaim, Stores, WitnessAnswer

MAX_HOLD = 240.0
"""The maximum of `Member.hold`, whatever the node asks for."""
MAX_WORK, WORK_PER_SECOND = 10_000_000, 1_000_000
"""The list entries that the decisions about one cluster may examine at once, and on average.

A million take about 0.1 s. A ring of 64 nodes needs less than half of the maximum to form.
"""


@dataclass(frozen=True, slots=True)
class RingReport:
    """A node's report of its ring. Only nodes with the witness extension send `stores` and `confirmation`."""

    seq: int
    ring: RingId
    nodes: tuple[NodeId, ...]
    heuristics: bool | None = None
    stores: Stores | None = None
    confirmation: RecoveryClaim | None = None


@dataclass(slots=True)
class Member:
    """The arbiter's state for one connected node.

    client:       the number of the node's connection.
    ring:         the last ring that the node has reported.
    config:       the configured nodes; empty until the node has reported them.
    members:      the members of the node's ring; empty until the node has reported them.
    heartbeat:    the heartbeat interval in seconds.
    keep_active:  True if the node requests that ties go to the partition that already has the vote.
    seq:          the sequence number of the last VOTE_INFO message sent to the node.
    vote, since:  the last ACK or NACK, and when the vote last changed.
    voted_ring:   with the witness extension, the ring to which the last vote applies.
    released:     True if the node has given up the vote. It does not count the vote again until it reports a ring.
    answer:       with the witness extension, the explanation of the last vote, or of why the vote is delayed.
    """

    client: int
    address: str
    node: NodeId
    ring: RingId
    heartbeat: float
    since: float
    witness: WitnessOffer | None = None
    config: tuple[NodeId, ...] = ()
    config_version: int | None = None
    members: tuple[NodeId, ...] = ()
    heuristics: bool | None = None
    keep_active: bool = False
    stores: Stores | None = None
    seq: int = 0
    vote: Vote | None = None
    voted_ring: RingId = NO_RING
    released: bool = False
    answer: WitnessAnswer | None = None

    def store(self, report: RingReport) -> None:
        self.ring, self.members, self.heuristics = report.ring, report.nodes, report.heuristics
        self.stores, self.released = report.stores, False

    @property
    def hold(self) -> float:
        """The number of seconds for which the node may still count the arbiter's vote after its last message."""
        longest = self.witness.hold if self.witness else 0.0
        return min(MAX_HOLD, max(longest, SILENT_HEARTBEATS * self.heartbeat))

    def record_vote(self, vote: Vote, now: float) -> None:
        if vote in (Vote.ACK, Vote.NACK) and vote != self.vote:
            self.vote, self.since = vote, now


class Cluster:
    """The connected nodes of one cluster, in order of node id."""

    __slots__ = ("_events", "_work", "algorithm", "members", "name", "tie_breaker")

    def __init__(self, name: str, events: deque[Event]) -> None:
        self.name = name
        self.algorithm = Algorithm.FFSPLIT
        self.tie_breaker = TieBreaker()
        self.members: dict[NodeId, Member] = {}
        self._events = events
        self._work = TokenBucket(WORK_PER_SECOND, MAX_WORK, 0.0)

    def may_decide(self, now: float) -> bool:
        """Return False if this cluster has used up its share of the arbiter's processor time."""
        lists = sum(len(each.config) + 2 * len(each.members) for each in self.members.values())
        return self._work.take(now, lists)

    def add(self, member: Member) -> None:
        self.members[member.node] = member
        self.members = dict(sorted(self.members.items()))

    def send(self, member: Member, message: Message) -> None:
        self._events.append(Send(member.client, encode(message)))

    def send_vote(self, member: Member, vote: Vote, now: float, answer: WitnessAnswer | None = None) -> None:
        """Send an unsolicited vote to a node. The node acknowledges it with the sequence number `member.seq`."""
        member.seq += 1
        member.record_vote(vote, now)
        self.send(member, Message(MessageKind.VOTE_INFO, seq=member.seq, vote=vote, ring=member.ring, answer=answer))

    def score(self, nodes: tuple[NodeId, ...]) -> tuple[int, int]:
        """Return the score of the partition `nodes` and its number of connected nodes.

        Each connected node scores 2 if its heuristics passed, 0 if they failed, and 1 if it has none.
        """
        present = [self.members[node] for node in nodes if node in self.members]
        return sum(1 if each.heuristics is None else 2 * each.heuristics for each in present), len(present)

    def preferred(self, nodes: tuple[NodeId, ...]) -> NodeId:
        """Return the node whose partition wins a tie.

        Depending on the tie breaker, this is a configured node id, or the lowest or highest id in `nodes`. `nodes` must
        not be empty.
        """
        if self.tie_breaker.mode == TieMode.NODE:
            return self.tie_breaker.node
        return min(nodes) if self.tie_breaker.mode == TieMode.LOWEST else max(nodes)
