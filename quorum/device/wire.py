"""Encodes the messages between nodes and arbiters: the protocol of corosync-qnetd, and the witness extension.

A message consists of type-length-value fields in any order (docs/internals/arbiter-protocol.md). The extension's type
numbers begin at 0x7701. Receivers skip unknown fields, so corosync's own programs ignore the extension.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import Any

from quorum.device.extension import (
    MAX_NODES,
    encode_ring,
    read_answer,
    read_flag,
    read_offer,
    read_release,
    read_ring,
    read_stores,
    write_answer,
    write_numbers,
    write_offer,
    write_stores,
)
from quorum.device.frames import Frame, encode_frame
from quorum.device.types import TieBreaker, TieMode, Vote, WitnessOffer
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NodeId, RingId
from transport.witness import RecoveryClaim, Stores, WitnessAnswer


class MessageKind(IntEnum):
    """The kinds of messages."""

    PREINIT = 0
    PREINIT_REPLY = 1
    STARTTLS = 2
    INIT = 3
    INIT_REPLY = 4
    SERVER_ERROR = 5
    SET_OPTION = 6
    SET_OPTION_REPLY = 7
    ECHO_REQUEST = 8
    ECHO_REPLY = 9
    NODE_LIST = 10
    NODE_LIST_REPLY = 11
    ASK_FOR_VOTE = 12
    ASK_FOR_VOTE_REPLY = 13
    VOTE_INFO = 14
    VOTE_INFO_REPLY = 15
    HEURISTICS_CHANGE = 16
    HEURISTICS_CHANGE_REPLY = 17
    ENROLL = 0x7701
    ENROLL_REPLY = 0x7702


KINDS = frozenset(int(kind) for kind in MessageKind)
SUPPORTED_MESSAGES = tuple(range(18))
"""The kinds that real peers know. They must not see others in the list."""
SUPPORTED_OPTIONS = tuple(range(24))


class Tls(IntEnum):
    UNSUPPORTED = 0
    SUPPORTED = 1
    REQUIRED = 2


class ListType(IntEnum):
    """The kinds of node lists: the configured nodes, the ring's members, or votequorum's list of nodes."""

    INITIAL_CONFIG = 0
    CHANGED_CONFIG = 1
    MEMBERSHIP = 2
    QUORUM = 3


class NodeState(IntEnum):
    NOT_SET = 0
    MEMBER = 1
    DEAD = 2
    LEAVING = 3


class ErrorCode(IntEnum):
    """The arbiter's reasons for refusing a message."""

    NO_ERROR = 0
    UNSUPPORTED_NEEDED_MESSAGE = 1
    UNSUPPORTED_NEEDED_OPTION = 2
    TLS_REQUIRED = 3
    UNSUPPORTED_MESSAGE = 4
    MESSAGE_TOO_LONG = 5
    PREINIT_REQUIRED = 6
    OPTION_MISSING = 7
    UNEXPECTED_MESSAGE = 8
    DECODING = 9
    INTERNAL = 10
    INIT_REQUIRED = 11
    UNSUPPORTED_ALGORITHM = 12
    INVALID_HEARTBEAT = 13
    UNSUPPORTED_FOR_ALGORITHM = 14
    TIE_BREAKER_DIFFERS = 15
    ALGORITHM_DIFFERS = 16
    DUPLICATE_NODE_ID = 17
    INVALID_CONFIG_LIST = 18
    INVALID_MEMBERSHIP_LIST = 19


@dataclass(frozen=True, slots=True)
class ListedNode:
    """An entry in a node list that is sent to the arbiter. `state` is set only in lists of type QUORUM."""

    node: NodeId
    state: NodeState = NodeState.NOT_SET
    data_center: int = 0


