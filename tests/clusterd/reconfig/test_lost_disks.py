"""Changes of the configuration and the cluster key after a disk was replaced."""

from __future__ import annotations

import pytest

from tests.clusterd.memory import MemoryCluster, config_text
from transport.errors import Refused


def change_without_node_3(what: str) -> MemoryCluster:
    """Return three nodes. Only node 1 has the result of the last change, and is cut off.

    Node 3 was absent then, and the disk of node 2 was replaced since. These two are quorate.
    """
    memory = MemoryCluster(3)
    memory.run(3.0)
    memory.cut = {(1, 3), (2, 3), (3, 1), (3, 2)}
    memory.run(2.0)
    change(memory, 1, what)
    memory.run(40.0)  # until the old key is retired
    memory.kill(2)
    memory.cut = {(1, 2), (1, 3), (2, 1), (3, 1)}
    memory.boot(2)
    memory.run(3.0)
    assert memory.hosts[3].node.quorate(memory.now)
    return memory


def change(memory: MemoryCluster, at: int, what: str) -> None:
    """Activate version 2 with this comment, or replace the cluster key."""
    node = memory.hosts[at].node
    text = config_text(3, version=2, extra=f"# {what}")
    memory.run_action(
        at, lambda: node.rotate_key(memory.now) if what == "key" else node.change_config(text, memory.now)
    )
    memory.run(1.0)


@pytest.mark.slow
def test_a_version_is_not_used_again() -> None:
    """Nodes 2 and 3 cannot use version 2 for another text, and adopt the first one when node 1 returns."""
    memory = change_without_node_3("first")
    with pytest.raises(Refused, match="may have a newer configuration"):
        change(memory, 3, "second")
    memory.cut.clear()
    memory.run(5.0)
    texts = [host.node.active_config.config.text for host in memory.hosts.values()]
    assert texts == [config_text(3, version=2, extra="# first")] * 3


@pytest.mark.slow
def test_a_second_key_does_not_keep_the_other_nodes_out() -> None:
    """Nodes 2 and 3 cannot replace the cluster key, and get the newest one when node 1 returns."""
    memory = change_without_node_3("key")
    with pytest.raises(Refused, match="may have a newer configuration"):
        change(memory, 3, "key")
    memory.cut.clear()
    memory.run(5.0)
    assert [host.node.configuration.members for host in memory.hosts.values()] == [(1, 2, 3)] * 3
