"""The service `votequorum`: votes, events and changes."""

from __future__ import annotations

import asyncio
import struct
from typing import Any

import pytest

from clusterd.compat.corosync.votequorum import MAX_VOTE_CHANGE
from clusterd.compat.ipc.messages import CsError
from quorum.events import Verdict
from tests.clusterd.compat.corosync.nodes import CompatNode, Program, settle
from tests.clusterd.memory import MemoryCluster, config_text
from transport.errors import NoQuorum, OutcomeUnknown, Refused
from transport.ids import RingId

INFO, EXPECTED, VOTES, TRACK, STOP = range(5)
CONTEXT = 0xFEED
CHANGES = struct.pack("=QI4x", CONTEXT, 2)
VERDICT, EXPECTED_CHANGED, MEMBERS = 3, 4, 5
MEMBER, DEAD = 1, 2
QUORATE, WAIT_FOR_ALL = 2, 4


@pytest.fixture
def node() -> CompatNode:
    """Node 1 of three, all of which are present."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    return CompatNode(memory, 1)


def info(program: Program, node: int = 0) -> tuple[Any, ...]:
    """Return node, state, votes, expected, highest expected, total, quorum, flags, device votes and device name."""
    return struct.unpack("=9I255s5x", program.expect(INFO, struct.pack("=i4x", node)))


def states(body: bytes) -> list[tuple[int, int]]:
    return list(struct.iter_unpack("=II", body[24:]))


def tracker(node: CompatNode) -> Program:
    program = node.connect("votequorum")
    program.expect(TRACK, CHANGES)
    program.events()
    return program


def test_the_votes_of_this_node(node: CompatNode):
    assert info(node.connect("votequorum")) == (1, MEMBER, 1, 3, 3, 3, 2, QUORATE, 0, bytes(255))


def test_a_dead_node_is_still_known(node: CompatNode):
    node.memory.kill(3)
    node.run(5.0)
    program = node.connect("votequorum")
    assert info(program, 3)[:3] == (3, DEAD, 1)
    assert info(program)[5] == 2


def test_an_unknown_node_has_an_empty_answer_of_full_size(node: CompatNode):
    """The library copies the name of the device even then."""
    assert node.connect("votequorum").ask(INFO, struct.pack("=i4x", 9)) == (CsError.NOT_EXIST, bytes(296))


def test_options_are_shown_as_flags():
    memory = MemoryCluster(2, config_text(2, extra="quorum {\n wait_for_all: 1\n}"))
    memory.run(3.0)
    assert info(CompatNode(memory, 1).connect("votequorum"))[7] == QUORATE | WAIT_FOR_ALL


def test_the_members_have_the_bytes_of_corosync(node: CompatNode):
    """Recorded from corosync 3.1.7 with one node, with zeros as padding."""
    node.programs.services["votequorum"].verdict = Verdict(  # type: ignore[attr-defined]
        True, RingId(5, 1), (1,), 1, 1, 1, 1, (), "", by_votes=True
    )
    program = node.connect("votequorum")
    program.expect(TRACK, struct.pack("=QI4x", 0, 1))
    assert program.client.events[0].hex(" ", 4) == (
        "05000000 00000000 3c000000 00000000 01000000 00000000 "
        "00000000 00000000 01000000 00000000 05000000 00000000 01000000 00000000 01000000"
    )


def test_a_lost_member_is_reported_before_the_verdict(node: CompatNode):
    program = tracker(node)
    node.memory.kill(3)
    node.run(5.0)
    (first, members), (second, verdict) = program.events()
    assert (first, second) == (MEMBERS, VERDICT)
    assert struct.unpack_from("=Q", members) == struct.unpack_from("=Q", verdict, 8) == (CONTEXT,)
    assert struct.unpack_from("=2I", members, 32) == (1, 2)
    assert states(verdict) == [(1, MEMBER), (2, MEMBER), (3, DEAD)]


def test_tracking_ends_once(node: CompatNode):
    program = tracker(node)
    assert program.ask(TRACK, CHANGES)[0] == CsError.EXIST
    program.events()
    program.expect(STOP)
    assert program.ask(STOP)[0] == CsError.NOT_EXIST
    node.memory.kill(3)
    node.run(5.0)
    assert program.events() == []


def test_expected_votes_are_set_as_by_clusterctl(node: CompatNode):
    """Other programs learn about it."""
    program, other = node.connect("votequorum"), tracker(node)

    async def set_expected(votes: int) -> None:
        node.memory.run_action(1, lambda: node.node.set_expected_votes(votes, node.memory.now))
        node.run(1.0)

    node.admin.set_expected = set_expected

    async def run() -> tuple[int, bytes]:
        program.send(EXPECTED, struct.pack("=I4x", 5))
        return await settle(program)

    assert asyncio.run(run()) == (CsError.OK, b"")
    assert other.events() == [(EXPECTED_CHANGED, struct.pack("=QI4x", CONTEXT, 5))]
    assert node.logged == ["set expected votes to 5, with program"]


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (Refused("quorum would be lost"), CsError.INVALID_PARAM),
        (NoQuorum("this node is leaving"), CsError.FAILED_OPERATION),
        (OutcomeUnknown("not active yet"), CsError.TIMEOUT),
    ],
)
def test_a_refused_change_has_an_error(node: CompatNode, error: Exception, code: CsError):
    program = node.connect("votequorum")

    async def refuse(votes: int) -> None:
        raise error

    node.admin.set_expected = refuse

    async def run() -> tuple[int, bytes]:
        program.send(EXPECTED, struct.pack("=I4x", 9))
        return await settle(program)

    assert asyncio.run(run()) == (code, b"")
    assert node.logged == []


def test_votes_are_changed_by_the_workflow_of_clusterctl(node: CompatNode):
    program, calls = node.connect("votequorum"), []

    async def change_votes(*arguments: int) -> None:
        calls.append(arguments)

    node.programs.change_votes = change_votes

    async def run() -> tuple[int, bytes]:
        program.send(VOTES, struct.pack("=Ii", 3, 2))
        return await settle(program)

    assert (asyncio.run(run()), calls) == ((CsError.OK, b""), [(2, 3)])


def test_a_large_change_of_votes_is_refused(node: CompatNode):
    """Each step takes time on all nodes."""
    program = node.connect("votequorum")

    async def run() -> tuple[int, bytes]:
        program.send(VOTES, struct.pack("=Ii", 2 + MAX_VOTE_CHANGE, 2))
        return await settle(program)

    assert asyncio.run(run()) == (CsError.INVALID_PARAM, b"")


def test_an_unlisted_node_has_no_votes(node: CompatNode):
    assert node.connect("votequorum").ask(VOTES, struct.pack("=Ii", 1, 9)) == (CsError.NAME_NOT_FOUND, b"")


def test_later_requests_wait_for_a_change(node: CompatNode):
    program = node.connect("votequorum")

    async def run() -> None:
        done = asyncio.Event()

        async def set_expected(votes: int) -> None:
            await done.wait()

        node.admin.set_expected = set_expected
        program.send(EXPECTED, struct.pack("=I4x", 3))
        await asyncio.sleep(0)
        assert not program.session.receive(struct.pack("=i4xi4xi4x", INFO, 24, 0))
        done.set()
        assert await settle(program) == (CsError.OK, b"")

    asyncio.run(run())
    assert program.client.resumed == 1
