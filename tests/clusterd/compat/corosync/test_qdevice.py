"""An external corosync-qdevice: its vote counts for one ring, and only for programs written for corosync."""

from __future__ import annotations

import struct
from dataclasses import replace

import pytest

from clusterd.compat.corosync.qdevice import MAX_CHANGES
from clusterd.compat.ipc.messages import CsError
from tests.clusterd.compat.corosync.nodes import CompatNode, Program
from tests.clusterd.compat.corosync.test_votequorum import CHANGES, CONTEXT, INFO, MEMBERS, TRACK, VERDICT
from tests.clusterd.memory import MemoryCluster, config_text
from transport.ids import RingId

REGISTER, UNREGISTER, RENAME, POLL, MASTER_WINS = range(5, 10)
NAME = b"Qdevice".ljust(255, b"\0")
REGISTERED, ALIVE, CAST, QUORATE = 64, 128, 256, 2
DEVICE = "quorum {{\n device {{\n  model: net\n  votes: 1\n  {}\n }}\n}}"


def node_with(device: str) -> CompatNode:
    """Return node 1 of two, both of which are present. device: lines of the quorum device."""
    memory = MemoryCluster(2, config_text(2, extra=device))
    memory.run(3.0)
    node = CompatNode(memory, 1)

    def call_core(*call: object) -> None:
        method, *arguments = call
        memory.run_action(1, lambda: method(*arguments, memory.now))  # type: ignore[operator]

    node.programs.handlers.call_core = call_core  # type: ignore[method-assign]
    return node


@pytest.fixture
def node() -> CompatNode:
    return node_with(DEVICE.format(""))


def device_of(node: CompatNode) -> Program:
    """Return a corosync-qdevice that has registered and tracks the members."""
    program = node.connect("votequorum")
    program.expect(REGISTER, NAME + b"\0")
    program.expect(TRACK, CHANGES)
    program.events()
    return program


def poll(program: Program, ring: RingId, cast: bool = True) -> int:
    body = NAME + struct.pack("=xi4xI4xQ", cast, ring.rep, ring.seq)
    return program.ask(POLL, body)[0]


def flags(program: Program) -> int:
    return int(struct.unpack_from("=I", program.expect(INFO, bytes(8)), 28)[0])


def ring_of(node: CompatNode) -> RingId:
    assert node.node.configuration is not None
    return node.node.configuration.ring_id


def test_a_registered_device_votes(node: CompatNode):
    """corosync-quorumtool shows this as A,V,NMW."""
    program = device_of(node)
    assert flags(program) == QUORATE | REGISTERED
    assert poll(program, ring_of(node)) == CsError.OK
    assert flags(program) == QUORATE | REGISTERED | ALIVE | CAST
    assert struct.unpack_from("=I7s", program.expect(INFO, bytes(8)), 32) == (1, b"Qdevice")


def test_a_vote_decides_for_corosyncs_programs_only(node: CompatNode):
    """The ring becomes active with the vote, so that Pacemaker never receives a loss of quorum. clusterd's own lease
    cannot rely on it."""
    program = device_of(node)
    poll(program, ring_of(node))
    node.memory.kill(2)
    node.run(5.0)
    ((ident, members),) = program.events()
    assert ident == MEMBERS
    (context, representative, number) = struct.unpack_from("=QI4xQ", members)
    assert (context, representative, number) == (CONTEXT, ring_of(node).rep, ring_of(node).seq)
    assert poll(program, ring_of(node)) == CsError.OK
    node.run(0.5)
    ((ident, verdict),) = program.events()
    assert (ident, verdict[0]) == (VERDICT, 1)
    assert not node.node.quorate(node.memory.now)
    assert not node.node.replica.status().writable


def test_a_vote_ends_with_its_ring(node: CompatNode):
    program = device_of(node)
    old = ring_of(node)
    node.memory.kill(2)
    node.run(5.0)
    assert poll(program, old) == CsError.MESSAGE_ERROR


def test_a_vote_ends_without_polls(node: CompatNode):
    program = device_of(node)
    node.memory.kill(2)
    node.run(5.0)
    poll(program, ring_of(node))
    node.run(0.5)
    assert flags(program) & (QUORATE | CAST) == QUORATE | CAST
    node.run(11.0)
    assert flags(program) & (QUORATE | CAST) == 0


def test_a_device_is_refused_if_clusterd_is_connected_to_the_arbiter():
    """Otherwise, the arbiter would receive two connections of one node."""
    node = node_with(DEVICE.format("net {\n   host: 10.0.0.9\n  }"))
    assert node.connect("votequorum").ask(REGISTER, NAME + b"\0") == (CsError.ACCESS, b"")


def test_a_registered_device_no_longer_counts_once_clusterd_is_connected_to_the_arbiter(node: CompatNode):
    """Its reports would replace those of clusterd, which could lose quorum."""
    program = device_of(node)
    arbiter = node_with(DEVICE.format("net {\n   host: 10.0.0.9\n  }")).node.active_config.config.device
    active = node.node.active_config
    active.config = replace(active.config, device=arbiter)
    assert poll(program, ring_of(node)) == CsError.NOT_EXIST
    assert program.ask(UNREGISTER, NAME + b"\0") == (CsError.NOT_EXIST, b"")


def test_a_device_is_refused_if_none_is_configured():
    node = node_with("")
    assert node.connect("votequorum").ask(REGISTER, NAME + b"\0") == (CsError.ACCESS, b"")


def test_master_wins_is_refused(node: CompatNode):
    """The device's vote must not outweigh a majority. corosync-qdevice always sends the request, normally with 0."""
    program = device_of(node)
    assert program.ask(MASTER_WINS, NAME + struct.pack("=xI4x", 0)) == (CsError.OK, b"")
    assert program.ask(MASTER_WINS, NAME + struct.pack("=xI4x", 1)) == (CsError.ACCESS, b"")


def test_only_the_registered_name_counts(node: CompatNode):
    program, other = device_of(node), b"other".ljust(256, b"\0")
    assert node.connect("votequorum").ask(REGISTER, other)[0] == CsError.EXIST
    assert program.ask(UNREGISTER, other)[0] == CsError.INVALID_PARAM
    assert program.ask(RENAME, NAME + other + bytes(1))[0] == CsError.NOT_SUPPORTED
    program.expect(UNREGISTER, NAME + b"\0")
    assert program.ask(UNREGISTER, NAME + b"\0")[0] == CsError.NOT_EXIST
    assert flags(program) == QUORATE


def test_a_vote_that_changes_all_the_time_is_not_passed_on(node: CompatNode):
    """Each change causes a message to all members."""
    program = device_of(node)
    results = [poll(program, ring_of(node), cast=bool(number % 2)) for number in range(2 * MAX_CHANGES)]
    assert results[-1] == CsError.TRY_AGAIN
    node.run(1.0)
    assert poll(program, ring_of(node)) == CsError.OK
