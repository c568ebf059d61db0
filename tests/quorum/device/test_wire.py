"""Tests the encoding of arbiter messages against bytes recorded from real corosync peers, and with random input."""

from __future__ import annotations

from dataclasses import fields

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.device.extension import MAX_NODES
from quorum.device.frames import MAX_FRAME, Frame, FrameSplitter, encode_frame
from quorum.device.types import TieBreaker, TieMode, Vote, WitnessOffer
from quorum.device.wire import (
    FIELDS_OF,
    KINDS,
    SUPPORTED_MESSAGES,
    SUPPORTED_OPTIONS,
    ErrorCode,
    ListedNode,
    ListType,
    Message,
    MessageKind,
    NodeState,
    Tls,
    decode,
    echo_reply,
    encode,
)
from transport.errors import WireError
from transport.ids import RingId
from transport.witness import Reason, RecoveryClaim, Stores, StoreStanding, WitnessAnswer, WitnessRecord

LISTS = (
    "0004 0024 0000 0001 0002 0003 0004 0005 0006 0007 0008 0009 000a 000b 000c 000d 000e 000f 0010 0011"
    "0005 0030 0000 0001 0002 0003 0004 0005 0006 0007 0008 0009 000a 000b 000c 000d 000e 000f 0010 0011"
    "          0012 0013 0014 0015 0016 0017"
)
NODES = (ListedNode(1), ListedNode(2))
ENTRIES = "0011 0008 0009 0004 00000001  0011 0008 0009 0004 00000002"
MEMBERS = (ListedNode(1, NodeState.MEMBER), ListedNode(2, NodeState.MEMBER))


def init(**changes: object) -> Message:
    fields = {"algorithm": 1, "tie_breaker": TieBreaker(), "ring": RingId(4, 1), "heartbeat_ms": 8000, **changes}
    return Message(
        MessageKind.INIT,
        seq=3,
        messages=SUPPORTED_MESSAGES,
        options=SUPPORTED_OPTIONS,
        node=1,
        **fields,  # type: ignore[arg-type]
    )


def init_reply(error: ErrorCode) -> Message:
    return Message(
        MessageKind.INIT_REPLY,
        seq=3,
        error=error,
        messages=SUPPORTED_MESSAGES,
        options=SUPPORTED_OPTIONS,
        max_request=MAX_FRAME,
        max_reply=MAX_FRAME,
        algorithms=(0, 1, 2, 3),
    )


def node_list(seq: int, kind: ListType, **fields: object) -> Message:
    return Message(MessageKind.NODE_LIST, seq=seq, list_type=kind, **{"nodes": NODES, **fields})  # type: ignore[arg-type]


def list_reply(seq: int, kind: ListType, ring: int, vote: Vote) -> Message:
    return Message(MessageKind.NODE_LIST_REPLY, seq=seq, list_type=kind, ring=RingId(ring, 1), vote=vote)


