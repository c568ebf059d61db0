"""The records of removed nodes across restarts (clusterd/records/removed_nodes.py), and the key rotation after a
removal (clusterd/reconfig/key_rotation.py)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from clusterd.records.removed_nodes import RemovalsChanged, RemovedNode, RemovedNodes, decode
from tests.clusterd.memory import MemoryCluster, config_text, private_key
from transport.errors import WireError
from transport.security.key_exchange import RemovalNotice
from transport.security.noise import public_key
from transport.security.session_table import MAX_TOMBSTONES


def removal(node: int, generation: int = 1, by: str = "n1") -> RemovedNode:
    return RemovedNode(node, bytes([node % 256]) * 32, 1_700_000_000, generation, by)


def test_an_encoded_file_can_be_decoded() -> None:
    """Decoding the file `removed` restores every field."""
    removals = RemovedNodes([removal(3), removal(7, generation=4, by="nœud")])
    assert list(decode(removals.encode())) == list(removals)
    assert removals.generation == 4


def test_the_last_64_removals_are_kept() -> None:
    """Only the last 64 removed nodes are recorded, each with its latest removal."""
    removals = RemovedNodes(removal(node) for node in range(1, MAX_TOMBSTONES + 10))
    removals.add(removal(20, generation=9))
    known = list(removals)
    assert len(known) == MAX_TOMBSTONES and known[-1].generation == 9
    assert sorted(one.node for one in known) == list(range(10, MAX_TOMBSTONES + 10))


def test_a_long_name_is_cut_before_it_is_stored() -> None:
    """A name of more than 64 characters is truncated in memory too, so that a restart does not change it."""
    removals = RemovedNodes([removal(3, by="n" * 200)])
    assert [one.by for one in removals] == ["n" * 64]
    assert list(decode(removals.encode())) == list(removals)


def test_a_node_that_is_listed_again_is_not_removed() -> None:
    """The record of a removed node is deleted when a configuration lists the node again."""
    removals = RemovedNodes([removal(3), removal(4)])
    assert removals.forget([1, 2, 3]) and [one.node for one in removals] == [4]
    assert not removals.forget([1, 2, 3])


@given(st.binary(max_size=200))
def test_a_damaged_file_raises_wire_error(data: bytes) -> None:
    """A damaged file raises only WireError."""
    try:
        decode(data)
    except WireError:
        return


def test_a_file_of_another_version_is_refused() -> None:
    """The first byte of the file is its version, and other versions are refused."""
    with pytest.raises(WireError):
        decode(b"\x02" + RemovedNodes().encode()[1:])


def last_written(memory: MemoryCluster, n: int) -> RemovedNodes:
    data = [event.data for event in memory.hosts[n].events if isinstance(event, RemovalsChanged)]
    return decode(data[-1]) if data else RemovedNodes()


def make_cluster_after_removal(nodes: int) -> MemoryCluster:
    """Return a cluster from which node 1 has just removed the highest node."""
    memory = MemoryCluster(nodes)
    memory.run(3.0)
    text = config_text(nodes - 1, version=2)
    memory.run_action(1, lambda: memory.hosts[1].node.change_config(text, memory.now))
    memory.run(0.1)
    memory.text = text
    return memory


def key_generations(memory: MemoryCluster, *nodes: int) -> list[int]:
    return [memory.hosts[n].node.endpoint.security.current_key.generation for n in nodes]


def test_the_key_is_rotated_even_if_the_removing_node_dies() -> None:
    """The remaining members replace the cluster key if the node that removed another one dies immediately."""
    memory = make_cluster_after_removal(4)
    memory.kill(1)
    memory.kill(4)
    memory.run(8.0)
    assert key_generations(memory, 2, 3, 4) == [2, 2, 1]


def test_the_key_is_rotated_even_if_all_nodes_restart() -> None:
    """After a restart, all nodes still have the record that the cluster key must be replaced."""
    memory = make_cluster_after_removal(3)
    on_disk = {n: last_written(memory, n) for n in (1, 2)}
    for n in (1, 2, 3):
        memory.kill(n)
    for n in (1, 2):
        assert [one.identity for one in on_disk[n]] == [public_key(private_key(3))]
        memory.boot(n, on_disk[n])
    memory.run(8.0)
    assert key_generations(memory, 1, 2) == [2, 2]


@pytest.mark.slow
def test_a_member_without_the_record_rotates_the_key() -> None:
    """The lowest member replaces the cluster key even if only another member has a record of the removal."""
    memory = make_cluster_after_removal(4)
    on_disk = last_written(memory, 2)
    for n in (1, 2, 3, 4):
        memory.kill(n)
    memory.boot(1)
    memory.boot(2, on_disk)
    memory.boot(3)
    memory.run(8.0)
    assert key_generations(memory, 1, 2, 3) == [2, 2, 2]


def test_a_removed_node_is_notified_after_a_restart_of_the_others() -> None:
    """A removed node that is switched on again is told of its removal, even if all other nodes have restarted since."""
    memory = make_cluster_after_removal(3)
    on_disk = {n: last_written(memory, n) for n in (1, 2)}
    for n in (1, 2, 3):
        memory.kill(n)
    for n in (1, 2):
        memory.boot(n, on_disk[n])
    old = memory.text
    memory.text = config_text(3)
    memory.boot(3)
    memory.text = old
    memory.run(3.0)
    notices = [event for event in memory.hosts[3].events if isinstance(event, RemovalNotice)]
    assert {notice.by for notice in notices} == {"n1"} and 0 <= notices[0].date - 1_700_000_000 <= memory.now


def verdicts(memory: MemoryCluster, *nodes: int) -> list[bool]:
    return [memory.hosts[n].node.quorate(memory.now) for n in nodes]


def change_on_node_1(memory: MemoryCluster, *wanted: bytes) -> None:
    """Activate these configurations one after the other on node 1, which is disconnected from the others."""
    node = memory.hosts[1].node
    for text in wanted:
        memory.run_action(1, lambda text=text: node.change_config(text, memory.now))
        memory.run(0.5)
    assert node.active_config.config.text == wanted[-1]


def test_no_option_keeps_a_removed_node_quorate() -> None:
    """With two_node, a disconnected node stays quorate alone, but not after it has met the node that removed it."""
    quorum = "quorum {{\n provider: corosync_votequorum\n{}}}".format
    memory = MemoryCluster(2, config_text(2, extra=quorum(" two_node: 1\n")))
    memory.run(3.0)
    memory.cut = {(1, 2), (2, 1)}
    memory.run(3.0)
    assert verdicts(memory, 1, 2) == [True, True]
    change_on_node_1(memory, config_text(1, version=2, extra=quorum("")))
    memory.cut = set()
    memory.run(5.0)
    assert verdicts(memory, 1, 2) == [True, False]


@pytest.mark.slow
def test_a_majority_is_not_stopped_by_its_removal() -> None:
    """A majority stays quorate if a disconnected node has removed its members after `clusterctl expected 1`."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    memory.cut = {(1, 2), (2, 1), (1, 3), (3, 1)}
    memory.run(3.0)
    memory.run_action(1, lambda: memory.hosts[1].node.set_expected_votes(1, memory.now))
    change_on_node_1(memory, config_text(2, version=2), config_text(1, version=3))
    memory.cut = set()
    memory.run(5.0)
    assert [event for event in memory.hosts[2].events if isinstance(event, RemovalNotice)]
    assert verdicts(memory, 1, 2, 3) == [True, True, True]
