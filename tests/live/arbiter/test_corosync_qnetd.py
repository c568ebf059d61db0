"""An unmodified corosync-qnetd votes for nodes of clusterd.

It remembers nothing about a cluster. So a node that was not in the last majority, or has restarted, does not continue
alone.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.harness import corosync_peers
from tests.harness.arbitrated import able_nodes, check_safety, create_cluster, wait_complete
from tests.harness.corosync_peers import start_qnetd
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.join_site import client_of
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
]


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NamespaceHost]]:
    """Yield two nodes with a corosync-qnetd, set up with the commands that `arbiter setup --corosync` prints."""
    place = tmp_path_factory.mktemp("qnetd")
    with hosts(place, ["hp1", "hp2", "qnetd"]) as (one, two, arbiter):
        authority = start_qnetd(arbiter)
        create_cluster("office", [one, two])
        keys = place / "keys"
        keys.mkdir()
        setup = f"cd {keys} && clusterctl arbiter setup {arbiter.address()} --corosync"
        assert f"scp qdevice-office.crq root@{arbiter.address()}:/tmp/" in one.run_line(setup).stdout
        authority.sign(keys / "qdevice-office.crq", keys / "cluster-office.crt", "office")
        files = authority.certificate, "cluster-office.crt", "qdevice-office.key"
        done = one.run_line(f"{setup} {' '.join(f'--certificate {file}' for file in files)}")
        assert "Done." in done.stdout
        yield [one, two]


def repair(pair: list[NamespaceHost]) -> None:
    for host in pair:
        if host.pid:
            host.ignore()
        else:
            host.power_on()
    wait_complete(pair)


@pytest.fixture
def nodes(pair: list[NamespaceHost]) -> Iterator[list[NamespaceHost]]:
    """Yield the complete cluster, and check afterwards that no write was lost and no two parts were quorate."""
    repair(pair)
    with check_safety(pair, lambda: repair(pair)):
        yield pair


def test_one_side_of_a_split_continues(nodes: list[NamespaceHost]) -> None:
    one, two = nodes
    one.ignore(two)
    two.ignore(one)
    wait_until(lambda: len(client_of(two).status()["ring"]["members"]) == 1)
    wait_until(lambda: able_nodes(nodes) == [one.number])


@pytest.mark.parametrize("victim", [0, 1])
def test_the_remaining_node_continues(nodes: list[NamespaceHost], victim: int) -> None:
    remaining = nodes[1 - victim]
    nodes[victim].power_off()
    wait_until(lambda: len(client_of(remaining).status()["ring"]["members"]) == 1)
    wait_until(lambda: able_nodes(nodes) == [remaining.number])


@pytest.mark.parametrize("victim", [0, 1])
def test_a_node_that_receives_nothing_does_not_stop_the_other(nodes: list[NamespaceHost], victim: int) -> None:
    healthy = nodes[1 - victim]
    nodes[victim].ignore_all()
    wait_until(lambda: len(client_of(healthy).status()["ring"]["members"]) == 1)
    wait_until(lambda: able_nodes(nodes) == [healthy.number])


def test_both_nodes_must_return_after_a_power_cut(nodes: list[NamespaceHost]) -> None:
    """One node alone is quorate but read-only, because the other one may have newer writes."""
    one, two = nodes
    one.power_off()
    two.power_off()
    two.power_on()
    wait_until(lambda: client_of(two).status()["quorum"]["quorate"])
    assert able_nodes(nodes) == []
    assert "after a power cut both nodes must return" in two.ctl("status").stdout
    one.power_on()
    wait_complete(nodes)
