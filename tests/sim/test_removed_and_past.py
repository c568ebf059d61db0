"""Tests which removed nodes must have been informed, and which nodes know more than a restored machine."""

from copy import deepcopy

import pytest

from tests.clusterd.memory import MemoryCluster
from tests.sim.change_recorder import CALL, WOKEN, had_time
from tests.sim.restored import knows_more


def test_a_started_node_must_contact_the_cluster_soon() -> None:
    """A removed node that starts must have contacted the cluster, and have been informed, within a few seconds (X2)."""
    assert had_time(10.0, 0.0, 9.0, 10.0 + CALL)
    assert not had_time(10.0, 0.0, 9.0, 9.9 + CALL)


def test_a_paused_node_first_waits_for_its_sessions() -> None:
    """After a pause, a node's earlier sessions must be silent for a while before it has to contact the cluster
    again."""
    assert not had_time(1.0, 10.0, 0.0, 10.0 + CALL)
    assert had_time(1.0, 10.0, 0.0, 10.0 + WOKEN)


def test_a_node_removed_while_running_waits_for_its_sessions_too() -> None:
    """A node removed while it was running also waits until its sessions are silent."""
    assert not had_time(9.95, 0.0, 10.0, 10.0 + CALL)
    assert had_time(9.95, 0.0, 10.0, 10.0 + WOKEN)


def is_outdated(memory: MemoryCluster, seconds: float) -> bool:
    """Return True if node 2 knows more about node 1 after this many seconds than node 1 knew before."""
    node = memory.hosts[1].node
    shared = {id(one): one for one in (node._log, node.active_config)}
    before = deepcopy(node, shared)
    memory.run(seconds)
    return knows_more(memory.hosts[2].node, before)


@pytest.mark.slow
def test_a_node_that_received_newer_pings_knows_more() -> None:
    """A node that received newer pings than the restored one knows more (transport/link/restore_detector.py)."""
    memory = MemoryCluster(2)
    memory.run(2.0)
    assert is_outdated(memory, 2.0)


def test_a_node_without_newer_pings_does_not_know_more() -> None:
    """A node without newer pings does not know more: a machine that was cut off in the meantime resembles a paused
    one."""
    memory = MemoryCluster(2)
    memory.run(2.0)
    memory.cut |= {(1, 2), (2, 1)}
    memory.run(0.1)
    assert not is_outdated(memory, 2.0)
