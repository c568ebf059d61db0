"""Tests the order of the steps, the errors, and the limits of a connection."""

from __future__ import annotations

from time import process_time
from typing import Any

import pytest

from quorum.device.arbiter import MAX_CONNECTIONS
from quorum.device.events import Enroll, EnrollReply, StartTls
from quorum.device.frames import encode_frame
from quorum.device.session import BURST
from quorum.device.types import Algorithm, TieBreaker, TieMode, WitnessOffer
from quorum.device.wire import ErrorCode, ListType, Message, MessageKind, Tls, encode
from tests.quorum.device.desk import Desk, Lines, Node, WitnessedNode
from transport.ids import RingId

PREINIT = Message(MessageKind.PREINIT, seq=1, cluster="test")


def init(**fields: Any) -> Message:
    values = {"node": 1, "ring": RingId(4, 1), "heartbeat_ms": 8000, "tie_breaker": TieBreaker(), "algorithm": 1}
    return Message(MessageKind.INIT, seq=3, **{**values, **fields})


def in_clear() -> Desk:
    desk = Desk()
    desk.arbiter.on_connected(1, "10.0.0.1:5", desk.now)
    return desk


def test_the_preinit_reply_requires_tls() -> None:
    (reply,) = in_clear().send(1, PREINIT)
    assert (reply.seq, reply.tls, reply.certificate_required) == (1, Tls.REQUIRED, True)


def test_the_bytes_behind_starttls_are_returned() -> None:
    desk = in_clear()
    desk.arbiter.receive(1, encode(PREINIT) + encode(Message(MessageKind.STARTTLS, seq=2)) + b"hello", desk.now)
    desk.pump()
    assert desk.others == [StartTls(1, b"hello")]


@pytest.mark.parametrize(
    ("messages", "error"),
    [
        ([Message(MessageKind.STARTTLS, seq=2)], ErrorCode.PREINIT_REQUIRED),
        ([Message(MessageKind.PREINIT, seq=2)], ErrorCode.OPTION_MISSING),
        ([PREINIT, init()], ErrorCode.TLS_REQUIRED),
        ([PREINIT, Message(MessageKind.ECHO_REQUEST, seq=2)], ErrorCode.TLS_REQUIRED),
        ([PREINIT, Message(MessageKind.ENROLL, seq=2)], ErrorCode.TLS_REQUIRED),
        ([Message(MessageKind.VOTE_INFO, seq=2)], ErrorCode.UNEXPECTED_MESSAGE),
    ],
)
def test_errors_before_tls(messages: list[Message], error: ErrorCode) -> None:
    reply = in_clear().send(1, *messages)[-1]
    assert (reply.kind, reply.error) == (MessageKind.SERVER_ERROR, error)


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (encode_frame(18, b"x"), ErrorCode.UNSUPPORTED_MESSAGE),
        (encode_frame(18, b""), ErrorCode.UNSUPPORTED_MESSAGE),
        (encode_frame(MessageKind.INIT, bytes(32763)), ErrorCode.MESSAGE_TOO_LONG),
        (encode_frame(MessageKind.INIT, bytes(32762)), ErrorCode.DECODING),
        (encode_frame(MessageKind.PREINIT, b""), ErrorCode.DECODING),
    ],
)
def test_invalid_frames_get_an_error(data: bytes, error: ErrorCode) -> None:
    """The connection stays open, and the next message is processed."""
    desk = in_clear()
    desk.arbiter.receive(1, data + encode(PREINIT), desk.now)
    desk.pump()
    assert [reply.error for reply in desk.take(1)] == [error, None]


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"node": None}, ErrorCode.OPTION_MISSING),
        ({"ring": None}, ErrorCode.OPTION_MISSING),
        ({"heartbeat_ms": None}, ErrorCode.OPTION_MISSING),
        ({"tie_breaker": None}, ErrorCode.OPTION_MISSING),
        ({"algorithm": None}, ErrorCode.OPTION_MISSING),
        ({"heartbeat_ms": 999}, ErrorCode.INVALID_HEARTBEAT),
        ({"heartbeat_ms": 120_001}, ErrorCode.INVALID_HEARTBEAT),
        ({"algorithm": 4}, ErrorCode.UNSUPPORTED_ALGORITHM),
        ({"tie_breaker": None, "algorithm": 4}, ErrorCode.UNSUPPORTED_ALGORITHM),  # the later check counts
        ({"tie_breaker": TieBreaker(TieMode.HIGHEST)}, ErrorCode.TIE_BREAKER_DIFFERS),
        ({"algorithm": Algorithm.LMS}, ErrorCode.ALGORITHM_DIFFERS),
        ({"witness": WitnessOffer()}, ErrorCode.ALGORITHM_DIFFERS),
        ({"node": 9}, ErrorCode.DUPLICATE_NODE_ID),
        ({}, ErrorCode.NO_ERROR),
    ],
)
def test_an_invalid_or_conflicting_init_is_refused(fields: dict[str, Any], error: ErrorCode) -> None:
    """After a refused INIT, another one may follow."""
    desk = Desk()
    Node(desk, 9)
    desk.connect(1)
    (reply,) = desk.send(1, init(**fields))
    assert (reply.kind, reply.seq, reply.error) == (MessageKind.INIT_REPLY, 3, error)
    assert (reply.max_request, reply.algorithms, reply.witness is None) == (
        32768,
        (0, 1, 2, 3),
        "witness" not in fields,
    )
    (reply,) = desk.send(1, init())
    assert reply.error == (ErrorCode.NO_ERROR if error else ErrorCode.DUPLICATE_NODE_ID)


