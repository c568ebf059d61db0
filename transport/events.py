"""Defines the events that the transport reports to the layers above."""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf

from transport.ids import LinkId, NodeId, RingId


@dataclass(slots=True)
class Delivery:
    """A message that is delivered in total order.

    transitional: True if the message was delivered in a transitional configuration, while its ring was being replaced.
                  Only the members of that configuration are guaranteed to have received it too.
    tail:         the second part of the message, if this node submitted it in two parts; otherwise empty.
    """

    sender: NodeId
    payload: bytes
    ring_id: RingId
    seq: int
    transitional: bool = False
    safe: bool = False
    tail: bytes | memoryview = b""


@dataclass(frozen=True, slots=True)
class ConfigurationChange:
    """Reports a new regular or transitional ring configuration. The event is totally ordered with the messages.

    members:      the sorted node ids. In a regular configuration, these are all members of the new ring `ring_id`.
                  In a transitional one, they are the nodes that move together from the old ring `ring_id` to the next.
    joined, left: the changes since the previous regular configuration. A node that has restarted appears in both.
    incarnations: for each member, the number that identifies its current process. A restarted process counts as a new
                  member, although its node id is the same.
    answered_at:  when this node sent the last token that all members of a regular configuration have passed on.
    exclusion:    the shortest T_excl of these members in seconds; 0 if one is unknown. None of them forms a ring
                  without this node before `answered_at` + `exclusion`.
    """

    regular: bool
    ring_id: RingId
    members: tuple[NodeId, ...]
    joined: tuple[NodeId, ...] = ()
    left: tuple[NodeId, ...] = ()
    transitional_members: tuple[NodeId, ...] = ()
    incarnations: dict[NodeId, int] = field(default_factory=dict, hash=False)
    answered_at: float = field(default=-inf, compare=False)
    exclusion: float = field(default=0.0, compare=False)


@dataclass(slots=True)
class PeerMessage:
    """A message that a configured node sent only to this node, over the session between them.

    It has no place in the total order and may be lost.
    """

    sender: NodeId
    payload: bytes


@dataclass(slots=True)
class ProbeReceived:
    """A received network measurement datagram (transport/probe/) and the time at which it was read.

    The datagram has not been authenticated. The daemon answers it outside the transport, because network measurements
    use the cluster's ports but are otherwise independent of the cluster protocol.
    """

    link: LinkId
    source: tuple[str, int]
    data: bytes
    at: float


@dataclass(slots=True)
class Progress:
    """The progress values reported by the members of the current ring, in the token or in a progress datagram.

    values: for each member, the last value that it passed to `set_progress` in ring `ring_id`. These values never
            decrease. Members that have not reported a value are omitted.
    """

    ring_id: RingId
    values: dict[NodeId, int]


@dataclass(slots=True)
class Beat:
    """Proof that each node in `peers` was a member of ring `ring_id` when it processed a message from this node.

    sent_at: the time at which this node sent the message.
    """

    peers: tuple[NodeId, ...]
    ring_id: RingId
    sent_at: float


@dataclass(frozen=True, slots=True)
class PathChange:
    """A path came up or went down. `reason` is one short sentence for the log and `clusterctl link list`."""

    peer: NodeId
    link: LinkId
    up: bool
    reason: str


@dataclass(frozen=True, slots=True)
class MergingChange:
    """A request to turn the kernel's merging of received datagrams (GRO) on or off (transport/link/trains.py)."""

    merging: bool


@dataclass(frozen=True, slots=True)
class RestoreSuspected:
    """Warns that this machine may have been restored from a memory snapshot.

    `peer` reported receiving a ping that this process has not sent yet (transport/link/restore_detector.py). Unless
    that report is false, the ping was sent before the machine was restored.
    """

    peer: NodeId


@dataclass(frozen=True, slots=True)
class Persist:
    """Asks the caller to write `value` durably to the file `name`, and then to call `persisted(receipt)`."""

    receipt: int
    name: str
    value: bytes
