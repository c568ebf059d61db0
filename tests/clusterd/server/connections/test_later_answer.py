"""Tests requests that are answered from a callback."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from clusterd.server.connections.later_answer import LaterAnswer
from clusterd.server.connections.server import Limits
from tests.clusterd.conftest import ServedNode
from tests.clusterd.server.connections.test_server import Raw, request
from transport.errors import NoQuorum


class Writer:
    """A client whose writes the test answers."""

    def __init__(self, node: ServedNode) -> None:
        self.node = node
        self.started: list[LaterAnswer] = []
        self.at_once: object = None
        node.backend.start_put = self._start  # type: ignore[method-assign, assignment]
        self.raw = Raw(node)

    def _start(self, *_arguments: object) -> LaterAnswer:
        self.started.append(later := LaterAnswer(5.0))
        if self.at_once is not None:
            later.deliver(self.at_once)
        return later

    def put(self, ident: int, **more: Any) -> None:
        self.raw.send(request(ident, "fs_put", path="a", data=b"x", operation_id="c" * 32, **more))

    def expect_silence(self) -> None:
        """Check that the server has handled all requests so far, and has answered none."""
        self.raw.send(request(99, "ping"))
        assert self.raw.receive()["id"] == 99

    def deliver(self, number: int, result: object) -> None:
        self.node.run_in_loop(lambda: self.started[number].deliver(result))


@pytest.fixture
def writer(node: ServedNode) -> Writer:
    return Writer(node)


def test_answers_and_errors_are_sent_when_they_are_delivered(writer: Writer) -> None:
    """They may come in any order."""
    writer.put(1)
    writer.put(2)
    writer.expect_silence()
    writer.deliver(1, NoQuorum("no quorum"))
    writer.deliver(0, {"revision": 7})
    assert writer.raw.receive()["error"]["message"] == "no quorum"
    assert writer.raw.receive() == {"id": 1, "ok": {"revision": 7}}


def test_an_answer_may_be_delivered_before_the_handler_returns(writer: Writer) -> None:
    """This happens to a repeated write."""
    writer.at_once = {"revision": 7}
    writer.put(1)
    assert writer.raw.receive() == {"id": 1, "ok": {"revision": 7}}


def test_a_short_timeout_is_kept(writer: Writer) -> None:
    """The outcome is unknown, and the late answer is dropped."""
    writer.put(1, timeout=0.01)
    assert "no confirmation within 0.01 s" in writer.raw.receive()["error"]["message"]
    writer.deliver(0, {"revision": 7})
    writer.expect_silence()


def test_a_cancelled_request_is_not_answered(writer: Writer) -> None:
    """Its id can be used again, and the old answer does not reach the new request."""
    writer.put(1)
    writer.raw.send({"cancel": 1})
    writer.put(1)
    writer.expect_silence()
    writer.deliver(0, {"revision": 7})
    writer.deliver(1, {"revision": 8})
    assert writer.raw.receive() == {"id": 1, "ok": {"revision": 8}}


def test_an_answer_makes_room_for_the_next_request(serve: Callable[..., ServedNode]) -> None:
    """A client at its limit of pending requests is read again."""
    writer = Writer(serve(limits=Limits(in_flight=1)))
    writer.put(1)
    writer.raw.send(request(2, "ping"))
    while not writer.node.run_in_loop(lambda: writer.started):
        pass
    writer.deliver(0, {"revision": 7})
    assert [writer.raw.receive()["id"] for _ in range(2)] == [1, 2]