RECORDED: list[tuple[Message, str]] = [
    (Message(MessageKind.PREINIT, seq=1, cluster="test"), "0000 00000010  0000 0004 00000001  0001 0004 74657374"),
    (
        Message(MessageKind.PREINIT_REPLY, seq=1, tls=Tls.SUPPORTED, certificate_required=True),
        "0001 00000012  0000 0004 00000001  0002 0001 01  0003 0001 01",
    ),
    (Message(MessageKind.STARTTLS, seq=2), "0002 00000008  0000 0004 00000002"),
    (
        init(),
        f"0003 00000093  0000 0004 00000003 {LISTS} 0009 0004 00000001  000b 0002 0001  000c 0004 00001f40"
        "0015 0005 01 00000000  000d 000c 00000001 0000000000000004",
    ),
    (
        init(algorithm=3, tie_breaker=TieBreaker(TieMode.NODE, 2)),
        f"0003 00000093  0000 0004 00000003 {LISTS} 0009 0004 00000001  000b 0002 0003  000c 0004 00001f40"
        "0015 0005 03 00000002  000d 000c 00000001 0000000000000004",
    ),
    (
        init_reply(ErrorCode.NO_ERROR),
        f"0004 00000086  0006 0002 0000 {LISTS} 0000 0004 00000003  0007 0004 00008000  0008 0004 00008000"
        "000a 0008 0000 0001 0002 0003",
    ),
    (
        init_reply(ErrorCode.DUPLICATE_NODE_ID),
        f"0004 00000086  0006 0002 0011 {LISTS} 0000 0004 00000003  0007 0004 00008000  0008 0004 00008000"
        "000a 0008 0000 0001 0002 0003",
    ),
    (
        Message(MessageKind.SET_OPTION, seq=4, keep_active_partition=True),
        "0006 0000000d  0000 0004 00000004  0017 0001 01",
    ),
    (
        Message(MessageKind.SET_OPTION_REPLY, seq=4, keep_active_partition=True),
        "0007 0000000d  0000 0004 00000004  0017 0001 01",
    ),
    (
        Message(MessageKind.SET_OPTION, seq=4, heartbeat_ms=5000, keep_active_partition=True),
        "0006 00000015  0000 0004 00000004  000c 0004 00001388  0017 0001 01",
    ),
    (
        node_list(5, ListType.INITIAL_CONFIG, config_version=7),
        f"000a 00000031  0000 0004 00000005  0012 0001 00  000e 0008 0000000000000007 {ENTRIES}",
    ),
    (
        list_reply(5, ListType.INITIAL_CONFIG, 4, Vote.ASK_LATER),
        "000b 00000022  0000 0004 00000005  0012 0001 00  000d 000c 00000001 0000000000000004  0013 0001 03",
    ),
    (node_list(5, ListType.CHANGED_CONFIG), f"000a 00000025  0000 0004 00000005  0012 0001 01 {ENTRIES}"),
    (
        node_list(6, ListType.MEMBERSHIP, ring=RingId(8, 1)),
        f"000a 00000035  0000 0004 00000006  0012 0001 02  000d 000c 00000001 0000000000000008 {ENTRIES}",
    ),
    (
        node_list(6, ListType.MEMBERSHIP, ring=RingId(8, 1), heuristics=True),
        f"000a 0000003a  0000 0004 00000006  0012 0001 02  000d 000c 00000001 0000000000000008 {ENTRIES}0016 0001 01",
    ),
    (
        Message(MessageKind.VOTE_INFO, seq=1, vote=Vote.ACK, ring=RingId(8, 1)),
        "000e 0000001d  0000 0004 00000001  0013 0001 01  000d 000c 00000001 0000000000000008",
    ),
    (Message(MessageKind.VOTE_INFO_REPLY, seq=1), "000f 00000008  0000 0004 00000001"),
    (
        list_reply(6, ListType.MEMBERSHIP, 8, Vote.NO_CHANGE),
        "000b 00000022  0000 0004 00000006  0012 0001 02  000d 000c 00000001 0000000000000008  0013 0001 05",
    ),
    (
        node_list(7, ListType.QUORUM, quorate=False, nodes=MEMBERS),
        "000a 00000034  0000 0004 00000007  0012 0001 03  0014 0001 00"
        "0011 000d 0009 0004 00000001 0010 0001 01  0011 000d 0009 0004 00000002 0010 0001 01",
    ),
    (
        list_reply(7, ListType.QUORUM, 8, Vote.NO_CHANGE),
        "000b 00000022  0000 0004 00000007  0012 0001 03  000d 000c 00000001 0000000000000008  0013 0001 05",
    ),
    (Message(MessageKind.ASK_FOR_VOTE, seq=8), "000c 00000008  0000 0004 00000008"),
    (
        Message(MessageKind.SERVER_ERROR, seq=8, error=ErrorCode.UNSUPPORTED_FOR_ALGORITHM),
        "0005 0000000e  0000 0004 00000008  0006 0002 000e",
    ),
    (
        Message(MessageKind.ASK_FOR_VOTE_REPLY, seq=7, vote=Vote.ACK, ring=RingId(12, 1)),
        "000d 0000001d  0000 0004 00000007  0013 0001 01  000d 000c 00000001 000000000000000c",
    ),
    (Message(MessageKind.HEURISTICS_CHANGE, seq=9, heuristics=True), "0010 0000000d  0000 0004 00000009  0016 0001 01"),
    (
        Message(MessageKind.HEURISTICS_CHANGE_REPLY, seq=9, vote=Vote.NO_CHANGE, ring=RingId(8, 1), heuristics=True),
        "0011 00000022  0000 0004 00000009  0013 0001 05  000d 000c 00000001 0000000000000008  0016 0001 01",
    ),
    (Message(MessageKind.ECHO_REQUEST, seq=1), "0008 00000008  0000 0004 00000001"),
    (Message(MessageKind.ECHO_REPLY, seq=1), "0009 00000008  0000 0004 00000001"),
]
"""Messages that real corosync-qnetd 3.0.3 and corosync-qdevice exchanged."""

