"""The service `cfg`: links, addresses, reload, and how a node is stopped."""

from __future__ import annotations

import asyncio
import struct
import time
from pathlib import Path

import pytest

from clusterd.compat.corosync import shutdown
from clusterd.compat.corosync.cmap.service import Cmap
from clusterd.compat.ipc.messages import CsError
from clusterd.compat.listener import config_copy
from clusterd.control.errors import ConfigRefused
from clusterd.node.stop_request import StopRequested
from tests.clusterd.compat.corosync.cmap.requests import U32, set_key
from tests.clusterd.compat.corosync.nodes import CompatNode, Program, settle
from tests.clusterd.memory import MemoryCluster, config_text
from transport.errors import NoQuorum

RING_STATUS, _, KILL, SHUTDOWN, REPLY, ADDRESSES, LOCAL, RELOAD, REOPEN, NODE_STATUS, TRACK, STOP = range(12)
YES, NO = struct.pack("=I4x", 1), struct.pack("=I4x", 0)
REQUEST, REGARDLESS, IMMEDIATE = (struct.pack("=I4x", flags) for flags in range(3))
ASKED = 10


@pytest.fixture(autouse=True)
def copy_of_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Use another file instead of this machine's /etc/corosync/corosync.conf. It does not exist yet."""
    monkeypatch.setattr(config_copy, "FILE", tmp_path / "corosync.conf")
    return config_copy.FILE


@pytest.fixture
def node() -> CompatNode:
    """Node 1 of three with two links. Changes are passed to the node as by the daemon."""
    memory = MemoryCluster(3, config_text(3, links=2))
    memory.run(3.0)
    node = CompatNode(memory, 1)
    node.admin.stop_node = lambda *request: memory.run_action(1, lambda: node.node.request_stop(*request, memory.now))
    return node


def stops(node: CompatNode, at: int = 1) -> list[StopRequested]:
    """Return the requests that node `at` has received."""
    node.memory.run(0.5)
    return [event for event in node.memory.hosts[at].events if isinstance(event, StopRequested)]


def tracker(node: CompatNode) -> Program:
    program = node.connect("cfg")
    program.expect(TRACK, bytes(8))
    return program


def text(body: bytes, at: int) -> str:
    return body[at:].partition(b"\0")[0].decode()


@pytest.mark.slow
def test_the_status_of_each_link(node: CompatNode):
    node.memory.cut_links = {(3, 1, 1), (1, 3, 1)}
    node.memory.run(5.0)
    body = node.connect("cfg").expect(RING_STATUS)
    assert len(body) + 24 == 10272
    assert struct.unpack_from("=I", body) == (2,)
    assert [text(body, 8 + 128 * link) for link in (0, 1)] == ["0 10.0.0.1", "1 10.0.1.1"]
    assert [text(body, 8 + 16 * 128 + 512 * link) for link in (0, 1)] == ["n33", "n31"]


def test_the_status_of_a_node(node: CompatNode):
    body = node.connect("cfg").expect(NODE_STATUS, struct.pack("=I4xI4x", 2, 1))
    assert len(body) + 24 == 4200
    assert struct.unpack_from("=iIB", body) == (1, 2, 1)
    enabled, connected, dynamic, mtu = struct.unpack_from("=3BxI", body, 16 + 520)
    assert (enabled, connected, dynamic) == (1, 1, 0)
    assert mtu == 1500
    assert (text(body, 16 + 520 + 8), text(body, 16 + 520 + 264)) == ("10.0.1.1", "10.0.1.2")
    assert not any(body[16 + 2 * 520 :])


def test_the_local_node_has_a_loopback_link(node: CompatNode):
    body = node.connect("cfg").expect(NODE_STATUS, struct.pack("=I4xI4x", 1, 1))
    assert struct.unpack_from("=3BxI", body, 16) == (1, 1, 0, 65535)
    assert not any(body[16 + 520 :])


@pytest.mark.parametrize(("number", "version", "code"), [(9, 1, 21), (2, 2, 19)])
def test_an_impossible_node_status_has_a_short_answer(node: CompatNode, number: int, version: int, code: int):
    request = struct.pack("=I4xI4x", number, version)
    assert node.connect("cfg").ask(NODE_STATUS, request) == (code, bytes(8))


def test_the_addresses_of_a_node(node: CompatNode):
    body = node.connect("cfg").expect(ADDRESSES, struct.pack("=I4x", 2))
    assert body == struct.pack("=II16s16s", 2, 2, bytes([10, 0, 0, 2]), bytes([10, 0, 1, 2]))
    assert node.connect("cfg").ask(ADDRESSES, struct.pack("=I4x", 9)) == (CsError.NOT_EXIST, bytes(8))


def test_the_local_node_id(node: CompatNode):
    assert node.connect("cfg").expect(LOCAL) == struct.pack("=I4x", 1)


def test_a_member_is_killed_with_a_reason(node: CompatNode):
    """All members receive the request, and the killed one leaves cleanly."""
    reason = b"no answer\n\0"
    request = struct.pack("=I4xH256s6x", 2, len(reason), reason)
    node.connect("cfg").expect(KILL, request)
    expected = [StopRequested(2, 1, "program: no answer?")]
    assert stops(node, 2) == stops(node, 3) == expected
    assert node.logged == ["stopped node 2, with program"]


@pytest.mark.slow
def test_an_absent_node_cannot_be_killed(node: CompatNode):
    node.memory.kill(3)
    node.run(5.0)
    assert node.connect("cfg").ask(KILL, struct.pack("=I4xH256s6x", 3, 0, b"")) == (CsError.NOT_EXIST, b"")


