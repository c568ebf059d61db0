"""The return of a node after a configuration change, with whole nodes in memory."""

from itertools import product

import pytest

from clusterd.reconfig.agreement import ChangeKind
from tests.clusterd.memory import MemoryCluster, config_text


def make_grown_cluster() -> MemoryCluster:
    """Return a cluster in which nodes 4, 5 and 6 were added one by one while node 3 was stopped."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    memory.kill(3)
    memory.run(2.0)
    for new in (4, 5, 6):
        memory.text = config_text(new, version=new)
        memory.run_action(1, lambda: memory.hosts[1].node.change_config(memory.text, memory.now))
        memory.run(0.5)
        memory.boot(new)
        memory.run(2.0)
    return memory


def quorate_nodes(memory: MemoryCluster) -> list[int]:
    return [n for n, host in sorted(memory.hosts.items()) if host.alive and host.node.quorate(memory.now)]


@pytest.mark.slow
def test_a_returning_node_forms_no_second_quorum():
    """Two of six nodes are not quorate, even though the returning node's old text lists only three nodes."""
    memory = make_grown_cluster()
    assert quorate_nodes(memory) == [1, 2, 4, 5, 6]
    memory.cut |= {pair for one, two in product((2, 3), (1, 4, 5, 6)) for pair in ((one, two), (two, one))}
    memory.hosts[3].alive = True
    memory.run(3.0)
    assert memory.hosts[3].node.configuration is not None
    assert memory.hosts[3].node.configuration.members == (2, 3)
    assert quorate_nodes(memory) == [1, 4, 5, 6]
    assert memory.hosts[3].node.active_config.config.config_version == 6
    memory.cut.clear()
    memory.run(3.0)
    assert quorate_nodes(memory) == [1, 2, 3, 4, 5, 6]
    assert {host.node.votequorum.status().verdict.expected for host in memory.hosts.values()} == {6}


def test_a_misspelled_node_does_not_keep_a_returning_node_from_the_active_text():
    """Members of the last version still activate a text that this version refuses as a change."""
    active = MemoryCluster(3).hosts[3].node.active_config
    text = config_text(3, version=9).replace(b"nodelist {", b"nodelist {\n  nodes {\n  }", 1)
    assert active.find_objections(ChangeKind.CONFIG, text, in_force=False)
    assert active.find_objections(ChangeKind.CONFIG, text, in_force=True) == []
    assert active.activate(text) is not None


@pytest.mark.slow
def test_a_newer_file_on_one_node_needs_a_reload():
    """No membership change activates a file that only one node started with, because the others never agreed to it."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    memory.kill(1)
    memory.run(2.0)
    first, memory.text = memory.text, config_text(3, version=2, totem=" token: 700\n")
    memory.boot(1, ring_seq=1000)
    memory.run(3.0)
    memory.text = first
    memory.kill(3)
    memory.run(3.0)
    memory.boot(3, ring_seq=2000)
    memory.run(3.0)
    assert quorate_nodes(memory) == [1, 2, 3]
    assert [host.node.active_config.config.config_version for _, host in sorted(memory.hosts.items())] == [2, 1, 1]
