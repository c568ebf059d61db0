"""Holds the state shared by the parts of a node's Totem core: identity, settings, queues and counters."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from transport.config import TotemConfig
from transport.core import Entropy, Log
from transport.events import Beat, ConfigurationChange, Delivery, Persist, Progress
from transport.floor import Floor
from transport.ids import NodeId, RingId
from transport.totem.packing import Backlog, Unpacker
from transport.totem.ring import Ring
from transport.totem.stats import Send, Stats

Event = Delivery | ConfigurationChange | Progress | Beat | Persist
DEFAULT_FRAME = 1300  # bytes per Totem frame until the link layer reports its budget


@dataclass(slots=True)
class RingContext:
    """The state shared by all parts of one node's Totem core.

    nodes:    the configured nodes and their votes, this node included.
    name:     returns a node's name for log lines.
    sites:    the site of each configured node that has one.
    rotation: the token's rotation without rests or load. It is exact at the member that lets the token rest, and too
              low at the others. It outlives a ring, because a ring that is too slow ends within a few rotations.
    """

    me: NodeId
    incarnation: int
    config: TotemConfig
    nodes: dict[NodeId, int]
    entropy: Entropy
    log: Log
    backlog: Backlog
    out: deque[Send] = field(default_factory=deque)
    events: deque[Event] = field(default_factory=deque)
    stats: Stats = field(default_factory=Stats)
    frame_budget: int = DEFAULT_FRAME
    name: Callable[[NodeId], str] = "n{}".format
    sites: dict[NodeId, str] = field(default_factory=dict)
    rotation: Floor = field(default_factory=Floor)

    def format_names(self, nodes: Iterable[NodeId]) -> str:
        return ", ".join(self.name(node) for node in nodes)

    def has_majority(self, nodes: Iterable[NodeId]) -> bool:
        """Return True if these nodes have more than half of all configured votes."""
        return 2 * sum(self.nodes[node] for node in nodes if node in self.nodes) > sum(self.nodes.values())

    def random_fraction(self) -> float:
        """Return a random number in [0, 1), for jitter."""
        return int.from_bytes(self.entropy(2), "big") / 65536


@dataclass(slots=True)
class Installed:
    """The last ring that this node installed. Every recovery attempt starts from this state.

    incarnations: the members' incarnations. Like `stamps`, they come from the ring's commit token.
    obligations:  the nodes whose messages this node must deliver even after a gap in the sequence. This node has
                  confirmed, in an earlier recovery attempt, that it has all their messages. The set is kept until
                  the next ring is installed.
    """

    ring: Ring
    incarnations: dict[NodeId, int]
    stamps: dict[NodeId, int]
    unpacker: Unpacker = field(default_factory=Unpacker)
    obligations: set[NodeId] = field(default_factory=set)

    @property
    def ring_id(self) -> RingId:
        return self.ring.ring_id

    @property
    def members(self) -> tuple[NodeId, ...]:
        return self.ring.members
