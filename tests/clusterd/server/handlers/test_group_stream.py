"""Closed process groups over the local socket."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any, cast

import pytest

from clusterd.server.connections.server import Limits
from clusterd.server.handlers import group_stream
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import FakeBackend, FakeClient
from tests.clusterd.server.connections.test_server import Raw, request
from tests.harness.waiting import wait_until
from transport.groups import Reason

ME = os.getpid()
JOINED = {"members": [[1, ME]], "joined": [[1, ME, "join"]], "left": []}


def joined(served: ServedNode) -> Raw:
    """Return a connection with subscription 1 to group g."""
    raw = Raw(served)
    raw.send(request(1, "group_join", group="g"))
    assert raw.receive() == {"id": 1, "ok": {"sub": 1}}
    assert raw.receive() == {"sub": 1, "event": {"messages": [], "change": JOINED}}
    return raw


def test_a_process_can_send_on_one_connection_and_receive_on_another(node: ServedNode):
    """The kernel identifies the process behind each connection."""
    raw, other = joined(node), Raw(node)
    other.send(request(1, "group_send", group="g", messages=[b"a", b"b"]))
    assert other.receive() == {"id": 1, "ok": {"sent": 2}}
    assert raw.receive() == {"sub": 1, "event": {"messages": [[1, ME, b"a"], [1, ME, b"b"]], "change": None}}


def test_cancel_leaves_the_group(node: ServedNode):
    """After a cancel, the stream ends, and the process can join again under the same id."""
    raw = joined(node)
    raw.send({"cancel": 1}, request(1, "group_join", group="g"))
    assert raw.receive() == {"sub": 1, "end": None}
    assert raw.receive() == {"id": 1, "ok": {"sub": 1}}
    assert node.backend.gone == [(b"g", ME, Reason.LEAVE)]


def test_a_lost_connection_counts_as_the_end_of_the_process(node: ServedNode):
    """A process whose connection is lost leaves the group with the reason `procdown`."""
    joined(node).sock.close()
    wait_until(lambda: node.backend.gone == [(b"g", ME, Reason.PROCDOWN)])


@pytest.mark.parametrize("bound, value", [("QUEUE_EVENTS", 5), ("QUEUE_BYTES", 50_000)])
def test_a_member_that_does_not_read_is_removed(
    serve: Callable[..., ServedNode], monkeypatch: pytest.MonkeyPatch, bound: str, value: int
):
    """When the member resumes reading, it receives the queued events and the number of missed ones."""
    monkeypatch.setattr(group_stream, bound, value)
    served = serve(limits=Limits(high_water=4096))
    raw = joined(served)
    total = 0
    while not served.backend.gone:
        total += 2
        rows = [(1, 7, b"%d" % number + bytes(5000)) for number in (total - 1, total)]
        served.run_in_loop(lambda rows=rows: served.backend.push_to_members(b"g", *rows))
        assert total < 1000
    assert served.backend.gone == [(b"g", ME, Reason.PROCDOWN)]
    served.run_in_loop(lambda: served.backend.push_to_members(b"g", (1, 7, b"later")))
    heard: list[Any] = []
    while not (event := raw.receive()["event"]).get("slow"):
        heard += [int(data.rstrip(b"\0")) for _, _, data in event["messages"]]
    assert heard == list(range(1, total - 1))
    assert event == {"slow": True, "dropped": 2}
    assert raw.receive() == {"sub": 1, "end": None}
    raw.send(request(1, "group_join", group="g"))
    assert raw.receive() == {"id": 1, "ok": {"sub": 1}}


def test_a_slow_member_stays_in_the_group(monkeypatch: pytest.MonkeyPatch):
    """Events that a member has read no longer count toward its limit."""
    monkeypatch.setattr(group_stream, "QUEUE_BYTES", 1000)
    backend, client = FakeBackend(), FakeClient()
    member = group_stream.GroupStream(client, 1, cast(Any, backend), "g")
    member.flush()
    for number in range(10):
        client.writable = False
        backend.push_to_members(b"g", (1, 7, b"%d" % number + bytes(600)))
        client.writable = True
        member.flush()
    assert backend.gone == []
    assert [int(one["event"]["messages"][0][2].rstrip(b"\0")) for one in client.sent[1:]] == list(range(10))


@pytest.mark.parametrize(
    "name, arguments, code, words",
    [
        ("group_join", {"group": ""}, "USAGE", "1 to 128 bytes long; this one has 0"),
        ("group_join", {"group": "x" * 129}, "USAGE", "1 to 128 bytes long; this one has 129"),
        ("group_join", {"group": b"\xff"}, "USAGE", "group: "),
        ("group_join", {"group": "g"}, "USAGE", "is in this group already"),
        ("group_send", {"group": "elsewhere", "messages": [b""]}, "USAGE", "is not in this group"),
        ("group_send", {"group": "g", "messages": [b""] * 1001}, "USAGE", "at most 1000 items"),
        ("group_send", {"group": "g", "messages": [bytes((1 << 20) + 1)]}, "USAGE", "at most 1048576 bytes"),
    ],
)
def test_invalid_requests_are_refused(node: ServedNode, name: str, arguments: dict[str, Any], code: str, words: str):
    """Invalid requests are refused, and the membership continues."""
    raw = joined(node)
    raw.send(request(2, name, **arguments), request(3, "ping"))
    answers = {message["id"]: message for message in (raw.receive(), raw.receive())}
    assert answers[2]["error"]["code"] == code
    assert words in answers[2]["error"]["message"]
    assert node.backend.gone == [] and node.server.stats.bugs == 0


def test_a_huge_list_ends_the_connection(node: ServedNode):
    """A list of a million messages is not even decoded."""
    raw = joined(node)
    raw.send(request(2, "group_send", group="g", messages=[b""] * 1_000_000))
    assert raw.closed()
    wait_until(lambda: node.backend.gone == [(b"g", ME, Reason.PROCDOWN)])
    assert node.server.stats.garbage == 1


def test_memberships_count_as_subscriptions(serve: Callable[..., ServedNode]):
    """The number of subscriptions on one connection is limited."""
    raw = Raw(serve(limits=Limits(subscriptions=3)))
    raw.send(*(request(ident, "group_join", group=f"g{ident}") for ident in range(4)))
    answers = [message for message in (raw.receive() for _ in range(7)) if "id" in message]
    assert [message.get("error", {}).get("code") for message in answers] == [None, None, None, "LIMIT"]
