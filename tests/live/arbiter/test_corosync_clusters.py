"""An unmodified corosync cluster and one of clusterd use the same clusterd-qnetd as their arbiter."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.harness import corosync_peers
from tests.harness.arbitrated import able_nodes, create_cluster, is_complete, set_up_arbiter, wait_complete
from tests.harness.corosync_peers import CorosyncCluster, Watcher, start_arbiter, stop_program
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(300),
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
]
COMPLETE = """\
Votequorum information
----------------------
Expected votes:   3
Highest expected: 3
Total votes:      3
Quorum:           2
Flags:            Quorate Qdevice

Membership information
----------------------
    Nodeid      Votes    Qdevice Name
0x00000001          1    A,V,NMW 10.100.0.1 (local)
0x00000002          1    A,V,NMW 10.100.0.2
0x00000000          1            Qdevice
"""


@dataclass
class Site:
    one: NamespaceHost
    other: NamespaceHost
    arbiter: NamespaceHost
    cluster: CorosyncCluster
    ours: list[NamespaceHost]

    def quorate(self, host: NamespaceHost) -> str:
        """Return the number of nodes in this node's ring, and whether it is quorate: "1 Yes"."""
        lines = dict(line.split(":", 1) for line in self.cluster.quorum(host).splitlines() if ":" in line)
        return f"{lines.get('Nodes', '').strip()} {lines.get('Quorate', '').strip()}"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    names = ["co1", "co2", "arbiter", "hp1", "hp2"]
    with hosts(tmp_path_factory.mktemp("corosync"), names) as (one, other, arbiter, *ours):
        cluster = CorosyncCluster("office", [one, other], arbiter.address())
        cluster.set_up(start_arbiter(arbiter))
        cluster.start()
        create_cluster("prod", ours)
        set_up_arbiter(ours[0], arbiter)
        yield Site(one, other, arbiter, cluster, ours)


@pytest.fixture
def site(running: Site) -> Iterator[Site]:
    """Yield complete clusters, whatever an earlier test has done. What happens to corosync does not affect clusterd."""
    for host in running.cluster.hosts:
        if host.pid:
            host.ignore()
        else:
            host.restart()
            running.cluster.start(host)
    running.cluster.wait_whole()
    wait_complete(running.ours)
    yield running
    assert is_complete(running.ours)


def test_corosyncs_tools_show_the_arbiters_vote(site: Site) -> None:
    shown = site.cluster.quorum(site.one).partition("\n\n")[2]
    assert [line.rstrip() for line in shown.splitlines()] == COMPLETE.splitlines()
    shown = site.one.run("corosync-qdevice-tool", "-s").stdout
    assert "State:\t\t\tConnected\n" in shown
    assert f"QNetd host:\t\t{site.arbiter.address()}:5403\n" in shown


def test_each_cluster_has_its_own_vote_in_a_split(site: Site) -> None:
    """Node 1 keeps the quorum of the corosync cluster, as the tie-breaker says. Node 2 never has it alone."""
    watcher = Watcher(site.other)
    for one, other in ((site.one, site.other), site.ours):
        one.ignore(other)
        other.ignore(one)
    wait_until(lambda: (site.quorate(site.one), site.quorate(site.other)) == ("1 Yes", "1 No"))
    assert [verdict for verdict in watcher.verdicts if verdict.nodes == 1 and verdict.quorate] == []
    assert len(able_nodes(site.ours)) == 1
    for host in (site.one, site.other, *site.ours):
        host.ignore()
    site.cluster.wait_whole()
    wait_complete(site.ours)
    watcher.close()


def test_the_remaining_node_gets_quorum(site: Site) -> None:
    """Node 2 gets the vote although the tie-breaker prefers node 1."""
    site.one.power_off()
    wait_until(lambda: site.quorate(site.other) == "1 Yes", timeout=40)


def test_a_restart_of_the_arbiter_costs_nobody_quorum(site: Site) -> None:
    stop_program(site.arbiter, "clusterd-qnetd")
    wait_until(lambda: "A,NV,NMW" in site.cluster.quorum(site.one))
    assert (site.quorate(site.one), site.quorate(site.other)) == ("2 Yes", "2 Yes")
    assert len(able_nodes(site.ours)) == 2
    start_arbiter(site.arbiter)
    site.cluster.wait_whole()
    wait_complete(site.ours)
