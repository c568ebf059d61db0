"""A node completes its writes before it is removed (clusterd/reconfig/drain.py)."""

from __future__ import annotations

import pytest

from cfs.events import Outcome
from cfs.tree.operations import Kind, Operation
from clusterd.reconfig import drain
from clusterd.reconfig.active_config import ConfigApplied, SelfRemoved
from clusterd.records import prepared
from tests.clusterd.memory import MemoryCluster, config_text
from transport.errors import NoQuorum


def propose_write(memory: MemoryCluster, number: int) -> None:
    operation = Operation(number.to_bytes(16, "big"), Kind.PUT, f"f{number}", b"x")
    memory.run_action(3, lambda: memory.hosts[3].node.propose(operation, memory.now))


def events_of_node_3(memory: MemoryCluster, kind: type) -> list[object]:
    return [event for event in memory.hosts[3].events if isinstance(event, kind)]


@pytest.mark.parametrize("moment", [0.0, 0.001, 0.002, 0.003, 0.005, 0.01, 0.02])
def test_pending_writes_of_a_removed_node_get_an_outcome(moment: float) -> None:
    """Every write that a node accepts while it is being removed gets an outcome."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(config_text(2, version=2), memory.now))
    memory.run(moment)
    proposed = 0
    for number in range(1, 20):
        try:
            propose_write(memory, number)
            proposed += 1
        except NoQuorum as error:
            assert "leaving the cluster" in str(error)
            break
    memory.run(1.0)
    outcomes = events_of_node_3(memory, Outcome)
    assert len(outcomes) == proposed and all(event.result is not None for event in outcomes)  # type: ignore[attr-defined]
    assert events_of_node_3(memory, SelfRemoved)


def test_a_node_takes_writes_after_its_removal_was_refused() -> None:
    """A node accepts writes again if another member has refused its removal."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    memory.run_action(2, lambda: memory.hosts[2].node.on_disk_answers([(0, "Input/output error")], memory.now))
    memory.run(0.1)
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(config_text(2, version=2), memory.now))
    memory.run(1.0)
    assert not events_of_node_3(memory, SelfRemoved)
    propose_write(memory, 1)
    memory.run(1.0)
    assert events_of_node_3(memory, Outcome)


@pytest.mark.slow
def test_a_node_is_drained_when_its_interrupted_removal_is_completed() -> None:
    """All members drain the removed node when they complete a removal that a network failure interrupted."""
    memory = MemoryCluster(4)
    memory.run(3.0)
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(config_text(3, version=2), memory.now))
    while any(b"config_version: 2" not in memory.files[n, prepared.NAME] for n in (1, 2, 3)):
        memory.run(0.0001)  # until these nodes have recorded their votes
    memory.cut = {(a, b) for a in (1, 2, 3, 4) for b in (1, 2, 3, 4) if (a == 3) != (b == 3)}
    memory.run(2.0)  # nodes 1, 2 and 4 form a ring, which drops the removal and lists node 4 as a voter again
    assert not any(isinstance(event, ConfigApplied) for event in memory.hosts[1].events)
    memory.cut.clear()
    memory.run(drain.DRAIN_TIMEOUT / 2)
    assert any(isinstance(event, SelfRemoved) for event in memory.hosts[4].events)


@pytest.mark.parametrize("nodes", [2, 3, 4])
def test_the_remaining_nodes_hold_the_data_alone(nodes: int) -> None:
    """After each removal, down to the last node, exactly the remaining nodes hold the data."""
    memory = MemoryCluster(nodes)
    memory.run(3.0)
    for left in range(nodes - 1, 0, -1):
        text = config_text(left, version=nodes - left + 1)
        memory.run_action(
            left + 1, lambda text=text, at=left + 1: memory.hosts[at].node.change_config(text, memory.now)
        )  # type: ignore[misc]
        memory.run(2.0)
        memory.kill(left + 1)
        memory.run(2.0)
        status = memory.hosts[1].node.replica.status()
        assert (status.writable, status.kind, set(status.voter_set)) == (True, "majority", set(range(1, left + 1)))
