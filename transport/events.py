"""Defines the events that the transport reports to the layers above."""

from __future__ import annotations

from dataclasses import dataclass, field

from transport.ids import LinkId, NodeId, RingId


@dataclass(slots=True)
class Delivery:
    """A message that is delivered in total order.

    transitional: True if delivered after the transitional configuration of its ring. Only the transitional members are
                  certain to have received the message too.
    tail:         the rest of the message, after `payload`. It is empty unless this node sent the message with a tail.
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
    """A new regular or transitional configuration, at its place in the total order.

    members:      sorted. A transitional configuration contains the members that move together from the old ring
                  `ring_id` to the next one. A regular configuration contains all members of the new ring `ring_id`.
    joined, left: the changes since the previous regular configuration. A node that restarted in between is in both.
    incarnations: the members' incarnations. A restarted process is a new member with the same id.
    """

    regular: bool
    ring_id: RingId
    members: tuple[NodeId, ...]
    joined: tuple[NodeId, ...] = ()
    left: tuple[NodeId, ...] = ()
    transitional_members: tuple[NodeId, ...] = ()
    incarnations: dict[NodeId, int] = field(default_factory=dict, hash=False)


@dataclass(slots=True)
class PeerMessage:
    """A message that a configured node sent only to this node, over the session between them.

    It has no place in the total order and may be lost.
    """

    sender: NodeId
    payload: bytes


@dataclass(slots=True)
class ProbeReceived:
    """A network measurement datagram (transport/probe/) and the time at which it was read.

    Anybody can send such a datagram. The daemon answers it outside the transport, because network measurements share
    only the ports with the cluster protocol.
    """

    link: LinkId
    source: tuple[str, int]
    data: bytes
    at: float


@dataclass(slots=True)
class Progress:
    """The progress values that the current ring's members have reported, in the token or in a progress datagram.

    values: member -> its last `set_progress` value on `ring_id`, which never decreases. Members that have not reported
            a value are omitted.
    """

    ring_id: RingId
    values: dict[NodeId, int]


@dataclass(slots=True)
class Beat:
    """Evidence that each of `peers`, while in ring `ring_id`, processed a message from this node.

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
    """`peer` reported receiving a ping that this process has not sent yet (transport/link/restore_detector.py).

    Either this machine was restored from a memory snapshot, or the peer's report is false.
    """

    peer: NodeId


@dataclass(frozen=True, slots=True)
class Persist:
    """A request to write `value` durably to the file `name`, and then to call persisted(receipt)."""

    receipt: int
    name: str
    value: bytes
