"""Encodes the messages that the quorum service sends on the ring.

Every message starts with a u8 version and a u8 kind. Integers are big-endian. During the synchronization barrier, each
member sends its state as one NodeInfo. The content is based on votequorum's messages, but the layout is different.

    1 NodeInfo       u32 votes, u32 expected, u16 flags, u16 newcomer, u32 device votes, text device name;
                     if DEVICE_SHARED is set, the ring id follows: u64 seq, u16 representative, u32 incarnation
    2 SetExpected    u32 value
    3 SetVotes       u16 node, u32 value
    4 CancelWait     no fields
    5 Configured     u32 value, u32 votes
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntFlag

from quorum.options import MAX_VOTES
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NO_RING, NodeId, RingId

VERSION = 1
MAX_NAME = 255
_NODE_INFO, _SET_EXPECTED, _SET_VOTES, _CANCEL_WAIT, _CONFIGURED = 1, 2, 3, 4, 5


class Flag(IntFlag):
    """The flags in a node's quorum report (NodeInfo).

    WAITING:       the node is waiting for all nodes (votequorum's wait_for_all_status).
    FIRST:         the node has been alone since it started.
    DEVICE_SHARED: the node has received the quorum device's vote, and that vote counts for all members of its ring.
    """

    NONE = 0
    QUORATE = 1
    LEAVING = 2
    WAITING = 4
    FIRST = 8
    DEVICE_REGISTERED = 16
    DEVICE_ALIVE = 32
    DEVICE_CAST = 64
    MASTER_WINS = 128
    DEVICE_SHARED = 256


@dataclass(frozen=True, slots=True)
class NodeInfo:
    """A node's report of its own votes and quorum state.

    newcomer:     the id of a configured node that the sender does not count because it has never joined; 0 if none.
    device_votes: the votes of the quorum device, or 0 if there is no device.
    device_name:  the name of the quorum device; "" while no device is registered on the sender.
    device_ring:  the ring whose members share the device's vote (DEVICE_SHARED).
    """

    votes: int
    expected: int
    flags: Flag
    newcomer: NodeId = 0
    device_votes: int = 0
    device_name: str = ""
    device_ring: RingId = NO_RING


@dataclass(frozen=True, slots=True)
class SetExpected:
    """An operator's request to set the expected votes of all members to `value`."""

    value: int


@dataclass(frozen=True, slots=True)
class SetVotes:
    """An operator's request to set the votes of `node` to `value`."""

    node: NodeId
    value: int


@dataclass(frozen=True, slots=True)
class CancelWait:
    """An operator's request to stop waiting for all nodes, on every member."""


@dataclass(frozen=True, slots=True)
class Configured:
    """Announces new vote counts after the sender's configuration has changed, or after nodes were declared lost.

    value: the new expected votes, or 0 if unchanged.
    votes: the sender's own votes.
    """

    value: int
    votes: int


Message = NodeInfo | SetExpected | SetVotes | CancelWait | Configured


def encode(message: Message) -> bytes:
    writer = Writer().u8(VERSION)
    if isinstance(message, NodeInfo):
        writer.u8(_NODE_INFO).u32(message.votes).u32(message.expected).u16(message.flags).u16(message.newcomer)
        writer.u32(message.device_votes).text(message.device_name)
        if message.flags & Flag.DEVICE_SHARED:
            ring = message.device_ring
            writer.u64(ring.seq).u16(ring.rep).u32(ring.incarnation)
    elif isinstance(message, SetExpected):
        writer.u8(_SET_EXPECTED).u32(message.value)
    elif isinstance(message, SetVotes):
        writer.u8(_SET_VOTES).u16(message.node).u32(message.value)
    elif isinstance(message, Configured):
        writer.u8(_CONFIGURED).u32(message.value).u32(message.votes)
    else:
        writer.u8(_CANCEL_WAIT)
    return writer.done()


def decode(data: bytes) -> Message:
    """Decode one message. Raises WireError."""
    reader = Reader(data)
    version, kind = reader.u8(), reader.u8()
    if version != VERSION:
        raise WireError(f"unsupported quorum message version {version}, expected {VERSION}")
    message: Message
    if kind == _NODE_INFO:
        votes, expected = _votes(reader), _votes(reader)
        flags, newcomer = Flag(reader.u16() & 0x1FF), reader.u16()
        device_votes, name = _votes(reader), reader.text(MAX_NAME)
        ring = RingId(reader.u64(), reader.u16(), reader.u32()) if flags & Flag.DEVICE_SHARED else NO_RING
        message = NodeInfo(votes, expected, flags, newcomer, device_votes, name, ring)
    elif kind == _SET_EXPECTED:
        message = SetExpected(_votes(reader, at_least=1))
    elif kind == _SET_VOTES:
        message = SetVotes(reader.u16(), _votes(reader))
    elif kind == _CANCEL_WAIT:
        message = CancelWait()
    elif kind == _CONFIGURED:
        message = Configured(_votes(reader), _votes(reader))
    else:
        raise WireError(f"unknown quorum message kind {kind}")
    return message


def _votes(reader: Reader, at_least: int = 0) -> int:
    value = reader.u32()
    if not at_least <= value <= MAX_VOTES:
        raise WireError(f"invalid number of votes {value}, expected {at_least} to {MAX_VOTES}")
    return value
