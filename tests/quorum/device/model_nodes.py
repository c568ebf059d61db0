"""Defines the state of the abstract nodes that test the arbiter (chaos.py)."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from math import inf

from quorum.device.frames import FrameSplitter
from quorum.device.wire import KINDS
from tests.quorum.device.model_store import Log
from transport.ids import NO_RING, NodeId, RingId


@dataclass(eq=False, slots=True)
class Ring:
    """A ring, as all its members see it.

    installed: the members that have installed it. Verdicts need all of them.
    casts:     node -> the time until which the others count its vote.
    primary:   the log of the open primary, None while none is open.
    on_disk:   member -> how much of the primary's log it has on disk.
    """

    id: RingId
    members: frozenset[NodeId]
    installed: set[NodeId] = field(default_factory=set)
    casts: dict[NodeId, float] = field(default_factory=dict)
    primary: Log | None = None
    on_disk: dict[NodeId, int] = field(default_factory=dict)

    @property
    def is_complete(self) -> bool:
        return len(self.installed) == len(self.members)


@dataclass(eq=False, slots=True)
class Connection:
    """A connection to the arbiter: messages in flight, with the time of their arrival.

    sent: sequence number -> the time at which the request was sent.
    """

    client: int
    opened: float
    up: deque[tuple[float, bytes]] = field(default_factory=deque)
    down: deque[tuple[float, bytes]] = field(default_factory=deque)
    splitter: FrameSplitter = field(default_factory=lambda: FrameSplitter(KINDS))
    sent: dict[int, float] = field(default_factory=dict)
    answered: float = -inf
    running: bool = False


@dataclass(eq=False, slots=True)
class Node:
    """One node.

    seq:      the highest ring seq that it has seen; survives a restart.
    answered: other node -> when this node last answered it.
    beats:    other node -> when it last answered this node in the present ring.
    voted:    the ring for which it has the arbiter's vote.
    good_at:  when the newest request that the arbiter answered was sent.
    sick:     its disk keeps its content, but stores nothing more.
    away:     it gives way: it stays in a ring of its own, without quorum or a connection to the arbiter.
    """

    id: NodeId
    sick: bool = False
    away: bool = False
    disk: Log | None = ()
    up: bool = True
    paused_until: float = 0.0
    seq: int = 0
    ring: Ring | None = None
    answered: dict[NodeId, float] = field(default_factory=dict)
    beats: dict[NodeId, float] = field(default_factory=dict)
    connection: Connection | None = None
    next_connect: float = 0.0
    next_echo: float = 0.0
    request: int = 0
    voted: RingId = NO_RING
    good_at: float = -inf
    reported: tuple[object, ...] | None = None
