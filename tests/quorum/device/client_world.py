"""Runs a DeviceClient against a scripted arbiter, without sockets."""

from __future__ import annotations

from quorum.device.client import DeviceClient
from quorum.device.client_events import ClientEvent, Connect, Disconnect, RunHeuristics, Send, StartTls, VoteChanged
from quorum.device.frames import FrameSplitter
from quorum.device.options import DeviceOptions
from quorum.device.types import Algorithm, Vote, WitnessOffer
from quorum.device.wire import (
    KINDS,
    SUPPORTED_MESSAGES,
    SUPPORTED_OPTIONS,
    Message,
    MessageKind,
    Tls,
    decode,
    encode,
)
from transport.core import Log, SilentLog
from transport.ids import RingId
from transport.witness import Stores, StoreStanding, WitnessAnswer

OPTIONS = DeviceOptions(host="arbiter")
RING = RingId(4, 1, 77)
HOLD = 2.0


def stores_of(ring: RingId, *nodes: int) -> Stores:
    return Stores(ring, RingId(1, 1, 1), 1, 2, tuple(StoreStanding(node, 1, True) for node in nodes))


def reply_to(message: Message, witness: bool = True) -> Message | None:
    """Return the reply of an arbiter that does not vote."""
    seq = message.seq
    match message.kind:
        case MessageKind.PREINIT:
            return Message(MessageKind.PREINIT_REPLY, seq=seq, tls=Tls.SUPPORTED, certificate_required=True)
        case MessageKind.INIT:
            return Message(
                MessageKind.INIT_REPLY,
                seq=seq,
                error=0,
                messages=SUPPORTED_MESSAGES,
                options=SUPPORTED_OPTIONS,
                max_request=32768,
                max_reply=32768,
                algorithms=tuple(Algorithm),
                witness=WitnessOffer() if witness else None,
            )
        case MessageKind.SET_OPTION:
            keep = message.keep_active_partition
            return Message(
                MessageKind.SET_OPTION_REPLY, seq=seq, heartbeat_ms=message.heartbeat_ms, keep_active_partition=keep
            )
        case MessageKind.ECHO_REQUEST:
            return Message(MessageKind.ECHO_REPLY, seq=seq)
        case MessageKind.NODE_LIST:
            ring = message.ring or RING
            return Message(
                MessageKind.NODE_LIST_REPLY, seq=seq, list_type=message.list_type, ring=ring, vote=Vote.NO_CHANGE
            )
    return None


class ScriptedArbiter:
    """One client, and the messages it has sent. `now` is the time of both.

    witness:      the arbiter supports the witness extension.
    delay:        the round trip in seconds.
    paused_until: the arbiter's process is paused until then. Its kernel still accepts connections.
    """

    def __init__(
        self, options: DeviceOptions = OPTIONS, witness: bool = True, delay: float = 0.0, log: Log | None = None
    ) -> None:
        self.has_lease = True
        self.client = DeviceClient(1, "test", options, HOLD, lambda _: self.has_lease, bytes, 0.0, log or SilentLog())
        self.witness, self.delay = witness, delay
        self.now = self.paused_until = 0.0
        self.received: list[Message] = []
        self.events: list[ClientEvent] = []
        self.answers = True
        self._splitter = FrameSplitter(KINDS)
        self._replies: list[tuple[float, bytes]] = []

    def start(self, ring: RingId = RING, *members: int) -> None:
        """Let the client connect and report one ring."""
        nodes = members or (1, 2)
        self.client.set_config(7, [1, 2], self.now)
        self.client.set_quorum(True, nodes, [1, 2], self.now)
        self.client.set_membership(ring, nodes, stores_of(ring, *nodes), self.now)
        self.run(0.001 + 8 * self.delay)

    def run(self, seconds: float) -> None:
        """Advance the time, run the timers, and deliver the arbiter's replies."""
        end = self.now + seconds
        self._collect()
        while True:
            due = [when for when, _ in self._replies]
            timeout = self.client.next_timeout()
            times = [when for when in (*due, timeout) if when is not None and when <= end]
            if not times:
                break
            self.now = max(self.now, min(times))
            if timeout is not None and self.now >= timeout:
                self.client.handle_timeout(self.now)
            while self._replies and self._replies[0][0] <= self.now:
                self.client.receive(self._replies.pop(0)[1], self.now)
            self._collect()
        self.now = end

    def vote(self, vote: Vote, ring: RingId = RING, answer: WitnessAnswer | None = None) -> None:
        """Send an unsolicited vote."""
        self.tell(Message(MessageKind.VOTE_INFO, seq=1, vote=vote, ring=ring, answer=answer))

    def tell(self, message: Message) -> None:
        self.client.receive(encode(message), self.now)
        self._collect()

    def kinds(self) -> list[MessageKind]:
        """Return the kinds of the messages since the last call."""
        found = [message.kind for message in self.received]
        self.received.clear()
        return found

    def last(self, kind: type[ClientEvent]) -> ClientEvent:
        return next(event for event in reversed(self.events) if isinstance(event, kind))

    @property
    def casts(self) -> bool:
        """True if the client counts the arbiter's vote now."""
        vote = self.client.vote
        return vote.cast and self.now < vote.valid_until

    def _collect(self) -> None:
        while (event := self.client.next_event()) is not None:
            self.events.append(event)
            match event:
                case Connect():
                    self._splitter = FrameSplitter(KINDS)
                    self._replies.clear()
                    if self.answers:
                        self.client.on_connected(self.now)
                case StartTls():
                    self.client.on_secured(self.now)
                case Disconnect():
                    self._replies.clear()
                case Send():
                    self._splitter.feed(event.data)
                case RunHeuristics() | VoteChanged():
                    pass
            while (frame := self._splitter.next_frame()) is not None:
                message = decode(frame)
                self.received.append(message)
                reply = reply_to(message, self.witness)
                if reply is not None and self.answers:
                    self._replies.append((max(self.now, self.paused_until) + self.delay, encode(reply)))
