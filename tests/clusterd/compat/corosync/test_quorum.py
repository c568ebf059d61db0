"""The service `quorum`: events in corosync's order, for both models of the library."""

from __future__ import annotations

import struct
from dataclasses import replace

import pytest

from clusterd.compat.ipc.messages import CsError
from quorum.events import Verdict
from quorum.votequorum import LOST_RING
from tests.clusterd.compat.corosync.nodes import CompatNode, Program
from tests.clusterd.memory import MemoryCluster, config_text
from transport.config import DEFAULT_TOKEN
from transport.ids import RingId

IS_QUORATE, TRACK, STOP, INITIALIZE, INITIALIZE_MODEL = range(5)
CHANGES = struct.pack("=I4x", 2)
CHANGES_ONLY = struct.pack("=I4x", 4)
VERDICT_0, VERDICT_1, MEMBERS = 3, 6, 7


@pytest.fixture
def node() -> CompatNode:
    """Node 1 of three, all of which are present."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    return CompatNode(memory, 1)


def tracker(node: CompatNode, model: int) -> Program:
    """Return a program that has received the present state and tracks changes."""
    program = node.connect("quorum")
    program.expect(INITIALIZE_MODEL, struct.pack("=I4x", model))
    program.expect(TRACK, CHANGES)
    program.events()
    return program


def lists(body: bytes) -> tuple[list[int], list[int], list[int]]:
    """Return the members, the joined and the left nodes of an event."""
    counts = [struct.unpack_from("=I", body, at)[0] for at in (16, 24, 32)]
    nodes = list(struct.unpack_from(f"={sum(counts)}I", body, 36))
    return nodes[: counts[0]], nodes[counts[0] : sum(counts[:2])], nodes[sum(counts[:2]) :]


def quorate(body: bytes) -> int:
    (value,) = struct.unpack_from("=i", body)
    assert isinstance(value, int)
    return value


def cut_off(memory: MemoryCluster, node: int) -> None:
    memory.cut = {(a, b) for a in memory.hosts for b in memory.hosts if a != b and node in (a, b)}


def test_an_event_of_model_0_has_the_bytes_of_corosync(node: CompatNode):
    """Recorded from corosync 3.1.7 with one node, with zeros as padding."""
    program = node.connect("quorum")
    node.programs.services["quorum"].verdict = Verdict(  # type: ignore[attr-defined]
        True, RingId(5, 1), (1,), 1, 1, 1, 1, (), "", by_votes=True
    )
    program.expect(TRACK, struct.pack("=I4x", 1))
    assert program.client.events[0].hex(" ", 4) == (
        "03000000 00000000 34000000 00000000 01000000 00000000 "
        "01000000 00000000 05000000 00000000 01000000 01000000 00000000"
    )


def test_a_lost_member_is_reported_before_the_verdict(node: CompatNode):
    program = tracker(node, 1)
    node.memory.kill(3)
    node.run(5.0)
    (first, members), (second, verdict) = program.events()
    assert (first, second) == (MEMBERS, VERDICT_1)
    assert lists(members) == ([1, 2], [], [3])
    assert quorate(verdict)
    ring = node.node.votequorum.status().verdict.ring_id
    assert struct.unpack_from("=I4xQ", members) == struct.unpack_from("=I4xQ", verdict, 8) == (ring.rep, ring.seq)


def test_model_0_has_one_event_for_each_ring(node: CompatNode):
    program = tracker(node, 0)
    node.memory.kill(3)
    node.run(5.0)
    ((ident, body),) = program.events()
    assert ident == VERDICT_0
    assert struct.unpack_from("=I2I", body, 16) == (2, 1, 2)


def test_a_node_that_is_cut_off_reports_its_new_ring_and_the_loss(node: CompatNode):
    program = tracker(node, 1)
    cut_off(node.memory, 1)
    node.run(5.0)
    (_, members), (_, verdict) = program.events()
    assert lists(members) == ([1], [], [2, 3])
    assert not quorate(verdict)


@pytest.mark.slow
def test_nodes_that_were_away_have_left_and_joined(node: CompatNode):
    """A program must notice that it missed messages, even if the same nodes are present again."""
    program = tracker(node, 1)
    service = node.programs.services["quorum"]
    cut_off(node.memory, 1)
    node.memory.run(5.0)
    changes = [event for event in node.memory.hosts[1].events if not isinstance(event, Verdict)]
    assert changes
    for event in changes[node._reported :]:  # the ring without the others never became active here
        service.on_event(event)  # type: ignore[attr-defined]
    node._reported = len(node.memory.hosts[1].events)
    node.memory.cut.clear()
    node.run(5.0)
    (_, members), _ = program.events()
    assert lists(members) == ([1, 2, 3], [2, 3], [2, 3])


def test_a_lease_that_ends_in_an_unchanged_ring_is_not_reported(node: CompatNode):
    """Pacemaker would stop all resources."""
    program = tracker(node, 1)
    core = node.node.votequorum
    paused_until = node.memory.now + 0.9 * DEFAULT_TOKEN
    core.handle_timeout(paused_until)
    node.node.pump(paused_until)
    node.memory.process_output(1)
    assert not core.quorate(paused_until)
    node.pass_events()
    assert program.events() == []
    assert quorate(program.expect(IS_QUORATE))


@pytest.mark.slow
def test_a_short_interruption_is_not_a_loss():
    """Nothing arrives for longer than the lease, but for less than a token timeout. The same nodes form a new ring."""
    memory = MemoryCluster(3, config_text(3, totem=" token: 3000\n"))
    memory.run(10.0)
    node = CompatNode(memory, 1)
    program = tracker(node, 1)
    memory.cut = {(a, b) for a in memory.hosts for b in memory.hosts if a != b}
    node.run(2.6)
    assert not node.node.quorate(memory.now)
    memory.cut.clear()
    node.run(5.0)
    assert node.node.quorate(memory.now)
    (_, members), (_, verdict) = program.events()
    assert lists(members) == ([1, 2, 3], [], [])
    assert quorate(verdict)


def test_a_ring_that_is_never_replaced_loses_quorum(node: CompatNode):
    program = tracker(node, 0)
    core = node.node.votequorum
    for after in (0.9, 1.0 + LOST_RING):
        core.handle_timeout(node.memory.now + after * DEFAULT_TOKEN)
    node.node.pump(node.memory.now)
    node.memory.process_output(1)
    node.pass_events()
    ((_, body),) = program.events()
    assert not quorate(body)


def test_a_verdict_that_ends_while_a_ring_is_forming_has_the_known_members(node: CompatNode):
    """The members of the new ring are reported later, before their verdict."""
    program = tracker(node, 1)
    present = node.node.votequorum.status().verdict
    new = replace(present, ring_id=RingId(99, 1), members=(1, 2), quorate=False, by_votes=False, ring_active=False)
    node.programs.on_event(new)
    ((ident, verdict),) = program.events()
    assert (ident, quorate(verdict)) == (VERDICT_1, 0)
    assert struct.unpack_from("=Q4I", verdict, 16) == (present.ring_id.seq, 3, 1, 2, 3)


def test_changes_only_has_no_first_event(node: CompatNode):
    program = node.connect("quorum")
    program.expect(TRACK, CHANGES_ONLY)
    assert program.events() == []
    assert program.ask(TRACK, CHANGES_ONLY)[0] == CsError.EXIST


def test_a_program_can_stop_tracking(node: CompatNode):
    program = tracker(node, 0)
    program.expect(STOP)
    node.memory.kill(3)
    node.run(5.0)
    assert program.events() == []


def test_a_program_that_has_ended_receives_nothing(node: CompatNode):
    program = tracker(node, 0)
    program.session.close()
    node.memory.kill(3)
    node.run(5.0)
    assert program.events() == []


@pytest.mark.parametrize(("ident", "body"), [(99, b""), (-1, b""), (TRACK, b""), (INITIALIZE_MODEL, b"\0\0")])
def test_an_invalid_request_is_answered_with_an_error(node: CompatNode, ident: int, body: bytes):
    program = node.connect("quorum")
    assert program.ask(ident, body) == (CsError.INVALID_PARAM, b"")
    assert len(program.client.invalid) == 1


def test_an_unknown_model_is_refused(node: CompatNode):
    assert node.connect("quorum").ask(INITIALIZE_MODEL, struct.pack("=I4x", 2))[0] == CsError.INVALID_PARAM