@pytest.mark.parametrize("certified", ["other", ""])
def test_a_certificate_of_another_cluster_ends_the_connection(certified: str) -> None:
    desk = Desk()
    desk.connect(1, certified)
    assert desk.send(1, init()) == []
    assert desk.closed == {1: "no certificate of this cluster"}


def test_the_case_of_the_name_does_not_matter() -> None:
    desk = Desk()
    desk.connect(1, "Test")
    assert desk.send(1, init())[0].error == ErrorCode.NO_ERROR
    assert desk.arbiter.status().clusters[0].name == "Test"


@pytest.mark.parametrize(
    ("message", "error"),
    [
        (Message(MessageKind.STARTTLS), ErrorCode.UNEXPECTED_MESSAGE),
        (Message(MessageKind.NODE_LIST), ErrorCode.OPTION_MISSING),
        (Message(MessageKind.NODE_LIST, list_type=ListType.MEMBERSHIP), ErrorCode.OPTION_MISSING),
        (Message(MessageKind.NODE_LIST, list_type=ListType.QUORUM), ErrorCode.OPTION_MISSING),
        (Message(MessageKind.HEURISTICS_CHANGE), ErrorCode.OPTION_MISSING),
        (Message(MessageKind.SET_OPTION, heartbeat_ms=1), ErrorCode.INVALID_HEARTBEAT),
    ],
)
def test_errors_after_init(message: Message, error: ErrorCode) -> None:
    node = Node(Desk(), 1)
    (reply,) = node.request(message)
    assert (reply.kind, reply.seq, reply.error) == (MessageKind.SERVER_ERROR, node.seq, error)


def test_a_connection_belongs_to_one_node() -> None:
    """If it introduced another one, the first could never leave the cluster."""
    desk = Desk()
    desk.connect(1)
    assert desk.send(1, init())[0].error == ErrorCode.NO_ERROR
    assert desk.send(1, init(node=2))[0].error == ErrorCode.DUPLICATE_NODE_ID
    desk.arbiter.on_disconnected(1, desk.now)
    desk.connect(2)
    assert desk.send(2, init())[0].error == ErrorCode.NO_ERROR


def test_requests_before_init_are_refused() -> None:
    desk = Desk()
    desk.connect(1)
    assert desk.send(1, Message(MessageKind.ECHO_REQUEST, seq=1))[0].error == ErrorCode.INIT_REQUIRED


def test_the_reply_contains_the_requested_options() -> None:
    node = Node(Desk(), 1)
    (reply,) = node.option(heartbeat_ms=3000)
    assert (reply.heartbeat_ms, reply.keep_active_partition) == (3000, None)


def test_a_silent_node_is_disconnected_after_one_and_a_half_heartbeats() -> None:
    desk = Desk()
    node = Node(desk, 1)
    node.option(heartbeat_ms=3000)
    desk.pass_time(4.4)
    assert desk.closed == {}
    desk.pass_time(0.2)
    assert desk.closed == {1: "no message for too long"}
    assert desk.arbiter.status().clusters == ()


def test_messages_that_waited_during_a_pause_do_not_count() -> None:
    """The arbiter was suspended. Its clients have given it up meanwhile."""
    desk = Desk()
    Node(desk, 1)
    desk.now += 20
    assert desk.send(1, Message(MessageKind.ECHO_REQUEST, seq=1)) == []
    assert desk.closed == {1: "no message for too long"}


def test_half_a_message_does_not_keep_a_connection_open() -> None:
    desk = in_clear()
    for _ in range(7):
        desk.now += 5
        desk.arbiter.receive(1, b"\0", desk.now)
    desk.pump()
    assert 1 in desk.closed


@pytest.mark.parametrize("kind", [MessageKind.ASK_FOR_VOTE, MessageKind.ECHO_REQUEST])
def test_a_node_that_sends_too_much_is_disconnected(kind: MessageKind) -> None:
    """Cheap messages count too, because a flood of them would delay the votes of other clusters."""
    desk = Desk()
    desk.connect(1)
    desk.send(1, init(), *[Message(kind, seq=1)] * (BURST - 3))
    assert desk.closed == {}
    desk.send(1, Message(kind, seq=1))
    assert desk.closed == {1: "too many messages"}