RING = RingId(0x1A8, 2, 0xC0FFEE)
RING_BYTES = "00000000000001a8 00000002 00c0ffee"
STORES = Stores(RING, RingId(1, 1, 7), 3, 2, (StoreStanding(1, 1, True, 1, RING), StoreStanding(2, 1, False)))
EXTENSION: list[tuple[Message, str]] = [
    (
        Message(MessageKind.SET_OPTION, seq=4, heartbeat_ms=1000, witness=WitnessOffer(1, 1.75)),
        "0006 0000001a  0000 0004 00000004  000c 0004 000003e8  7701 0006 0001 000006d6",
    ),
    (
        node_list(6, ListType.MEMBERSHIP, ring=RingId(0x1A8, 2), nodes=(), stores=STORES),
        "000a 00000085  0000 0004 00000006  0012 0001 02  000d 000c 00000002 00000000000001a8"
        f"7702 0064 {RING_BYTES} 0000000000000001 00000001 00000007 0000000000000003 00000002 0002"
        f"0001 00000001 01 00000001 {RING_BYTES}  0002 00000001 00 00000000 0000000000000000 00000000 00000000",
    ),
    (
        node_list(6, ListType.MEMBERSHIP, ring=RingId(1, 2), nodes=(), confirmation=RecoveryClaim(2, RING, 1)),
        "000a 00000037  0000 0004 00000006  0012 0001 02  000d 000c 00000002 0000000000000001"
        f"7704 0016 00000002 {RING_BYTES} 0001",
    ),
    (
        Message(
            MessageKind.VOTE_INFO,
            seq=2,
            vote=Vote.NACK,
            ring=RingId(8, 1),
            answer=WitnessAnswer(Reason.NO_HOLDER, WitnessRecord(1, RING, (2,)), 1.5),
        ),
        "000e 0000003e  0000 0004 00000002  0013 0001 02  000d 000c 00000001 0000000000000008"
        f"7703 001d 01 00000001 {RING_BYTES} 0001 0002 000005dc",
    ),
    (
        Message(
            MessageKind.VOTE_INFO,
            seq=2,
            vote=Vote.NO_CHANGE,
            ring=RingId(8, 1),
            answer=WitnessAnswer(Reason.VOTED, WitnessRecord(1, RING), 0.0, False, True, RING),
        ),
        "000e 0000004e  0000 0004 00000002  0013 0001 05  000d 000c 00000001 0000000000000008"
        f"7703 002d 00 00000001 {RING_BYTES} 0000 00000000 02 01 {RING_BYTES}",
    ),
    (Message(MessageKind.ECHO_REQUEST, seq=9, release=True), "0008 0000000c  0000 0004 00000009  7705 0000"),
    (
        Message(MessageKind.ENROLL, seq=1, cluster="lab", token=b"\1\2", request=b"\x30"),
        "7701 0000001a  0000 0004 00000001  0001 0003 6c6162  7711 0002 0102  7712 0001 30",
    ),
    (
        Message(MessageKind.ENROLL_REPLY, seq=1, certificate=b"C", authority=b"A"),
        "7702 00000012  0000 0004 00000001  7713 0001 43  7714 0001 41",
    ),
    (
        Message(MessageKind.ENROLL_REPLY, seq=1, refusal="no"),
        "7702 0000000e  0000 0004 00000001  7715 0002 6e6f",
    ),
]


