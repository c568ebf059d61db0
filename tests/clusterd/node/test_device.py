"""Tests whole nodes with an arbiter's core: votes, verdicts and writes after failures."""

from __future__ import annotations

import pytest

from cfs.tree.operations import Kind, Operation
from clusterd.control.errors import ConfigRefused
from clusterd.reconfig.agreement import ChangeKind
from clusterd.server.handlers.device import device_status
from quorum.events import Verdict
from tests.clusterd.arbitrated import ArbitratedCluster, device_section
from tests.clusterd.memory import config_text
from transport.witness import Reason


def split(cluster: ArbitratedCluster, *parts: tuple[int, ...]) -> None:
    """Cut all links between these parts."""
    cluster.cut = {(a, b) for one in parts for other in parts if one != other for a in one for b in other}


def together(nodes: int, votes: int = 1) -> ArbitratedCluster:
    cluster = ArbitratedCluster(nodes, votes)
    cluster.run(5.0)
    assert cluster.writable() == list(range(1, nodes + 1))
    return cluster


def write(cluster: ArbitratedCluster, n: int, path: str) -> None:
    """Write a file at node n. Fails unless the write is committed."""
    node = cluster.hosts[n].node
    cluster.run_action(n, lambda: node.propose(Operation(path.encode().zfill(16), Kind.PUT, path, b"x"), cluster.now))
    cluster.run(0.1)
    assert path in {entry.path for entry in node.replica.state.all_entries()}


def test_the_survivor_of_two_nodes_is_writable_within_two_seconds() -> None:
    cluster = together(2)
    cluster.kill(2)
    cluster.run(2.0)
    assert cluster.writable() == [1]


@pytest.mark.slow
@pytest.mark.parametrize("parts", [((1,), (2,)), ((1, 2), (3, 4)), ((1, 2, 3), (4,))])
def test_only_one_part_of_a_split_cluster_is_quorate(parts: tuple[tuple[int, ...], ...]) -> None:
    """No two rings are quorate at the same time. After two seconds, one part is writable."""
    cluster = together(sum(map(len, parts)))
    split(cluster, *parts)
    for _ in range(100):
        cluster.run(0.02)
        assert len({cluster.hosts[n].node.votequorum.status().verdict.ring_id for n in cluster.quorate()}) <= 1
    assert tuple(cluster.writable()) == parts[0]
    cluster.cut.clear()
    cluster.run(5.0)
    assert cluster.writable() == sorted(node for part in parts for node in part)


def test_a_node_that_joined_before_the_device_was_set_up_can_continue() -> None:
    """Node 2 had no vote when the last ring formed. It can prove that it has all writes without another failure."""
    cluster = ArbitratedCluster(1, text=config_text(1))
    cluster.run(2.0)
    node = cluster.hosts[1].node
    cluster.text = config_text(2, version=2)
    cluster.run_action(1, lambda: node.change_config(cluster.text, cluster.now))
    cluster.run(1.0)
    cluster.boot(2)
    cluster.run(5.0)
    text = config_text(2, version=3, extra=device_section())
    cluster.run_action(1, lambda: node.change_config(text, cluster.now))
    cluster.run(5.0)
    assert cluster.writable() == [1, 2]
    cluster.kill(1)
    cluster.run(2.0)
    assert cluster.writable() == [2]


@pytest.mark.slow
def test_an_empty_node_joins_without_further_rings() -> None:
    """Only a node with half of the data needs a new ring to prove that it has it."""
    cluster = together(2, votes=0)
    node = cluster.hosts[1].node
    cluster.text = config_text(3, version=2, extra=device_section(0))
    cluster.run_action(1, lambda: node.change_config(cluster.text, cluster.now))
    cluster.run(1.0)
    before = node.votequorum.status().verdict.ring_id.seq
    cluster.boot(3)
    cluster.run(5.0)
    assert cluster.writable() == [1, 2, 3]
    assert node.votequorum.status().verdict.ring_id.seq == before + 1


