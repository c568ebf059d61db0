"""Fuzzes the arbiter's core: several connections of two clusters send anything, in any order.

No input may cause an exception, and a client's input may only cause a bounded number of events.
"""

from __future__ import annotations

from typing import Any

from quorum.device.arbiter import Arbiter
from quorum.device.events import Enroll, EnrollReply, ProbeDisk, SaveRecord, StartTls
from quorum.device.types import TieBreaker, TieMode, WitnessOffer
from quorum.device.wire import ListedNode, ListType, Message, MessageKind, encode
from tests.fuzz.draws import Draws
from tests.fuzz.mutation import changed
from transport.core import SilentLog
from transport.ids import RingId
from transport.witness import Reason as WitnessReason
from transport.witness import RecoveryClaim, Stores, StoreStanding, WitnessAnswer

MAX_STEPS = 80
MAX_EVENTS = 4000
CLIENTS = 4
KINDS = (*MessageKind, *(MessageKind.NODE_LIST,) * 20, *(MessageKind.VOTE_INFO_REPLY,) * 8)
CLUSTERS = ("a", "A", "b", "")


class Habits:
    """The values that most messages of one run have in common, so that the nodes form a cluster."""

    def __init__(self, draw: Draws) -> None:
        self.algorithm = draw.below(4)
        self.witness = WitnessOffer(1, 2.0) if draw.flag() else None
        self.seq = 4

    def ring(self, draw: Draws) -> RingId:
        """Return the newest ring, a newer one, or an older one."""
        self.seq += draw.byte() < 80
        return RingId(max(0, self.seq - (draw.byte() < 32)), draw.of((1, 1, 2)), 0)


def arbiter(data: bytes) -> None:
    """Open and close connections, send messages, and let writes succeed or fail."""
    draw = Draws(data)
    habits = Habits(draw)
    now = 100.0
    core = Arbiter({"a": draw.blob(60)} if draw.flag() else {}, now, SilentLog(), draw.flag())
    for client in range(CLIENTS):
        _connect(core, client, "a", now)
        core.receive(client, encode(_message(draw, client, habits, MessageKind.INIT)), now)
    saving: list[SaveRecord | ProbeDisk] = []
    for _ in range(MAX_STEPS):
        if not draw.more:
            break
        client = draw.below(CLIENTS)
        match draw.below(16):
            case 0:
                core.on_disconnected(client, now)
                core.on_connected(client, "10.0.0.1:5", now)
            case 1:
                core.on_disconnected(client, now)
                _connect(core, client, draw.of(CLUSTERS), now)
            case 2:
                now += draw.of((0.01, 0.5, 1.0, 2.0, 30.0))
                core.handle_timeout(now)
            case 3 | 4 if saving:
                save = saving.pop()
                core.on_saved(save.receipt, draw.of((None, None, None, "disk full")), now)
                if draw.byte() < 16 and isinstance(save, SaveRecord):
                    core = Arbiter({save.cluster: save.data}, now, SilentLog())
            case 5:
                core.on_saved(draw.byte(), None, now)
                core.answer_enrollment(client, EnrollReply(0.0, b"C", b"A", draw.of(("", "no"))), now)
            case _:
                message = encode(_message(draw, client, habits, draw.of(KINDS)))
                core.receive(client, changed(draw, [message]) if draw.byte() < 32 else message, now)
        saving = (saving + _events(core))[-5:]
        core.status()


def _connect(core: Arbiter, client: int, certified: str, now: float) -> None:
    core.on_connected(client, "10.0.0.1:5", now)
    core.receive(
        client, encode(Message(MessageKind.PREINIT, cluster="a")) + encode(Message(MessageKind.STARTTLS, seq=1)), now
    )
    core.on_secured(client, certified, now)


def _events(core: Arbiter) -> list[SaveRecord | ProbeDisk]:
    saves = []
    for _ in range(MAX_EVENTS):
        event = core.next_event()
        if event is None:
            return saves
        assert isinstance(event, StartTls | Enroll | SaveRecord | ProbeDisk) or event.client < CLIENTS
        if isinstance(event, SaveRecord | ProbeDisk):
            saves.append(event)
    raise AssertionError("one message leads to endless events")


def _stores(draw: Draws, ring: RingId, nodes: tuple[int, ...]) -> Stores:
    standings = tuple(
        StoreStanding(node, draw.of((1, 1, 1, 0, 2)), draw.byte() < 200, draw.byte() < 16, RingId(draw.below(16), 1))
        for node in nodes
    )
    return Stores(ring, RingId(1, 1, draw.byte() < 16), 1, draw.of((4, 4, 2, 3, 0)), standings)


def _message(draw: Draws, client: int, habits: Habits, kind: MessageKind) -> Message:
    """Return a valid message. Its values mostly match those of the other nodes."""
    own, ring = client + 1, habits.ring(draw)
    nodes = tuple(node for node in range(1, CLIENTS + 1) if node == own or draw.flag())
    fields: dict[str, Any] = {
        "node": own if draw.byte() < 240 else draw.below(5),
        "ring": ring,
        "cluster": "a" if draw.byte() < 240 else draw.of(CLUSTERS),
        "algorithm": habits.algorithm if draw.byte() < 240 else draw.below(5),
        "heartbeat_ms": draw.of((1000, 1000, 1000, 999, 8000, 120_001)) if draw.byte() < 64 else 1000,
        "tie_breaker": TieBreaker(TieMode.NODE, 2) if draw.byte() < 16 else TieBreaker(),
        "witness": habits.witness,
        "list_type": draw.of((ListType.MEMBERSHIP, *ListType)),
        "nodes": tuple(map(ListedNode, nodes)),
        "config_version": draw.below(4),
        "quorate": draw.flag(),
        "heuristics": draw.of((None, True, False)),
        "keep_active_partition": draw.flag(),
        "stores": _stores(draw, ring, nodes) if habits.witness else None,
        "confirmation": RecoveryClaim(draw.below(4), ring, draw.below(4)) if draw.byte() < 16 else None,
        "release": draw.of((None, None, None, True)),
        "answer": WitnessAnswer(WitnessReason.VOTED),
        "request": b"R",
    }
    return Message(kind, seq=draw.below(9), **fields)