def test_a_node_that_is_leaving_refuses_to_stop_another_one(node: CompatNode):
    def refuse(number: int, reason: str) -> None:
        raise NoQuorum("this node is leaving")

    node.admin.stop_node = refuse
    program = node.connect("cfg")
    assert program.ask(KILL, struct.pack("=I4xH256s6x", 2, 0, b"")) == (CsError.FAILED_OPERATION, b"")
    assert program.ask(SHUTDOWN, REQUEST) == (CsError.FAILED_OPERATION, b"")


def test_a_node_that_nobody_tracks_stops_at_once(node: CompatNode):
    """The program that requests it need not agree."""
    program = tracker(node)
    program.expect(SHUTDOWN, REQUEST)
    assert stops(node) == [StopRequested(1, 1, "program")]


@pytest.mark.parametrize(
    ("flags", "answers", "code"),
    [
        (REQUEST, [YES, YES], CsError.OK),
        (REQUEST, [YES, NO], CsError.BUSY),
        (REGARDLESS, [NO, NO], CsError.OK),
    ],
)
def test_trackers_decide_on_a_shutdown(node: CompatNode, flags: bytes, answers: list[bytes], code: CsError):
    async def run() -> tuple[int, bytes]:
        program, trackers = node.connect("cfg"), [tracker(node), tracker(node)]
        program.send(SHUTDOWN, flags)
        await asyncio.sleep(0)
        assert program.client.responses == []
        for one, answer in zip(trackers, answers, strict=True):
            assert one.events() == [(ASKED, flags)]
            one.expect(REPLY, answer)
        return await settle(program)

    assert asyncio.run(run()) == (code, b"")
    assert bool(stops(node)) == (code == CsError.OK)


def test_a_tracker_that_ends_agrees(node: CompatNode):
    async def run() -> tuple[int, bytes]:
        program, one = node.connect("cfg"), tracker(node)
        program.send(SHUTDOWN, REQUEST)
        one.session.close()
        return await settle(program)

    assert asyncio.run(run()) == (CsError.OK, b"")


def test_a_missing_answer_counts_as_no(node: CompatNode):
    """The trackers learn that the shutdown is cancelled. A key of cmap has the timeout in milliseconds."""

    async def run() -> tuple[int, bytes]:
        node.programs.services["cmap"] = Cmap(node.programs)
        node.connect("cmap").expect(0, set_key("cfg.shutdown_timeout", U32, struct.pack("=I", 20))[16:])
        program, one = node.connect("cfg"), tracker(node)
        started = time.monotonic()
        program.send(SHUTDOWN, REQUEST)
        answer = await settle(program)
        assert 0.02 <= time.monotonic() - started < shutdown.TIMEOUT
        errors = [struct.unpack_from("=i", event, 16)[0] for event in one.client.events]
        assert errors == [CsError.OK, CsError.TIMEOUT]
        return answer

    assert asyncio.run(run()) == (CsError.BUSY, b"")
    assert stops(node) == []


def test_a_second_shutdown_is_refused_while_one_is_decided(node: CompatNode):
    async def run() -> None:
        program, one = node.connect("cfg"), tracker(node)
        program.send(SHUTDOWN, REQUEST)
        assert node.connect("cfg").ask(SHUTDOWN, REQUEST) == (CsError.EXIST, b"")
        late = tracker(node)
        assert late.events() == [(ASKED, REQUEST)]
        one.expect(REPLY, YES)
        late.expect(REPLY, NO)
        assert await settle(program) == (CsError.BUSY, b"")

    asyncio.run(run())


def test_a_request_ends_with_its_program(node: CompatNode):
    async def run() -> None:
        program, one = node.connect("cfg"), tracker(node)
        program.send(SHUTDOWN, REQUEST)
        await asyncio.sleep(0)
        program.session.close()
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert one.ask(REPLY, YES) == (CsError.ACCESS, b"")
        assert program.client.responses == []

    asyncio.run(run())
    assert stops(node) == []


def test_an_immediate_shutdown_asks_nobody(node: CompatNode):
    one = tracker(node)
    node.connect("cfg").expect(SHUTDOWN, IMMEDIATE)
    assert one.events() == []
    assert stops(node)


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (None, CsError.OK),
        (ConfigRefused("line 1: unknown", ("line 1: unknown",)), CsError.INVALID_PARAM),
        (NoQuorum("no quorum"), CsError.FAILED_OPERATION),
    ],
)
def test_a_reload_is_answered_after_it(node: CompatNode, error: Exception | None, code: CsError):
    async def reload() -> None:
        if error is not None:
            raise error

    node.admin.reload = reload

    async def run() -> tuple[int, bytes]:
        program = node.connect("cfg")
        program.send(RELOAD)
        return await settle(program)

    assert asyncio.run(run()) == (code, b"")


@pytest.mark.parametrize(
    ("copy", "code"),
    [
        (b"%s", CsError.OK),
        (b"%s# edited\n", CsError.INVALID_PARAM),
        (b"totem {\n config_version: 0\n}\n", CsError.OK),
    ],
)
def test_an_edited_copy_of_the_configuration_is_not_ignored_silently(
    node: CompatNode, copy_of_config: Path, copy: bytes, code: CsError
):
    """Guides for corosync tell users to edit this file. An outdated copy is normal after a change."""
    copy_of_config.write_bytes(copy.replace(b"%s", node.node.active_config.config.text))

    async def reload() -> None:
        pass

    node.admin.reload = reload

    async def run() -> tuple[int, bytes]:
        program = node.connect("cfg")
        program.send(RELOAD)
        return await settle(program)

    assert asyncio.run(run()) == (code, b"")


def test_there_are_no_logs_to_reopen(node: CompatNode):
    assert node.connect("cfg").expect(REOPEN) == b""