def without_the_newest_writes() -> ArbitratedCluster:
    """Return a cluster of node 2 alone. Node 1 continued without it after a split, and died."""
    cluster = together(2)
    split(cluster, (1,), (2,))
    cluster.run(2.0)
    write(cluster, 1, "alone")
    cluster.kill(1)
    cluster.run(5.0)
    return cluster


def test_a_stale_node_does_not_continue_alone() -> None:
    """The arbiter refuses node 2, because only node 1 has the newest writes."""
    cluster = without_the_newest_writes()
    assert cluster.writable() == []
    device = cluster.hosts[2].node.device.client
    assert device is not None and device.vote.answer is not None
    assert device.vote.answer.reason == Reason.NO_HOLDER and device.vote.answer.record.holders == (1,)


def test_nobody_loses_a_majority_of_the_nodes_with_the_arbiter() -> None:
    """Both nodes stay quorate while the arbiter is down and when it returns."""
    cluster = together(2)
    for change in (cluster.stop_arbiter, cluster.start_arbiter):
        change()
        for _ in range(100):
            cluster.run(0.05)
            assert cluster.writable() == [1, 2]


@pytest.mark.slow
def test_a_single_node_survives_a_restart_of_the_arbiter() -> None:
    """The vote outlasts the connection, and the new process knows from its record who had it."""
    cluster = together(2)
    cluster.kill(2)
    cluster.run(2.0)
    cluster.stop_arbiter()
    cluster.run(0.3)
    cluster.start_arbiter()
    for _ in range(100):
        cluster.run(0.05)
        assert cluster.writable() == [1]
    cluster.stop_arbiter()
    cluster.run(2.0)
    assert cluster.writable() == []


@pytest.mark.slow
def test_one_connection_to_the_arbiter_suffices_for_a_part() -> None:
    """Node 2 has no connection to the arbiter and counts the vote of node 1 (S4)."""
    cluster = together(4)
    cluster.unreachable = {2}
    cluster.run(5.0)
    split(cluster, (1, 2), (3, 4))
    cluster.unreachable |= {3, 4}
    cluster.run(6.0)
    assert cluster.writable() == [1, 2]
    device = cluster.hosts[2].node.device.client
    assert device is not None and not device.vote.connected


def test_a_node_that_leaves_releases_the_vote() -> None:
    """A clean stop of the last node lets the other one continue at once, if it has all writes."""
    cluster = together(2)
    cluster.run_action(2, lambda: cluster.hosts[2].node.leave(cluster.now))
    cluster.run(1.0)
    assert cluster.writable() == [1]


def test_the_device_can_be_removed_and_added() -> None:
    """A configuration change connects the nodes to an arbiter, or ends their connections."""
    cluster = together(2)
    node = cluster.hosts[1].node
    for version, extra in ((2, ""), (3, device_section())):
        text = config_text(2, version=version, extra=extra)
        cluster.run_action(1, lambda text=text: node.change_config(text, cluster.now))  # type: ignore[misc]
        cluster.run(2.0)
        assert cluster.writable() == [1, 2]
        assert node.votequorum.status().device_counts is bool(extra)
        assert (node.device.client is not None) is bool(extra)


def test_a_cluster_with_an_arbiter_cannot_be_renamed() -> None:
    """The arbiter would refuse the nodes at their next connection, whoever proposed the change."""
    node = together(2).hosts[1].node
    text = config_text(2, version=2, extra=device_section()).replace(b"cluster_name: ", b"cluster_name: other")
    with pytest.raises(ConfigRefused, match="run `clusterctl arbiter remove`"):
        node.agreement.propose(ChangeKind.CONFIG, text)
    assert node.agreement.find_objections(ChangeKind.CONFIG, config_text(2, version=2, extra=device_section())) == []


