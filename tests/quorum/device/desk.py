"""Drives an arbiter's core with nodes that speak its protocol, in bytes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorum.device.arbiter import Arbiter
from quorum.device.events import Close, Event, ProbeDisk, SaveRecord, Send, StartTls
from quorum.device.frames import FrameSplitter
from quorum.device.types import Algorithm, TieBreaker, Vote, WitnessOffer
from quorum.device.wire import (
    KINDS,
    SUPPORTED_MESSAGES,
    SUPPORTED_OPTIONS,
    ListedNode,
    ListType,
    Message,
    MessageKind,
    decode,
    encode,
)
from transport.core import Log, SilentLog
from transport.ids import NO_RING, NodeId, RingId
from transport.witness import Reason, Stores, StoreStanding, WitnessAnswer, WitnessRecord

ORIGIN = RingId(1, 1, 9)


class Lines:
    """A Log that keeps its lines."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def _add(self, event: str, **fields: Any) -> None:
        self.lines.append(" ".join([event, *(f"{name}={value}" for name, value in fields.items())]))

    debug = info = warning = error = _add


class Desk:
    """An arbiter with a virtual clock. Its records are written at once, unless `saves` is False.

    received: client -> the messages that it has received and not yet read.
    closed:   client -> the reason.
    hangs:    no write ends, not even a probe.
    """

    def __init__(
        self,
        records: Mapping[str, bytes] | None = None,
        restarted: bool = False,
        log: Log | None = None,
        hangs: bool = False,
    ) -> None:
        self.now = 100.0
        self.arbiter = Arbiter(records or {}, self.now, log or SilentLog(), restarted)
        self.received: dict[int, list[Message]] = {}
        self.closed: dict[int, str] = {}
        self.records: dict[str, bytes] = dict(records or {})
        self.others: list[Event] = []
        self.saves = True
        self.disk_error: str | None = None
        self.hangs = hangs
        self.probes: list[ProbeDisk] = []
        self.pump()

    def pump(self) -> None:
        while (event := self.arbiter.next_event()) is not None:
            if isinstance(event, Send):
                splitter = FrameSplitter(KINDS)
                splitter.feed(event.data)
                while (frame := splitter.next_frame()) is not None:
                    self.received.setdefault(event.client, []).append(decode(frame))
            elif isinstance(event, Close):
                self.closed[event.client] = event.reason
            elif isinstance(event, SaveRecord) and self.saves and not self.hangs:
                self.save(event)
            elif isinstance(event, ProbeDisk):
                self.probes.append(event)
                if not self.hangs:
                    self.arbiter.on_saved(event.receipt, self.disk_error, self.now)
            else:
                self.others.append(event)

    def save(self, event: SaveRecord) -> None:
        if self.disk_error is None:
            self.records[event.cluster] = event.data
        self.arbiter.on_saved(event.receipt, self.disk_error, self.now)
        self.pump()

    def take(self, client: int) -> list[Message]:
        return self.received.pop(client, [])

    def send(self, client: int, *messages: Message) -> list[Message]:
        """Send messages and return those that this client has received."""
        self.arbiter.receive(client, b"".join(map(encode, messages)), self.now)
        self.pump()
        return self.take(client)

    def connect(self, client: int, certified: str = "test", cluster: str = "test") -> None:
        """Open a connection with TLS."""
        self.arbiter.on_connected(client, f"10.0.0.{client}:5", self.now)
        self.send(client, Message(MessageKind.PREINIT, seq=1, cluster=cluster), Message(MessageKind.STARTTLS, seq=2))
        assert StartTls(client) in self.others
        self.others.remove(StartTls(client))
        self.arbiter.on_secured(client, certified, self.now)

    def pass_time(self, seconds: float, *alive: Node) -> None:
        """Advance the clock. These nodes send a heartbeat twice a second."""
        end = self.now + seconds
        while self.now < end:
            self.now = min(end, self.now + 0.5, max(self.now, self.arbiter.next_timeout() or end))
            self.arbiter.handle_timeout(self.now)
            self.pump()
            for node in alive:
                node.echo()