def frames_of(data: bytes, limit: int = MAX_FRAME) -> list[Frame]:
    splitter = FrameSplitter(KINDS, limit)
    splitter.feed(data)
    found = []
    while (frame := splitter.next_frame()) is not None:
        found.append(frame)
    return found


@pytest.mark.parametrize(("message", "text"), RECORDED + EXTENSION)
def test_golden_bytes(message: Message, text: str) -> None:
    data = bytes.fromhex(text)
    assert encode(message).hex() == data.hex()
    assert [decode(frame) for frame in frames_of(data)] == [message]


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        (MessageKind.STARTTLS, ""),  # a message needs at least one field
        (MessageKind.STARTTLS, "0000 0003 000001"),  # a wrong length
        (MessageKind.STARTTLS, "0000 0005 0000000100"),
        (MessageKind.STARTTLS, "0000 0004 000001"),  # truncated
        (MessageKind.STARTTLS, "000000"),
        (
            MessageKind.VOTE_INFO,
            "0000 0004 00000001  0013 0001 00  000d 000c 00000001 0000000000000008",
        ),  # no such vote
        (MessageKind.NODE_LIST, "0000 0004 00000001  0012 0001 04"),  # no such list
        (MessageKind.NODE_LIST, "0000 0004 00000001  0012 0001 00  0011 0008 0009 0004 00000000"),  # node 0
        (MessageKind.NODE_LIST, "0000 0004 00000001  0012 0001 00  0011 0000"),
        (MessageKind.NODE_LIST, "0000 0004 00000001  0012 0001 02"),  # a membership without a ring
        (MessageKind.NODE_LIST, "0000 0004 00000001  0012 0001 03"),  # a quorum list that is neither quorate nor not
        (MessageKind.HEURISTICS_CHANGE, "0000 0004 00000001  0016 0001 00"),
        (MessageKind.PREINIT, "0001 0001 ff"),
        (MessageKind.INIT, "0015 0005 04 00000000"),
        (MessageKind.PREINIT_REPLY, "0002 0001 03"),
        (MessageKind.INIT_REPLY, "0004 0003 000000"),
    ],
)
def test_refused_fields(kind: MessageKind, text: str) -> None:
    (frame,) = frames_of(encode_frame(kind, bytes.fromhex(text)))
    with pytest.raises(WireError):
        decode(frame)


def test_unsorted_or_repeated_stores_are_refused() -> None:
    twice = Stores(RING, RING, 1, 2, (STORES.nodes[0], STORES.nodes[0]))
    (frame,) = frames_of(encode(node_list(1, ListType.MEMBERSHIP, ring=RING, stores=twice)))
    with pytest.raises(WireError):
        decode(frame)


def test_a_list_of_too_many_nodes_is_refused() -> None:
    nodes = tuple(ListedNode(1) for _ in range(MAX_NODES + 1))
    (frame,) = frames_of(encode(node_list(1, ListType.CHANGED_CONFIG, nodes=nodes)))
    with pytest.raises(WireError):
        decode(frame)


def test_unknown_fields_are_skipped_and_the_last_of_a_repeated_field_counts() -> None:
    body = bytes.fromhex("7fff 0002 0102  0000 0004 00000001  0000 0004 00000002")
    assert decode(Frame(MessageKind.STARTTLS, len(body), body)) == Message(MessageKind.STARTTLS, seq=2)


