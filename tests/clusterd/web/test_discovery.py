"""Answers to hosts that search for clusters are never longer than the question."""

import json
from typing import Any

import pytest

from clusterd.admin.cluster import discovery
from clusterd.web.discovery import DiscoveryServer


class Wire:
    def __init__(self) -> None:
        self.sent: list[tuple[bytes, Any]] = []

    def sendto(self, data: bytes, address: Any) -> None:
        self.sent.append((data, address))


@pytest.fixture
async def asked() -> DiscoveryServer:
    protocol = DiscoveryServer()
    protocol._transport = Wire()  # type: ignore[assignment]
    protocol.answer = discovery.encode_reply("prod", "hp1", "ab" * 8)
    return protocol


async def test_a_question_is_answered(asked: DiscoveryServer):
    """The answer contains the names of the cluster and the node, and the cluster's id."""
    asked.datagram_received(discovery.encode_query(), ("10.0.0.2", 4000))
    ((data, address),) = asked._transport.sent  # type: ignore[union-attr]
    assert json.loads(data) == {"cluster": "prod", "node": "hp1", "id": "ab" * 8}
    assert address == ("10.0.0.2", 4000) and len(data) <= discovery.QUERY_BYTES


@pytest.mark.parametrize("data", [b"", b"clusterd?", b"x" * 256, discovery.encode_query() + b" "])
async def test_anything_else_is_not(asked: DiscoveryServer, data: bytes):
    """Other datagrams are ignored, in particular shorter ones, whose answer would be longer."""
    asked.datagram_received(data, ("10.0.0.2", 4000))
    assert asked._transport.sent == []  # type: ignore[union-attr]


async def test_many_questions_get_few_answers(asked: DiscoveryServer):
    """The number of answers to one address is limited, and other hosts still get theirs."""
    for number in range(1000):
        asked.datagram_received(discovery.encode_query(), (f"10.0.1.{number % 14}", 4000))
    asked.datagram_received(discovery.encode_query(), ("10.0.0.2", 4000))
    sent = asked._transport.sent  # type: ignore[union-attr]
    assert len(sent) <= 14 * 10 + 1 and sent[-1][1] == ("10.0.0.2", 4000)


def test_names_too_long_to_answer():
    """No answer is sent if it would be longer than the question."""
    assert discovery.encode_reply("prod", "h" * 250, "") == b""
