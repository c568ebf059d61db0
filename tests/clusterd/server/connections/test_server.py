"""The server of the local socket: hello, limits, streams and invalid bytes."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from clusterd.auth.credentials import Authority, Peer
from clusterd.client import Client, LimitExceeded, Missed, NoDaemon, OutcomeUnknown
from clusterd.control import frames, sockets
from clusterd.server.connections.server import Limits
from clusterd.server.connections.uploads import PIECE_BYTES
from tests.clusterd.conftest import ServedNode
from tests.clusterd.server.handlers.test_operations import REQUESTS
from tests.harness.waiting import wait_until


class Raw:
    """A connection that sends exactly what a test wants."""

    def __init__(self, served: ServedNode, hello: bool = True) -> None:
        self.sock = sockets.connect(served.path, 5.0)
        self._reader = frames.Reader(64 << 20, 1 << 20)
        if hello:
            self.send({"hello": 1, "client": "test"})
            self.hello = self.receive()

    def send(self, *messages: dict[str, Any]) -> None:
        self.sock.sendall(b"".join(frames.pack(message) for message in messages))

    def receive(self) -> Any:
        while (message := self._reader.next_message()) is None:
            data = self.sock.recv(1 << 16)
            if not data:
                raise EOFError
            self._reader.feed(data)
        return message

    def closed(self) -> bool:
        """Wait until the server has closed the connection."""
        try:
            while self.sock.recv(1 << 16):
                pass
        except ConnectionResetError:
            pass
        return True


def request(ident: int, name: str, **arguments: Any) -> dict[str, Any]:
    return {"id": ident, "op": name, "args": arguments}


PUT = request(1, "fs_put", path="a", data=None, operation_id="c" * 32)


def pieces(*parts: bytes) -> bytes:
    """Return the start of a connection that sends the content of a file."""
    return frames.pack({"hello": 1}) + b"".join(frames.pack({"piece": part}) for part in parts)


def test_the_hello_describes_the_node_and_the_permissions(node: ServedNode):
    """The hello contains versions, node, cluster, permissions and limits."""
    assert Raw(node).hello == {
        "hello": 1,
        "version": "0.1.0",
        "node": {"id": 1, "name": "n1"},
        "cluster": "lab",
        "may": ["read", "write", "lab"],
        "max_file_bytes": 1 << 20,
        "log_index": 0x1F3A,
        "piece_bytes": PIECE_BYTES,
    }


def test_a_client_with_another_protocol_gets_an_error(node: ServedNode):
    """A client with another protocol version gets one readable error, and is then disconnected."""
    raw = Raw(node, hello=False)
    raw.send({"hello": 2, "client": "from the future"})
    assert raw.receive()["error"]["message"] == "this daemon uses protocol 1, but the client uses 2"
    assert raw.closed()


@pytest.mark.parametrize(
    "garbage",
    [
        b"\x00",
        b"GET / HTTP/1.1\r\n\r\n",
        struct.pack("!I", 0xFFFFFFFF),
        frames.pack({"id": 1, "op": "status", "args": {}}),  # before the hello
        frames.pack({"hello": "one"}),
        frames.pack({"hello": 1}) * 2,
        frames.pack({"hello": 1}) + frames.pack({"id": -1, "op": "status", "args": {}}),
        frames.pack({"hello": 1}) + frames.pack({"id": 1, "op": 7, "args": {}}),
        frames.pack({"hello": 1}) + frames.pack({"id": 1, "op": "status", "args": []}),
        frames.pack({"hello": 1}) + frames.pack({"surprise": True}),
        frames.pack({"piece": b"x"}),
        pieces(b"") + frames.pack(PUT),
        pieces(bytes(PIECE_BYTES + 1)) + frames.pack(PUT),
        pieces(b"short", b"and more") + frames.pack(PUT),
        pieces(*[bytes(PIECE_BYTES)] * 5) + frames.pack(PUT),  # more than a file may have
        pieces(b"x") + frames.pack({"id": 1, "op": "ping", "args": {}}),
        pieces(b"x") + frames.pack({"id": 1, "op": "fs_put", "args": PUT["args"] | {"data": b"y"}}),
        pieces(b"x") + frames.pack({"cancel": 1}),
    ],
)
def test_invalid_bytes_end_the_connection_and_are_counted(node: ServedNode, garbage: bytes):
    """Other clients are not affected."""
    raw = Raw(node, hello=False)
    raw.sock.sendall(garbage)
    raw.sock.shutdown(socket.SHUT_WR)
    assert raw.closed()
    expected = 0 if garbage == b"\x00" else 1  # a single byte is incomplete, not invalid
    wait_until(lambda: node.server.stats.garbage == expected)
    with Client(node.path) as client:
        assert client.ping()["version"] == "0.1.0"


def test_the_status_contains_the_counters_of_the_socket(node: ServedNode):
    """The counters include connections that were closed because of invalid bytes."""
    raw = Raw(node, hello=False)
    raw.sock.sendall(struct.pack("!I", 0xFFFFFFFF))
    assert raw.closed()
    with Client(node.path) as client:
        counts = client.status()["socket"]
    assert counts == {"accepted": 2, "turned_away": 0, "garbage": 1, "slow": 0, "bugs": 0}


def test_a_write_without_content_is_refused(node: ServedNode):
    """A write without content is refused, and the connection continues."""
    raw = Raw(node)
    raw.send(PUT)
    assert raw.receive()["error"]["code"] == "USAGE"


def test_a_request_id_in_use_ends_the_connection(node: ServedNode):
    """Two answers under one id could not be distinguished."""
    node.backend.hang = True
    raw = Raw(node)
    raw.send(request(1, "reload"), request(1, "reload"))
    assert raw.closed()


def test_many_requests_at_once_are_answered_in_order(node: ServedNode):
    """Requests are answered in order, even if they take several turns of the loop."""
    raw = Raw(node)
    raw.send(*(request(ident, "ping") for ident in range(500)))
    assert [raw.receive()["id"] for _ in range(500)] == list(range(500))


def test_an_unknown_operation_is_refused(node: ServedNode):
    """An operation of a newer client is refused, and the connection continues."""
    raw = Raw(node)
    raw.send(request(1, "teleport"), request(2, "ping"))
    assert raw.receive()["error"]["code"] == "USAGE"
    assert raw.receive()["ok"]["contract"] == 1


def test_an_internal_error_is_answered_and_counted(node: ServedNode):
    """The daemon continues, and only its log has the details."""
    node.backend.fail = ZeroDivisionError("ours")
    raw = Raw(node)
    raw.send(request(1, "fs_cat", path="a", linearizable=True), request(2, "ping"))
    answers = {message["id"]: message for message in (raw.receive(), raw.receive())}
    assert answers[1]["error"]["code"] == "FAILED"
    assert "ours" not in answers[1]["error"]["message"]
    assert node.server.stats.bugs == 1


def test_an_internal_error_during_a_change_leaves_its_outcome_unknown(node: ServedNode):
    """FAILED would mean that nothing was changed."""
    node.backend.fail = ZeroDivisionError("ours")
    raw = Raw(node)
    raw.send(request(1, "fs_put", path="a", data=b"", operation_id="ab" * 16))
    error = raw.receive()["error"]
    assert (error["code"], error["operation_id"]) == ("OUTCOME_UNKNOWN", "ab" * 16)


@pytest.mark.parametrize("name", ["join", "debug"])
def test_an_internal_error_leaves_the_outcome_of_every_change_unknown(node: ServedNode, name: str):
    """After an internal error, the outcome is unknown even for changes by the web service and for changes carried out
    at once."""

    async def fail(*_: object) -> None:
        raise ZeroDivisionError

    def fail_at_once(_: bool) -> None:
        raise ZeroDivisionError

    node.backend.admission.admit = fail  # type: ignore[method-assign]
    node.backend.set_debug = fail_at_once  # type: ignore[method-assign]
    raw = Raw(node)
    raw.send({"id": 1, "op": name, "args": REQUESTS[name]})
    assert raw.receive()["error"]["code"] == "OUTCOME_UNKNOWN"
    assert node.server.stats.bugs == 1


def test_pending_requests_are_answered_before_the_daemon_stops(node: ServedNode):
    """Every client receives an answer before its connection is closed."""
    node.backend.hang = True
    raw = Raw(node)
    raw.send(
        request(1, "fs_put", path="a", data=b"", operation_id="ab" * 16 + "-7"),
        request(2, "fs_cat", path="a", linearizable=True),
        request(3, "reload"),
    )
    wait_until(lambda: len(node.backend.calls) == 3)
    node.stop()
    answers = {message["id"]: message["error"] for message in (raw.receive(), raw.receive(), raw.receive())}
    assert [answers[ident]["code"] for ident in (1, 2, 3)] == ["OUTCOME_UNKNOWN", "NO_DAEMON", "OUTCOME_UNKNOWN"]
    assert answers[1]["operation_id"] == "ab" * 16 + "-7"
    assert all("this node is leaving the cluster" in answers[ident]["message"] for ident in (1, 2, 3))
    assert raw.sock.recv(1) == b""


def test_a_pending_request_that_changes_nothing_can_be_repeated_on_another_node(node: ServedNode):
    """`recovery` is restricted to users who may change the cluster, but can be repeated because it changes nothing."""

    async def hang() -> None:
        node.backend.calls.append("recovery")
        await asyncio.Event().wait()

    node.backend.recovery = hang  # type: ignore[method-assign]
    raw = Raw(node)
    raw.send(request(1, "recovery"))
    wait_until(lambda: node.backend.calls != [])
    node.stop()
    assert raw.receive()["error"]["code"] == "NO_DAEMON"


def test_only_a_daemon_of_a_lab_accepts_cuts(serve: Callable[..., ServedNode]):
    """A daemon without --lab refuses to drop datagrams."""
    served = serve(lab=False)
    raw = Raw(served)
    assert raw.hello["may"] == ["read", "write"]
    raw.send(request(1, "lab_cuts", cuts=[{"from": 1, "to": 2, "link": 0}]))
    assert raw.receive()["error"]["code"] == "DENIED"
    assert served.backend.cuts == []


def test_cuts_reach_the_node(node: ServedNode):
    """Each request replaces the whole list of cuts."""
    with Client(node.path) as client:
        client.set_cuts([{"from": 1, "to": 2, "link": 0}])
    assert node.backend.cuts == [{"from": 1, "to": 2, "link": 0}]


def test_a_change_that_times_out_has_an_unknown_outcome(node: ServedNode):
    """A change that times out raises OutcomeUnknown with its operation id."""
    node.backend.hang = True
    with Client(node.path) as client, pytest.raises(OutcomeUnknown, match=r"within 0\.05 s") as caught:
        client.put("a", b"x", timeout=0.05, operation_id="ab" * 16)
    assert caught.value.operation_id == "ab" * 16


def test_a_cancelled_request_is_not_answered(node: ServedNode):
    """A cancelled request gets no answer, and makes room for the next one."""
    node.backend.hang = True
    raw = Raw(node)
    raw.send(request(1, "reload"), {"cancel": 1}, request(2, "ping"))
    assert raw.receive()["id"] == 2


def test_requests_are_cancelled_when_their_client_disconnects(node: ServedNode):
    """The server does not keep a connection open for the pending requests of a client that has disconnected."""
    node.backend.hang = True
    raw = Raw(node)
    raw.send(request(1, "reload"))
    wait_until(lambda: node.backend.calls != [])
    raw.sock.close()
    wait_until(lambda: node.run_in_loop(lambda: not node.server._connections), timeout=5)  # before it times out


@pytest.mark.slow
def test_requests_beyond_the_limit_wait(serve: Callable[..., ServedNode]):
    """Requests beyond the limit wait in the socket until others are answered."""
    served = serve(limits=Limits(in_flight=4))
    served.backend.hang = True
    raw = Raw(served)
    raw.send(*(request(ident, "reload", timeout=0.2) for ident in range(10)))
    wait_until(lambda: len(served.backend.calls) == 4)
    codes = [raw.receive()["error"]["code"] for _ in range(10)]
    assert codes == ["OUTCOME_UNKNOWN"] * 10


def test_the_quorum_stream_starts_with_the_present_verdict(node: ServedNode):
    """The stream starts with the current verdict and continues with each new one."""
    with_stream = Client(node.path).watch_quorum()
    assert next(with_stream)["quorate"] is True
    node.run_in_loop(lambda: node.backend.set_quorate(False))
    assert next(with_stream)["quorate"] is False


def test_a_slow_subscriber_is_dropped_with_the_number_of_missed_events(serve: Callable[..., ServedNode]):
    """Other subscribers are not affected."""
    served = serve(limits=Limits(queue=8, high_water=4096))
    raw = Raw(served)
    raw.send(request(1, "events"))
    assert raw.receive() == {"id": 1, "ok": {"sub": 1}}
    quick = Client(served.path).events()
    seen: list[str] = []

    def listen() -> None:
        with contextlib.suppress(NoDaemon):
            seen.extend(event["message"][:9] for event in quick)

    threading.Thread(target=listen, daemon=True).start()
    wait_until(lambda: len(served.backend.event_watchers) == 2)
    total = 600
    for number in range(total):
        served.run_in_loop(lambda number=number: served.backend.happen(f"event {number:03d}" + "x" * 2000))
        wait_until(lambda number=number: len(seen) > number)
    received = 0
    while not (event := raw.receive()["event"]).get("slow"):
        received += 1
    assert event["dropped"] == total - received > 0
    assert raw.receive() == {"sub": 1, "end": None}
    assert served.run_in_loop(lambda: len(served.backend.event_watchers)) == 1
    assert served.server.stats.slow == 1


def test_a_watch_from_a_revision_returns_old_changes_then_new_ones(node: ServedNode):
    """A watch continues from old changes to new ones without a gap or a repetition."""
    with Client(node.path) as client:
        for name in "abc":
            client.put(name, b"")
        watch = client.watch(revision=1)
        assert [next(watch)["path"] for _ in range(2)] == ["b", "c"]
        client.put("d", b"")
        assert next(watch) == {"revision": 4, "op": "put", "path": "d", "to": None, "writer": 1}


def test_a_watch_from_a_compacted_revision_fails(node: ServedNode):
    """A watch from a revision that is no longer kept raises an error, for which commands exit 1."""
    node.backend.revision = node.backend.compacted = 5
    with pytest.raises(Exception, match="no longer kept") as caught:
        next(Client(node.path).watch(revision=2))
    assert caught.value.exit_status == 1  # type: ignore[attr-defined]


def test_a_watch_overtaken_by_compaction_ends(serve: Callable[..., ServedNode]):
    """The client receives the number of missed changes."""
    served = serve()
    watch = Client(served.path).watch(revision=0)
    with Client(served.path) as client:
        client.put("a", b"")
        assert next(watch)["revision"] == 1
        served.backend.revision = served.backend.compacted = 9
        client.put("b", b"")
    with pytest.raises(Missed):
        next(watch)


def test_a_watch_ends_if_the_tree_is_replaced(serve: Callable[..., ServedNode]):
    """After a merge, the same revision may refer to another tree."""
    served = serve()
    with Client(served.path) as client:
        client.put("a", b"")
        watch = Client(served.path).watch(revision=0)
        assert next(watch)["revision"] == 1
        served.backend.tree_number += 1  # another history's tree, at revision 1 too
        client.put("b", b"")
    with pytest.raises(Missed):
        next(watch)


def test_a_watch_waits_until_the_store_is_readable(serve: Callable[..., ServedNode]):
    """After a restart, the client may have seen more than the node can show yet."""
    served = serve()
    with Client(served.path) as client:
        client.put("a", b"")
        client.put("b", b"")
        served.backend.store_readable = False
        served.backend.revision, hidden = (
            0,
            served.backend.revision,
        )  # as after a crash, before the other members have answered
        raw = Raw(served)
        raw.send(request(1, "fs_watch", path="", revision=1))
        assert raw.receive() == {"id": 1, "ok": {"sub": 1, "revision": 1}}
        served.backend.store_readable, served.backend.revision = True, hidden
        client.put("c", b"")
    assert [raw.receive()["event"]["path"] for _ in range(2)] == ["b", "c"]


def test_a_watch_of_a_directory_includes_changes_of_its_parents(node: ServedNode):
    """A watch reports the removal of a parent, because this removes the watched directory too."""
    with Client(node.path) as client:
        client.mkdir("a/b", parents=True)
        start = client.ls()["revision"]
        client.put("a/b/c", b"")
        client.put("a/bb", b"")
        client.put("d", b"")
        client.move("d", "a/b/d")
        client.remove("a", recursive=True)
        watch = client.watch("a/b", start)
        assert [(change["op"], change["path"]) for change in (next(watch) for _ in range(3))] == [
            ("put", "a/b/c"),
            ("mv", "d"),
            ("rm", "a"),
        ]


def test_a_client_that_does_not_read_is_disconnected(serve: Callable[..., ServedNode]):
    """A client that does not read its answers is disconnected after a timeout."""
    served = serve(limits=Limits(high_water=1024, stall_timeout=0.1))
    raw = Raw(served)
    with Client(served.path) as client:
        client.put("large", bytes(1 << 20))
    raw.send(request(1, "fs_cat", path="large"))
    wait_until(lambda: served.server.stats.slow == 1, timeout=5)  # before the default stall_timeout


def test_a_client_without_a_hello_is_disconnected(serve: Callable[..., ServedNode]):
    """A client that sends no hello is disconnected after a timeout."""
    served = serve(limits=Limits(hello_timeout=0.05))
    assert Raw(served, hello=False).closed()


def test_clients_beyond_the_limit_are_refused_with_a_reason(serve: Callable[..., ServedNode]):
    """The number of connections is limited."""
    served = serve(limits=Limits(clients=2, reserved=1))
    first, second = Raw(served), Raw(served)
    for _ in range(10):
        with pytest.raises(LimitExceeded, match="2 connections"):
            Client(served.path).ping()
    first.sock.close()
    second.sock.close()
    wait_until(lambda: served.run_in_loop(lambda: len(served.server._connections)) == 0)
    assert Client(served.path).ping()


@pytest.mark.parametrize("uid", [0, 995], ids=["root", "web service"])
def test_the_group_cannot_take_the_connections_of_services(serve: Callable[..., ServedNode], uid: int):
    server = serve(authority=Authority(uid=996, group=7, web=995), limits=Limits(2, reserved=1, per_uid=2)).server

    def is_admitted(uid: int, gid: int) -> bool:
        return server.admit(Mock(peer=Peer(1, uid, gid))) is None

    assert [is_admitted(member, 7) for member in (1000, 1001, 1002)] == [True, True, False]
    assert [is_admitted(uid, uid) for _ in range(3)] == [True, True, False]


def test_close_disconnects_clients_and_removes_the_socket_file(serve: Callable[..., ServedNode]):
    """A daemon that stops leaves no socket behind."""
    served = serve()
    watch = Client(served.path).watch_quorum()
    next(watch)
    served.stop()
    with pytest.raises(NoDaemon):
        next(watch)
    assert not Path(served.path).exists()


def test_close_keeps_the_socket_file_of_another_process(serve: Callable[..., ServedNode]):
    """A daemon that stops keeps the socket file if a successor has already replaced it."""
    served = serve()
    Path(served.path).unlink()
    with sockets.listen(served.path):
        served.stop()
        assert Path(served.path).exists()
