"""Defines the hosts, rings, messages and client requests of the scripted environment."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from cfs.replica import Replica
from cfs.tree.operations import Operation, Result
from tests.sim.disk import SimDisk
from transport.ids import RingId


@dataclass
class Sent:
    sender: int
    payload: bytes
    safe: bool
    received: set[int]


@dataclass
class Ring:
    id: RingId
    members: tuple[int, ...]
    messages: list[Sent] = field(default_factory=list)
    claims: dict[int, int] = field(default_factory=dict)
    alive: bool = True
    cut: dict[int, Any] | None = None  # once broken: node -> part; nodes of one part are connected
    token: tuple[Any, float] = (None, 0.0)  # once broken: the part that can still send on the ring, and until when

    def is_connected(self, one: int, other: int) -> bool:
        return self.cut is None or (one in self.cut and other in self.cut and self.cut[one] == self.cut[other])


@dataclass
class Attempt:
    """One operation of a client, with its time and outcome."""

    node: int
    operation: Operation
    began: float
    ended: float | None = None
    result: Result | None = None
    unknown: bool = False
    refused: str = ""


class Node:
    """One host. Its disk persists while processes start and end."""

    def __init__(self, number: int, disk: SimDisk) -> None:
        self.id = number
        self.disk = disk
        self.replica: Replica | None = None
        self.ring: Ring | None = None  # the last one installed
        self.next_ring: Ring | None = None  # formed, not yet installed
        self.ring_seq = 0  # the highest ring number that it has used
        self.gathering = False  # has noticed that its ring is broken
        self.delivered = 0  # messages of `ring` delivered
        self.queue: list[tuple[bytes, bool]] = []  # submitted, not on a ring yet
        self.life = 0
        self.shown = 0  # the highest log index a local read could have seen
        self.seen_claims: dict[int, int] = {}
        self.barrier_states: dict[int, bytes] = {}  # received on the current ring
        self.timer: float | None = None
        self.attempts: dict[bytes, Attempt] = {}
        self.barriers: dict[int, int] = {}  # token -> index that must be visible