def test_the_fields_before_an_invalid_one_are_read() -> None:
    """The arbiter's error message contains the sequence number of the message that it could not decode."""
    message = Message(MessageKind.HEURISTICS_CHANGE)
    with pytest.raises(WireError):
        message.read(bytes.fromhex("0000 0004 00000009  0016 0001 00"))
    assert message.seq == 9


def test_later_versions_may_extend_the_witness_fields() -> None:
    """Additional bytes are ignored, and an unknown reason is reported as such."""
    offer = bytes.fromhex("7701 0008 0002 000006d6 1234")
    assert decode(Frame(MessageKind.SET_OPTION, len(offer), offer)).witness == WitnessOffer(2, 1.75)
    answer = bytes.fromhex(f"7703 002e fe 00000001 {RING_BYTES} 0000 00000000 03 01 {RING_BYTES} ff")
    message = Message(MessageKind.VOTE_INFO)
    message.read(answer)
    assert message.answer == WitnessAnswer(Reason.UNKNOWN, WitnessRecord(1, RING), 0.0, None, True, RING)


def test_an_echo_returns_unknown_fields() -> None:
    body = bytes.fromhex("0000 0004 00000001 7fff 0001 01")
    assert echo_reply(Frame(MessageKind.ECHO_REQUEST, len(body), body)) == bytes.fromhex("0009 0000000d") + body


def test_every_field_has_a_place_in_a_message() -> None:
    """Otherwise `encode` would drop it silently."""
    placed = {name for names in FIELDS_OF.values() for name in names}
    assert placed == {field.name for field in fields(Message)} - {"kind"}
    assert set(FIELDS_OF) == set(MessageKind)


@pytest.mark.slow
@given(st.data())
def test_frames_survive_any_split(data: st.DataObject) -> None:
    """Long and unknown frames are reported once, in order, however the bytes arrive."""
    valid = [bytes.fromhex(text) for _, text in RECORDED[:3]]
    unknown, long = encode_frame(0x1234, bytes(50)), encode_frame(MessageKind.INIT, bytes(55))
    stream = b"".join(data.draw(st.lists(st.sampled_from([*valid, unknown, long]), max_size=6)))
    expected = frames_of(stream, limit=60)
    splitter, found = FrameSplitter(KINDS, limit=60), []
    while stream:
        size = data.draw(st.integers(1, 100))
        splitter.feed(stream[:size])
        stream = stream[size:]
        while (frame := splitter.next_frame()) is not None:
            found.append(frame)
    assert found == expected
    assert splitter.take_rest() == b""


def test_the_longest_frame_passes_and_a_longer_one_is_not_buffered() -> None:
    longest = encode_frame(MessageKind.INIT, bytes(MAX_FRAME - 6))
    assert [frame.skipped for frame in frames_of(longest)] == [False]
    splitter = FrameSplitter(KINDS)
    splitter.feed(bytes.fromhex("0003 ffffffff") + bytes(1000))
    assert splitter.next_frame() is None
    assert splitter.take_rest() == b""


def test_bytes_behind_starttls_are_not_consumed() -> None:
    """A client may send its TLS hello in the same segment."""
    splitter = FrameSplitter(KINDS)
    splitter.feed(encode(Message(MessageKind.STARTTLS, seq=2)) + b"\x16\x03\x01hello")
    assert splitter.next_frame() == Frame(MessageKind.STARTTLS, 8, bytes.fromhex("0000 0004 00000002"))
    assert splitter.take_rest() == b"\x16\x03\x01hello"


@given(
    st.sampled_from(sorted(MessageKind)),
    st.sampled_from(RECORDED + EXTENSION),
    st.binary(max_size=60),
    st.integers(0, 99),
)
def test_any_bytes_raise_only_wire_errors(kind: MessageKind, known: tuple[Message, str], noise: bytes, at: int) -> None:
    body = bytes.fromhex(known[1])[6:]
    body = body[:at] + noise + body[at + len(noise) :]
    try:
        message = decode(Frame(kind, len(body), body))
    except WireError:
        return
    assert encode(decode(frames_of(encode(message))[0])) == encode(message)