class Node:
    """A node with a connection to the arbiter.

    votes:   the ACKs and NACKs for the present ring.
    answers: it answers every VOTE_INFO.
    infos:   the sequence numbers of the VOTE_INFOs.
    """

    def __init__(self, desk: Desk, node: NodeId, **init: Any) -> None:
        """init: fields of the INIT message that differ from the defaults."""
        self.desk, self.node, self.client = desk, node, node
        self.seq = 2
        self.votes: list[Vote] = []
        self.answers = True
        self.infos: list[int] = []
        self.explanations: list[WitnessAnswer] = []
        self.ring = RingId(4, 1)
        desk.connect(self.client)
        fields = {"algorithm": Algorithm.FFSPLIT, "heartbeat_ms": 8000, "tie_breaker": TieBreaker(), **init}
        message = Message(MessageKind.INIT, node=node, ring=self.ring, messages=SUPPORTED_MESSAGES, **fields)
        message.options = SUPPORTED_OPTIONS
        (self.init_reply,) = self.request(message)

    def request(self, message: Message) -> list[Message]:
        """Send a message. Return everything received since the last request."""
        self.seq += 1
        message.seq = self.seq
        return self.read(self.desk.send(self.client, message))

    def read(self, messages: list[Message] | None = None) -> list[Message]:
        """Note the votes among the received messages, and answer those that must be answered."""
        messages = self.desk.take(self.client) if messages is None else messages
        for message in messages:
            if message.vote in (Vote.ACK, Vote.NACK) and message.ring is not None and message.ring[:2] == self.ring[:2]:
                self.votes.append(message.vote)
            if message.answer is not None:
                self.explanations.append(message.answer)
            if message.kind == MessageKind.VOTE_INFO:
                self.infos.append(message.seq or 0)
                if self.answers:
                    self.confirm(self.infos[-1])
        return messages

    def confirm(self, info: int) -> None:
        """Answer a VOTE_INFO."""
        self.read(self.desk.send(self.client, Message(MessageKind.VOTE_INFO_REPLY, seq=info)))

    @property
    def vote(self) -> Vote | None:
        """The last vote for the present ring."""
        self.read()
        return self.votes[-1] if self.votes else None

    def echo(self) -> None:
        self.read(self.desk.send(self.client, Message(MessageKind.ECHO_REQUEST, seq=1)))

    def option(self, **fields: Any) -> list[Message]:
        return self.request(Message(MessageKind.SET_OPTION, **fields))

    def config(self, *nodes: NodeId, initial: bool = True, version: int = 1) -> Message:
        kind = ListType.INITIAL_CONFIG if initial else ListType.CHANGED_CONFIG
        return self._list(kind, nodes, config_version=version)

    def membership(self, seq: int, *nodes: NodeId, **fields: Any) -> Message:
        """Report a ring."""
        self.ring = RingId(seq, min(nodes))
        self.votes.clear()
        return self._list(ListType.MEMBERSHIP, nodes, ring=self.ring, **fields)

    def quorum(self, *nodes: NodeId) -> Message:
        return self._list(ListType.QUORUM, nodes, quorate=True)

    def heuristics(self, passed: bool) -> Message:
        return self.request(Message(MessageKind.HEURISTICS_CHANGE, heuristics=passed))[-1]

    def leave(self) -> None:
        """Close the connection."""
        self.desk.arbiter.on_disconnected(self.client, self.desk.now)
        self.desk.pump()

    def _list(self, kind: ListType, nodes: tuple[NodeId, ...], **fields: Any) -> Message:
        listed = tuple(map(ListedNode, nodes))
        messages = self.request(Message(MessageKind.NODE_LIST, list_type=kind, nodes=listed, **fields))
        return next(each for each in messages if each.kind in (MessageKind.NODE_LIST_REPLY, MessageKind.SERVER_ERROR))


class WitnessedNode(Node):
    """A node that reports its store, with a heartbeat of one second."""

    def __init__(self, desk: Desk, node: NodeId, hold: float = 2.0, **init: Any) -> None:
        super().__init__(desk, node, **{"heartbeat_ms": 1000, "witness": WitnessOffer(1, hold), **init})

    def join(self, seq: int, proofs: Mapping[NodeId, tuple[int, int] | None], total: int = 2, **fields: Any) -> Message:
        """Report a ring and its stores. proofs: member -> (era, ring seq), or None if its store is lost."""
        stores = stores_of(seq, proofs, total)
        return self.membership(seq, *proofs, stores=stores, **fields)


def recorded(reason: Reason, record: WitnessRecord, wait: float = 0.0, can_write: bool = True) -> WitnessAnswer:
    """Return the answer of an arbiter that has this record of the cluster."""
    return WitnessAnswer(reason, record, wait, can_write, True, ORIGIN)


def stores_of(seq: int, proofs: Mapping[NodeId, tuple[int, int] | None], total: int = 2) -> Stores:
    nodes = tuple(
        StoreStanding(node, 1, proof is not None, *((proof[0], RingId(proof[1], 1, 7)) if proof else (0, NO_RING)))
        for node, proof in sorted(proofs.items())
    )
    return Stores(RingId(seq, min(proofs), 7), ORIGIN, 1, total, nodes)
