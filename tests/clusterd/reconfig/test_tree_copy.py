"""The copy of the active configuration in the tree, corosync.conf (clusterd/reconfig/tree_copy.py)."""

from __future__ import annotations

import hashlib
from dataclasses import replace

import pytest

from cfs.events import Outcome, TreeChanged
from cfs.limits import Limits
from cfs.tree.operations import ID_BYTES, Kind, Operation
from clusterd.paths import CONFIGURATION
from tests.clusterd.memory import MemoryCluster, config_text
from transport.errors import QueueFull

SECOND = config_text(3, version=2)


def make_cluster() -> MemoryCluster:
    memory = MemoryCluster(3)
    memory.run(2.0)
    return memory


def make_mounted_cluster() -> MemoryCluster:
    """Return a cluster whose store has the level that mounted file systems request."""
    memory = make_cluster()
    memory.run_action(1, lambda: memory.hosts[1].node.request_level(memory.now))
    memory.run(0.1)
    return memory


def copies(memory: MemoryCluster) -> set[bytes | None]:
    found = (host.node.replica.state.get(CONFIGURATION) for host in memory.hosts.values() if host.alive)
    return {entry.data if entry is not None else None for entry in found}


def revision(memory: MemoryCluster) -> int:
    return memory.hosts[1].node.replica.state.revision


def propose(memory: MemoryCluster, number: int, kind: Kind, path: str = "", data: bytes = b"") -> None:
    """Propose an operation with a unique id at a node."""
    node = memory.hosts[number].node
    ident = hashlib.sha256(f"{memory.now} {path}".encode()).digest()[:ID_BYTES]
    memory.run_action(
        number, lambda: node.propose(Operation(ident, kind, path, data, writer=number, time=1), memory.now)
    )


def write_file(memory: MemoryCluster, number: int, data: bytes) -> None:
    """Write to corosync.conf as any program would."""
    node = memory.hosts[number].node
    operation = Operation(data[:1] * ID_BYTES, Kind.PUT, CONFIGURATION, data, writer=number, time=1)
    memory.run_action(number, lambda: node.propose(operation, memory.now))
    memory.run(0.1)


def test_a_tree_that_was_never_mounted_gets_no_copy() -> None:
    """In a tree that was never mounted, corosync.conf is an ordinary file that no member changes."""
    memory = make_cluster()
    write_file(memory, 2, b"notes about corosync.conf")
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(SECOND, memory.now))
    memory.run(1.0)
    assert memory.hosts[3].node.active_config.config.text == SECOND
    assert copies(memory) == {b"notes about corosync.conf"}


@pytest.mark.slow
def test_the_copy_is_written_once() -> None:
    """The lowest member writes the copy with a single operation."""
    memory = make_mounted_cluster()
    assert copies(memory) == {memory.text}
    entry = memory.hosts[3].node.replica.state.stat(CONFIGURATION)
    assert (entry.revision, entry.writer) == (1, 1)
    assert 1_700_000_000 <= entry.mtime / 10**9 <= 1_700_000_000 + memory.now
    memory.run(30.0)
    assert revision(memory) == 1
    assert not any(isinstance(event, Outcome) for event in memory.hosts[1].events)


def test_the_copy_follows_a_changed_configuration() -> None:
    """The copy has the new text within 0.2 seconds after a configuration change."""
    memory = make_mounted_cluster()
    memory.run_action(3, lambda: memory.hosts[3].node.change_config(SECOND, memory.now))
    memory.run(0.2)
    assert copies(memory) == {SECOND}
    assert revision(memory) == 2


def test_a_text_that_is_not_active_is_replaced() -> None:
    """The active configuration replaces any other text that a program writes to the file."""
    memory = make_mounted_cluster()
    write_file(memory, 3, b"garbage {")
    assert copies(memory) == {memory.text}
    changes = [event for event in memory.hosts[2].events if isinstance(event, TreeChanged)]
    assert [event.changes[0].writer for event in changes] == [1, 3, 1]


def test_the_next_member_writes_the_copy_if_the_lowest_is_dead() -> None:
    """After the death of the lowest member the next one updates the copy."""
    memory = make_mounted_cluster()
    memory.kill(1)
    memory.run(5.0)
    memory.run_action(3, lambda: memory.hosts[3].node.change_config(SECOND, memory.now))
    memory.run(0.5)
    assert copies(memory) == {SECOND}
    assert memory.hosts[3].node.replica.state.stat(CONFIGURATION).writer == 2


@pytest.mark.slow
def test_a_newer_file_on_one_node_does_not_reach_the_tree() -> None:
    """A node that starts with a newer configuration than the others does not write it to the tree."""
    memory = make_mounted_cluster()
    memory.kill(1)
    memory.run(5.0)
    first, memory.text = memory.text, config_text(3, version=7)
    memory.boot(1, ring_seq=1000)
    memory.run(5.0)
    assert memory.hosts[1].node.configuration.members == (1, 2, 3)  # type: ignore[union-attr]
    assert memory.hosts[1].node.active_config.config.config_version == 7
    assert copies(memory) == {first}


def test_a_refused_copy_is_not_retried_all_the_time() -> None:
    """If a directory is in the way, the copy is not attempted until that directory has been removed."""
    memory = make_cluster()
    node = memory.hosts[2].node
    made = Operation(b"d" * ID_BYTES, Kind.MKDIR, CONFIGURATION, writer=2, time=1)
    memory.run_action(2, lambda: node.propose(made, memory.now))
    memory.run(0.1)
    memory.run_action(1, lambda: memory.hosts[1].node.request_level(memory.now))
    memory.run(0.1)
    index = node.replica.state.index
    memory.run(5.0)
    assert node.replica.state.index == index
    gone = Operation(b"g" * ID_BYTES, Kind.DELETE, CONFIGURATION, writer=2, time=1)
    memory.run_action(2, lambda: node.propose(gone, memory.now))
    memory.run(0.1)
    assert copies(memory) == {memory.text}


def test_the_copy_is_written_once_the_tree_has_room() -> None:
    """If the tree is full, the copy is updated as soon as a deleted file makes room."""
    memory = make_mounted_cluster()
    propose(memory, 2, Kind.PUT, "big", b"x" * 1000)
    memory.run(0.1)
    state = memory.hosts[2].node.replica.state
    propose(memory, 2, Kind.SET_LIMITS, data=replace(Limits(), total_bytes=state.data_bytes).encode())
    memory.run(0.1)
    longer = config_text(3, version=2, extra="# a comment")
    memory.run_action(3, lambda: memory.hosts[3].node.change_config(longer, memory.now))
    memory.run(1.0)
    assert copies(memory) == {memory.text}
    index = state.index
    propose(memory, 2, Kind.MKDIR, "more")
    memory.run(1.0)
    assert state.index == index + 1
    propose(memory, 2, Kind.DELETE, "big")
    memory.run(0.1)
    assert copies(memory) == {longer}


def test_the_copy_is_written_once_the_queue_has_room(monkeypatch: pytest.MonkeyPatch) -> None:
    """If too many writes are pending on the lowest member, it updates the copy when one of them has finished."""

    def full(operation: Operation, now: float) -> None:
        raise QueueFull("4096 writes are under way")

    memory = make_mounted_cluster()
    with monkeypatch.context() as patched:
        patched.setattr(memory.hosts[1].node.replica, "propose", full)
        memory.run_action(3, lambda: memory.hosts[3].node.change_config(SECOND, memory.now))
        memory.run(0.1)
    assert copies(memory) == {memory.text}
    propose(memory, 1, Kind.DELETE, "nothing")
    memory.run(0.1)
    assert copies(memory) == {SECOND}