@dataclass(slots=True)
class Message:
    """A message between a node and an arbiter. Absent fields are None; `FIELDS_OF` lists the fields of each kind.

    algorithm:  a plain integer rather than an enum, so that an unknown value can be answered with a specific error.
    heuristics: True if the node's health checks passed, False if they failed, None if it has none.
    """

    kind: MessageKind
    seq: int | None = None
    cluster: str | None = None
    tls: Tls | None = None
    certificate_required: bool | None = None
    messages: tuple[int, ...] | None = None
    options: tuple[int, ...] | None = None
    error: int | None = None
    max_request: int | None = None
    max_reply: int | None = None
    node: NodeId | None = None
    algorithms: tuple[int, ...] | None = None
    algorithm: int | None = None
    heartbeat_ms: int | None = None
    ring: RingId | None = None
    config_version: int | None = None
    list_type: ListType | None = None
    nodes: tuple[ListedNode, ...] = ()
    vote: Vote | None = None
    quorate: bool | None = None
    tie_breaker: TieBreaker | None = None
    heuristics: bool | None = None
    keep_active_partition: bool | None = None
    witness: WitnessOffer | None = None
    stores: Stores | None = None
    answer: WitnessAnswer | None = None
    confirmation: RecoveryClaim | None = None
    release: bool | None = None
    token: bytes | None = None
    request: bytes | None = None
    certificate: bytes | None = None
    authority: bytes | None = None
    refusal: str | None = None
    clock_ms: int | None = None
    stage: int | None = None

    def read(self, body: bytes) -> None:
        """Set the fields from a frame's body.

        Raises WireError at the first invalid field. The fields read before it stay set.
        """
        if not body:
            raise WireError("message without fields")
        nodes: list[ListedNode] = []
        for number, value in _split(body):
            field = _FIELDS.get(number)
            if number == _NODE_INFO:
                nodes.append(_read_listed_node(value))
                if len(nodes) > MAX_NODES:
                    raise WireError(f"too many nodes in a list (maximum {MAX_NODES})")
            elif field is not None:
                reader = Reader(value)
                setattr(self, field.name, field.read(reader))
                reader.expect_end()
        self.nodes = tuple(nodes)

    def missing(self) -> str | None:
        """Return the name of the first required field that the message lacks, or None."""
        required = _REQUIRED.get(self.kind, ())
        if self.kind == MessageKind.NODE_LIST and self.list_type is not None:
            required += _REQUIRED_IN_LIST[self.list_type]
        for name in required:
            if getattr(self, name) is None:
                return name
        return None


def encode(message: Message) -> bytes:
    """Return the message as a frame, with its fields in the order that corosync uses."""
    writer = Writer()
    for name in FIELDS_OF[message.kind]:
        if name == "nodes":
            for node in message.nodes:
                _write_field(writer, _NODE_INFO, _encode_listed_node(node))
        elif (value := getattr(message, name)) is not None:
            number = _NUMBERS[name]
            part = Writer()
            _FIELDS[number].write(part, value)
            _write_field(writer, number, part.done())
    return encode_frame(message.kind, writer.done())


def decode(frame: Frame) -> Message:
    """Decode a frame into a message.

    Raises WireError if the frame is too long or of an unknown kind, or if a field is invalid or missing.
    """
    if frame.skipped or frame.kind not in KINDS:
        raise WireError(f"unknown or too long message: kind {frame.kind}, {frame.length} bytes")
    message = Message(MessageKind(frame.kind))
    message.read(frame.body)
    missing = message.missing()
    if missing is not None:
        raise WireError(f"{message.kind.name} without {missing}")
    return message


def echo_reply(request: Frame) -> bytes:
    """Return the reply to an echo request: the same bytes, including unknown fields."""
    return encode_frame(MessageKind.ECHO_REPLY, request.body)


# --- single fields ---------------------------------------------------------------------------------------------------


def _split(data: bytes) -> Iterator[tuple[int, bytes]]:
    reader = Reader(data)
    while reader.left:
        number, size = reader.u16(), reader.u16()
        yield number, reader.raw(size)


def _write_field(writer: Writer, number: int, value: bytes) -> None:
    writer.u16(number).u16(len(value)).raw(value)


def _choice(reader: Reader, choices: Any) -> Any:
    value = reader.u8()
    try:
        return choices(value)
    except ValueError as error:
        raise WireError(f"{value} is not a valid {choices.__name__}") from error


def _read_text(reader: Reader) -> str:
    try:
        return reader.rest().decode()
    except UnicodeDecodeError as error:
        raise WireError("text is not UTF-8") from error


