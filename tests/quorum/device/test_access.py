"""Tests who may speak for a cluster at its arbiter, and the file with the cluster's key."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from quorum.device import clusters
from quorum.device.credentials import MAX_BYTES, DeviceCredentials, with_node
from quorum.device.events import Enroll, EnrollReply
from quorum.device.extension import MAX_NODES
from quorum.device.heartbeat import LONGEST, SHORTEST
from quorum.device.types import WitnessOffer
from quorum.device.wire import ErrorCode, Message, MessageKind, encode
from tests.quorum.device.desk import Desk, Node, stores_of
from tests.quorum.device.test_session import PREINIT, in_clear, init
from transport.errors import WireError
from transport.witness import Reason, WitnessAnswer, WitnessRecord


def block(label: bytes, content: bytes) -> bytes:
    return b"-----BEGIN %s-----\n%s\n-----END %s-----\n" % (label, content, label)


TOO_MANY = tuple(range(1, MAX_NODES + 2))
FIRST, SECOND = b"1" * 32, b"2" * 32
CREDENTIALS = DeviceCredentials(
    block(b"PRIVATE KEY", b"a"), block(b"CERTIFICATE", b"b"), block(b"CERTIFICATE", b"c"), frozenset({FIRST})
)


def test_every_node_that_gets_the_key_is_listed_once() -> None:
    """The key is replaced when a listed node is removed."""
    data = with_node(CREDENTIALS.encode(), SECOND)
    assert DeviceCredentials.decode(data) == replace(CREDENTIALS, nodes=frozenset({FIRST, SECOND}))
    assert with_node(data, SECOND) == data


def test_a_key_that_cannot_be_replaced_gets_no_list() -> None:
    data = replace(CREDENTIALS, nodes=frozenset()).encode()
    assert with_node(data, SECOND) == data


@pytest.mark.parametrize(
    "extra", [CREDENTIALS.key, CREDENTIALS.authority, b"\n" * MAX_BYTES], ids=["key", "certificate", "padding"]
)
def test_a_file_with_more_than_the_credentials_is_refused(extra: bytes) -> None:
    with pytest.raises(ValueError, match="certificates"):
        DeviceCredentials.decode(CREDENTIALS.encode() + extra)


@pytest.mark.parametrize(("certified", "cluster"), [("test", "other"), ("", "")])
def test_a_certificate_authorizes_a_new_one_only_for_its_own_cluster(certified: str, cluster: str) -> None:
    """Otherwise, any cluster could get the key of another one without a token."""
    desk = Desk()
    desk.connect(1, certified)
    desk.send(1, Message(MessageKind.ENROLL, seq=3, cluster=cluster, request=b"R"))
    assert desk.others == [Enroll(1, cluster, False, b"", b"R")]


def test_no_certificate_does_not_match_an_empty_name() -> None:
    desk = Desk()
    desk.connect(1, certified="", cluster="")
    assert desk.send(1, init()) == [] and 1 in desk.closed


def test_clear_text_after_starttls_ends_the_connection() -> None:
    """It would otherwise be processed later, with the rights of the certificate."""
    desk = in_clear()
    desk.send(1, PREINIT, Message(MessageKind.STARTTLS, seq=2))
    assert desk.send(1, init()) == [] and 1 in desk.closed


def test_a_message_behind_starttls_is_not_processed_after_the_handshake() -> None:
    """Anyone on the network could have appended it."""
    desk = in_clear()
    desk.send(1, PREINIT, Message(MessageKind.STARTTLS, seq=2), init())
    desk.arbiter.on_secured(1, "test", desk.now)
    assert [reply.error for reply in desk.send(1, Message(MessageKind.ECHO_REQUEST, seq=4))] == [
        ErrorCode.INIT_REQUIRED
    ]


def test_an_enrollment_needs_a_name_and_a_request() -> None:
    desk = Desk()
    desk.connect(1)
    assert desk.send(1, Message(MessageKind.ENROLL, seq=3))[0].error == ErrorCode.OPTION_MISSING
    desk.arbiter.answer_enrollment(1, EnrollReply(1.5, b"C", b"A"), desk.now)
    assert desk.arbiter.next_event() is None and desk.others == []


def test_a_connection_is_answered_until_it_ends_and_then_forgotten() -> None:
    node = Node(Desk(), 1)
    assert node.request(Message(MessageKind.ECHO_REQUEST)) == [Message(MessageKind.ECHO_REPLY, seq=node.seq)]
    node.leave()
    assert node.desk.arbiter.status().connections == 0


@pytest.mark.parametrize("seconds", [SHORTEST, LONGEST])
def test_the_arbiter_accepts_every_heartbeat_that_a_node_may_choose(seconds: float) -> None:
    node = Node(Desk(), 1, heartbeat_ms=round(seconds * 1000))
    assert not node.init_reply.error and not node.option(heartbeat_ms=round(seconds * 1000))[0].error


def test_a_closed_connection_is_forgotten_with_its_remaining_messages() -> None:
    desk = Desk()
    desk.connect(1, certified="other")
    desk.arbiter.receive(1, encode(init()) + encode(PREINIT), desk.now)
    desk.pump()
    assert desk.take(1) == [] and desk.arbiter.status().connections == 0


@pytest.mark.parametrize("witness", [WitnessOffer(), None], ids=["witnessed", "corosync"])
def test_the_number_of_clusters_is_limited(witness: WitnessOffer | None, monkeypatch: pytest.MonkeyPatch) -> None:
    """A known cluster can still return."""
    monkeypatch.setattr(clusters, "MAX_CLUSTERS", 1)
    desk = Desk()
    first = Node(desk, 1, witness=witness)
    desk.connect(2, "other", "other")
    assert desk.send(2, init(witness=witness))[0].error == ErrorCode.INTERNAL
    first.leave()
    assert Node(desk, 1, witness=witness).init_reply.error == ErrorCode.NO_ERROR


def test_the_number_of_nodes_in_a_cluster_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clusters, "MAX_MEMBERS", 1)
    desk = Desk()
    assert [Node(desk, node).init_reply.error for node in (1, 2)] == [ErrorCode.NO_ERROR, ErrorCode.INTERNAL]


def test_the_arbiter_asks_to_be_woken_for_a_silent_connection() -> None:
    desk = Desk()
    desk.pass_time(10.0)
    desk.connect(1)
    desk.pass_time(25.0)  # past the probe of the disk
    assert desk.arbiter.next_timeout() == desk.now + 5.0


@pytest.mark.parametrize(
    "fields",
    [
        {"kind": MessageKind.NODE_LIST, "stores": stores_of(8, dict.fromkeys(TOO_MANY))},
        {"kind": MessageKind.VOTE_INFO, "answer": WitnessAnswer(Reason.VOTED, WitnessRecord(holders=TOO_MANY))},
        {"kind": MessageKind.SET_OPTION, "keep_active_partition": 2},
    ],
    ids=["stores", "holders", "flag"],
)
def test_a_field_beyond_its_limit_is_refused(fields: dict[str, Any]) -> None:
    message = Message(**fields)
    with pytest.raises(WireError):
        Message(message.kind).read(encode(message)[6:])