@pytest.mark.parametrize("frame", [encode(PREINIT), encode_frame(999, b"")], ids=["known", "unknown"])
def test_a_stranger_that_sends_too_much_is_disconnected(frame: bytes) -> None:
    """The limit applies from the first message."""
    desk = in_clear()
    desk.arbiter.receive(1, frame * BURST, desk.now)
    desk.pump()
    assert desk.closed == {}
    desk.arbiter.receive(1, frame, desk.now)
    desk.pump()
    assert desk.closed == {1: "too many messages"}


def test_the_number_of_connections_is_limited() -> None:
    """Later ones are refused, and the nodes keep theirs."""
    desk = Desk()
    for client in range(MAX_CONNECTIONS + 2):
        desk.arbiter.on_connected(client, "10.0.0.9", desk.now)
    desk.pump()
    assert desk.closed == dict.fromkeys((MAX_CONNECTIONS, MAX_CONNECTIONS + 1), "too many connections")
    assert desk.arbiter.status().connections == MAX_CONNECTIONS


def test_a_reused_number_ends_the_earlier_connection() -> None:
    desk = Desk()
    Node(desk, 1)
    desk.arbiter.on_connected(1, "10.0.0.2:5", desk.now)
    assert desk.arbiter.status().clusters == ()


def test_a_host_without_a_certificate_can_only_enroll() -> None:
    """A host without a certificate may only ask for one."""
    desk = Desk()
    desk.connect(1, certified="")
    request = Message(MessageKind.ENROLL, seq=3, cluster="lab", token=b"T", request=b"R")
    desk.send(1, request)
    assert desk.others == [Enroll(1, "lab", False, b"T", b"R")]
    assert desk.send(1, request)[0].error == ErrorCode.UNEXPECTED_MESSAGE  # the first one is not answered yet
    desk.arbiter.answer_enrollment(1, EnrollReply(1.5, b"C", b"A"), desk.now)
    desk.pump()
    assert desk.take(1) == [Message(MessageKind.ENROLL_REPLY, seq=3, certificate=b"C", authority=b"A", clock_ms=1500)]


def test_a_refused_enrollment_returns_the_reason() -> None:
    desk = Desk()
    desk.connect(1)
    desk.send(1, Message(MessageKind.ENROLL, seq=3, cluster="test", request=b"R"))
    assert desk.others == [Enroll(1, "test", True, b"", b"R")]
    desk.arbiter.answer_enrollment(1, EnrollReply(1.5, refusal="no"), desk.now)
    desk.pump()
    assert desk.take(1) == [Message(MessageKind.ENROLL_REPLY, seq=3, refusal="no", clock_ms=1500)]


def test_each_connection_is_reported_once() -> None:
    log = Lines()
    desk = Desk(log=log)
    desk.arbiter.on_connected(1, "10.0.0.1:5", desk.now)
    for _ in range(50):
        desk.send(1, init())
    assert log.lines == ["arbiter: message refused: TLS_REQUIRED address=10.0.0.1:5"]


def test_no_flood_costs_much_time() -> None:
    """A large cluster is connected, and one node sends each message as often as it can."""
    desk = Desk()
    nodes = [WitnessedNode(desk, node) for node in range(1, 65)]
    proofs = {node.node: (0, 4) for node in nodes}
    for node in nodes:
        node.join(8, proofs, 64)
    started = process_time()
    for message in (
        Message(MessageKind.VOTE_INFO_REPLY, seq=1),
        Message(MessageKind.ECHO_REQUEST, seq=1, release=True),
    ):
        desk.arbiter.receive(1, encode(message) * 4000, desk.now)
    desk.arbiter.receive(1, encode(Message(MessageKind.SET_OPTION, seq=1)) * 4000, desk.now)
    desk.pump()
    assert 1 in desk.closed
    assert process_time() - started < 5.0


@pytest.mark.slow
def test_one_cluster_cannot_occupy_the_arbiter() -> None:
    """Its decisions are as expensive as possible: many nodes report long lists. All its nodes together are limited."""
    desk = Desk()
    listed = range(1, 1025)
    nodes = [Node(desk, node) for node in listed[:8]]
    for node in nodes:
        node.config(*listed)
        node.membership(8, *listed)
    for node in nodes:
        message = Message(MessageKind.HEURISTICS_CHANGE, seq=1, heuristics=True)
        desk.arbiter.receive(node.client, encode(message) * (BURST - 10), desk.now)
    desk.pump()
    assert len(desk.closed) > 2


@pytest.mark.slow
def test_a_heartbeat_does_not_examine_all_connections() -> None:
    desk = Desk()
    for client in range(1, MAX_CONNECTIONS + 1):
        desk.connect(client, f"c{client}", f"c{client}")
        desk.send(client, init())
    started = process_time()
    for client in range(1, MAX_CONNECTIONS + 1):
        desk.send(client, Message(MessageKind.ECHO_REQUEST, seq=1))
        desk.arbiter.next_timeout()
    assert process_time() - started < 0.8