def _read_numbers(reader: Reader) -> tuple[int, ...]:
    if reader.left % 2:
        raise WireError(f"{reader.left} bytes are not a list of 16-bit numbers")
    return tuple(reader.u16() for _ in range(reader.left // 2))


def _read_short_ring(reader: Reader) -> RingId:
    rep = reader.u32()
    return RingId(reader.u64(), rep)


def _read_tie_breaker(reader: Reader) -> TieBreaker:
    mode: TieMode = _choice(reader, TieMode)
    node = reader.u32()
    return TieBreaker(mode, node if mode == TieMode.NODE else 0)


def _read_heuristics(reader: Reader) -> bool:
    value = reader.u8()
    if value not in (1, 2):
        raise WireError(f"{value} is not a result of heuristics")
    return value == 1


def _encode_listed_node(listed: ListedNode) -> bytes:
    writer = Writer()
    _write_field(writer, 9, listed.node.to_bytes(4, "big"))
    if listed.data_center:
        _write_field(writer, 15, listed.data_center.to_bytes(4, "big"))
    if listed.state:
        _write_field(writer, 16, bytes((listed.state,)))
    return writer.done()


def _read_listed_node(data: bytes) -> ListedNode:
    node, state, data_center = 0, NodeState.NOT_SET, 0
    for number, value in _split(data):
        reader = Reader(value)
        if number == 9:
            node = reader.u32()
        elif number == 15:
            data_center = reader.u32()
        elif number == 16:
            state = _choice(reader, NodeState)
        else:
            continue
        reader.expect_end()
    if node == 0:
        raise WireError("node list with an entry without a node id")
    return ListedNode(node, state, data_center)


# --- tables ----------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Field:
    """The name of a field in Message, and the functions that read and write its value."""

    name: str
    read: Callable[[Reader], Any]
    write: Callable[[Writer, Any], object]


_NODE_INFO = 17
_u8, _u16, _u32, _u64 = Writer.u8, Writer.u16, Writer.u32, Writer.u64


def _write_text(writer: Writer, value: str) -> None:
    writer.raw(value.encode())


_FIELDS: dict[int, _Field] = {
    0: _Field("seq", Reader.u32, _u32),
    1: _Field("cluster", _read_text, _write_text),
    2: _Field("tls", lambda reader: _choice(reader, Tls), _u8),
    3: _Field("certificate_required", read_flag, _u8),
    4: _Field("messages", _read_numbers, write_numbers),
    5: _Field("options", _read_numbers, write_numbers),
    6: _Field("error", Reader.u16, _u16),
    7: _Field("max_request", Reader.u32, _u32),
    8: _Field("max_reply", Reader.u32, _u32),
    9: _Field("node", Reader.u32, _u32),
    10: _Field("algorithms", _read_numbers, write_numbers),
    11: _Field("algorithm", Reader.u16, _u16),
    12: _Field("heartbeat_ms", Reader.u32, _u32),
    13: _Field("ring", _read_short_ring, lambda writer, ring: writer.u32(ring.rep).u64(ring.seq)),
    14: _Field("config_version", Reader.u64, _u64),
    18: _Field("list_type", lambda reader: _choice(reader, ListType), _u8),
    19: _Field("vote", lambda reader: _choice(reader, Vote), _u8),
    20: _Field("quorate", read_flag, _u8),
    21: _Field("tie_breaker", _read_tie_breaker, lambda writer, each: writer.u8(each.mode).u32(each.node)),
    22: _Field("heuristics", _read_heuristics, lambda writer, passed: writer.u8(1 if passed else 2)),
    23: _Field("keep_active_partition", read_flag, _u8),
    0x7701: _Field("witness", read_offer, write_offer),
    0x7702: _Field("stores", read_stores, write_stores),
    0x7703: _Field("answer", read_answer, write_answer),
    0x7704: _Field(
        "confirmation",
        lambda reader: RecoveryClaim(reader.u32(), read_ring(reader), reader.u16()),
        lambda writer, each: writer.u32(each.era).raw(encode_ring(each.ring)).u16(each.node),
    ),
    0x7705: _Field("release", read_release, lambda writer, _value: writer),
    0x7711: _Field("token", Reader.rest, Writer.raw),
    0x7712: _Field("request", Reader.rest, Writer.raw),
    0x7713: _Field("certificate", Reader.rest, Writer.raw),
    0x7714: _Field("authority", Reader.rest, Writer.raw),
    0x7715: _Field("refusal", _read_text, _write_text),
    0x7716: _Field("clock_ms", Reader.u64, _u64),
    0x7717: _Field("stage", Reader.u8, Writer.u8),
}
_NUMBERS = {field.name: number for number, field in _FIELDS.items()}

FIELDS_OF: dict[MessageKind, tuple[str, ...]] = {
    MessageKind.PREINIT: ("seq", "cluster"),
    MessageKind.PREINIT_REPLY: ("seq", "tls", "certificate_required"),
    MessageKind.STARTTLS: ("seq",),
    MessageKind.INIT: (
        *("seq", "messages", "options", "node", "algorithm", "heartbeat_ms", "tie_breaker", "ring"),
        "witness",
    ),
    MessageKind.INIT_REPLY: (
        *("error", "messages", "options", "seq", "max_request", "max_reply", "algorithms"),
        "witness",
    ),
    MessageKind.SERVER_ERROR: ("seq", "error"),
    MessageKind.SET_OPTION: ("seq", "heartbeat_ms", "keep_active_partition", "witness"),
    MessageKind.SET_OPTION_REPLY: ("seq", "heartbeat_ms", "keep_active_partition"),
    MessageKind.ECHO_REQUEST: ("seq", "release"),
    MessageKind.ECHO_REPLY: ("seq", "release"),
    MessageKind.NODE_LIST: (
        *("seq", "list_type", "config_version", "ring", "quorate", "nodes", "heuristics"),
        *("stores", "confirmation"),
    ),
    MessageKind.NODE_LIST_REPLY: ("seq", "list_type", "ring", "vote", "answer"),
    MessageKind.ASK_FOR_VOTE: ("seq",),
    MessageKind.ASK_FOR_VOTE_REPLY: ("seq", "vote", "ring"),
    MessageKind.VOTE_INFO: ("seq", "vote", "ring", "answer"),
    MessageKind.VOTE_INFO_REPLY: ("seq",),
    MessageKind.HEURISTICS_CHANGE: ("seq", "heuristics"),
    MessageKind.HEURISTICS_CHANGE_REPLY: ("seq", "vote", "ring", "heuristics"),
    MessageKind.ENROLL: ("seq", "cluster", "token", "request", "certificate", "stage"),
    MessageKind.ENROLL_REPLY: ("seq", "certificate", "authority", "refusal", "clock_ms", "stage"),
}
"""The fields of each kind, in the order in which real peers send them."""

_REQUIRED: dict[MessageKind, tuple[str, ...]] = {
    MessageKind.PREINIT: ("cluster",),
    MessageKind.PREINIT_REPLY: ("seq", "tls", "certificate_required"),
    MessageKind.INIT: ("node", "algorithm", "heartbeat_ms", "tie_breaker", "ring"),
    MessageKind.INIT_REPLY: ("error", "messages", "options", "seq", "max_request", "max_reply", "algorithms"),
    MessageKind.SERVER_ERROR: ("error",),
    MessageKind.ECHO_REQUEST: ("seq",),
    MessageKind.ECHO_REPLY: ("seq",),
    MessageKind.NODE_LIST: ("seq", "list_type"),
    MessageKind.NODE_LIST_REPLY: ("seq", "list_type", "ring", "vote"),
    MessageKind.ASK_FOR_VOTE: ("seq",),
    MessageKind.ASK_FOR_VOTE_REPLY: ("seq", "vote", "ring"),
    MessageKind.VOTE_INFO: ("seq", "vote", "ring"),
    MessageKind.VOTE_INFO_REPLY: ("seq",),
    MessageKind.HEURISTICS_CHANGE: ("seq", "heuristics"),
    MessageKind.HEURISTICS_CHANGE_REPLY: ("seq", "vote", "ring", "heuristics"),
    MessageKind.ENROLL: ("seq", "cluster", "request"),
    MessageKind.ENROLL_REPLY: ("seq",),
}
_REQUIRED_IN_LIST: dict[ListType, tuple[str, ...]] = {
    ListType.INITIAL_CONFIG: (),
    ListType.CHANGED_CONFIG: (),
    ListType.MEMBERSHIP: ("ring",),
    ListType.QUORUM: ("quorate",),
}