@pytest.mark.parametrize("key", ["tie_breaker: highest", "connect_timeout: 2000", "algorithm: lms"])
def test_a_single_node_keeps_the_vote_when_a_setting_changes(key: str) -> None:
    """The arbiter is the same, so the vote outlasts the new connection."""
    cluster = together(2)
    cluster.kill(2)
    cluster.run(2.0)
    node, text = cluster.hosts[1].node, config_text(2, version=2, extra=device_section(net=f"   {key}"))
    cluster.hosts[1].events.clear()
    cluster.run_action(1, lambda: node.change_config(text, cluster.now))
    cluster.run(3.0)
    assert node.active_config.config.config_version == 2 and cluster.writable() == [1]
    assert all(event.quorate for event in cluster.hosts[1].events if isinstance(event, Verdict))


def test_the_arbiter_records_an_operators_recovery_first() -> None:
    """After the loss of node 1, an operator makes the data of node 2 authoritative, and the arbiter votes for it."""
    cluster = without_the_newest_writes()
    node = cluster.hosts[2].node
    claim = node.replica.recovery_claim()
    assert claim is not None
    cluster.run_action(2, lambda: node.on_device_input(node.device.confirm_recovery, claim, cluster.now))
    cluster.run(0.1)
    assert node.device.has_recorded(claim)
    cluster.run_action(2, lambda: node.recover(cluster.now, claim))
    cluster.run(3.0)
    assert cluster.writable() == [2]


def test_a_corosync_qnetd_serves_the_nodes() -> None:
    """Without the witness extension, each node needs its own vote. The survivor of two nodes is writable within two
    seconds, and both are while both are present."""
    cluster = ArbitratedCluster(2, foreign=True)
    cluster.run(5.0)
    assert cluster.writable() == [1, 2]
    device = cluster.hosts[1].node.device.client
    assert device is not None and device.vote.cast and not device.vote.witness
    cluster.kill(2)
    cluster.run(2.0)
    assert cluster.writable() == [1]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [2, 4])
def test_a_corosync_qnetd_chooses_one_half(nodes: int) -> None:
    """No two rings are quorate at the same time, also while the arbiter moves its vote."""
    cluster = ArbitratedCluster(nodes, foreign=True)
    cluster.run(5.0)
    half = nodes // 2
    split(cluster, tuple(range(1, half + 1)), tuple(range(half + 1, nodes + 1)))
    for _ in range(200):
        cluster.run(0.02)
        assert len({cluster.hosts[n].node.votequorum.status().verdict.ring_id for n in cluster.quorate()}) <= 1
    assert cluster.writable() == list(range(1, half + 1))


def change(cluster: ArbitratedCluster, text: bytes) -> None:
    cluster.run_action(1, lambda: cluster.hosts[1].node.change_config(text, cluster.now))
    cluster.run(2.0)


def with_a_removed_node() -> ArbitratedCluster:
    """Return nodes 1 and 2 with a corosync-qnetd. Node 3 was removed while it was off, and is running again."""
    cluster = ArbitratedCluster(3, votes=0, foreign=True)
    cluster.run(2.0)
    cluster.kill(3)
    cluster.run(1.0)
    change(cluster, config_text(2, version=2, extra=device_section(0)))
    change(cluster, config_text(2, version=3, extra=device_section(1)))
    cluster.boot(3)
    cluster.run(3.0)
    return cluster


@pytest.mark.full
def test_a_removed_node_does_not_block_a_corosync_qnetd() -> None:
    """Such an arbiter gives no new vote while its clients have different nodelists."""
    cluster = with_a_removed_node()
    cluster.kill(2)
    cluster.run(2.0)
    assert cluster.writable() == [1]


@pytest.mark.full
def test_a_removed_node_that_is_listed_again_returns_to_the_arbiter() -> None:
    cluster = with_a_removed_node()
    shown = device_status(cluster.hosts[3].node, float)
    assert shown is not None and shown["reason"] == "this node was removed from the cluster"
    change(cluster, config_text(2, version=4, extra=device_section(0)))
    change(cluster, config_text(3, version=5, extra=device_section(0)))
    cluster.run(10.0)
    assert cluster.hosts[3].node.device.client is not None
