"""Debian's Pacemaker runs unmodified on clusterd, and fences exactly the nodes that have died.

The fence device only writes down whom it would restart (tests/harness/pacemaker.py).
"""

from __future__ import annotations

import random
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import pytest

from clusterd.client import ClientError
from tests.harness import pacemaker
from tests.harness.compat_hosts import compat_hosts, start
from tests.harness.hosts import NamespaceHost
from tests.harness.join_site import client_of
from tests.harness.pacemaker import Pacemaker
from tests.harness.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(3600),
    pacemaker.needs_pacemaker,
]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pacemaker]:
    """Yield three nodes on which Pacemaker has settled."""
    place = tmp_path_factory.mktemp("pacemaker")
    with compat_hosts(place, 3) as made:
        found = Pacemaker(place, made)
        found.start()
        found.wait_settled()
        yield found


@contextmanager
def busy(hosts: Sequence[NamespaceHost]) -> Iterator[None]:
    """Write to the cluster's files on all hosts all the time."""
    stopped = threading.Event()

    def write(host: NamespaceHost) -> None:
        while not stopped.is_set():
            try:
                with client_of(host) as client:
                    while not stopped.wait(0.01):
                        client.put(f"load-{host.name}", random.randbytes(4096))
            except ClientError:  # the daemon is paused
                stopped.wait(0.1)

    writers = [threading.Thread(target=write, args=(host,)) for host in hosts]
    for writer in writers:
        writer.start()
    try:
        yield
    finally:
        stopped.set()
        for writer in writers:
            writer.join()


@pytest.mark.system
def test_status_commands(cluster: Pacemaker) -> None:
    """The commands that administrators of Pacemaker use first show the whole cluster."""
    host = cluster.hosts[0]
    for command in ("crm_mon -1", "crm status", "pcs status"):
        shown = host.run_line(command).stdout
        assert "partition with quorum" in shown and "Online: [ n1 n2 n3 ]" in shown, shown
    for command in ("pcs status corosync", "pcs quorum status", "crm corosync status quorum"):
        shown = host.run_line(command).stdout
        assert all(f" n{number}" in shown for number in (1, 2, 3)), shown
    assert "10.100.0.1" in host.run_line("crm corosync status").stdout


def test_pcs_names_the_command_that_adds_nodes(cluster: Pacemaker) -> None:
    """pcs checks corosync.conf in the same way before each change, but only `node add` needs pcsd to get there."""
    host = cluster.hosts[0]
    refused = host.run_line("pcs cluster config update totem token=5000", check=False)
    assert refused.returncode != 0 and "run_clusterctl_add_on_the_new_host" in refused.stderr, refused
    assert host.run_line("crm corosync get nodelist.node.name").stdout.split() == ["n1", "n2", "n3"]


def test_the_token_timeout_suits_pacemaker(cluster: Pacemaker) -> None:
    """The cluster has changed to corosync's timeouts by itself, once, and reports the reason."""
    host = cluster.hosts[1]
    wait_until(lambda: "3650 ms (Pacemaker" in host.ctl("status", "--verbose").stdout)
    text = host.ctl("fs", "cat", "corosync.conf").stdout
    assert text.count("token: 3000") == 1


def test_pcs_reloads_the_configuration(cluster: Pacemaker) -> None:
    host = cluster.hosts[0]
    wait_until(lambda: "token: 3000" in host.run("cat", "/etc/corosync/corosync.conf").stdout)
    assert "Corosync reloaded" in host.run_line("pcs cluster reload corosync 2>&1").stdout


@pytest.mark.parametrize("pauses", [pytest.param(2, marks=pytest.mark.system), 100])
def test_pauses_fence_nobody(cluster: Pacemaker, pauses: int) -> None:
    """Pacemaker learns of no lost node or quorum when clusterd is stopped for up to 2.5 s, as with corosync."""
    before, choose = cluster.losses(), random.Random(1)
    with busy(cluster.hosts):
        for _ in range(pauses):
            host = choose.choice(cluster.hosts)
            with client_of(host) as client:
                pid = client.status()["node"]["pid"]
            seconds = choose.uniform(0.3, 2.5)
            host.run_line(f"kill -STOP {pid}; sleep {seconds:.3f}; kill -CONT {pid}")
            wait_until(lambda host=host: host.ctl("quorum", check=False).returncode == 0)
    assert (cluster.losses(), cluster.fenced) == (before, [])


@pytest.mark.parametrize("deaths", [pytest.param(1, marks=pytest.mark.system), 20])
def test_each_dead_node_is_fenced(cluster: Pacemaker, deaths: int) -> None:
    """The other nodes order a restart of the node that died, then run its resource."""
    choose = random.Random(2)
    for number in range(deaths):
        for returning in [one for one in cluster.hosts if not one.pid]:
            start(returning)
            cluster.start(returning)
            cluster.wait_settled()
        here = cluster.location(cluster.hosts[0])
        host = next(one for one in cluster.hosts if one.name in here) if number % 2 == 0 else None
        dead = host or choose.choice(cluster.hosts)
        others = [one for one in cluster.hosts if one is not dead]
        before = cluster.fenced
        dead.power_off()
        wait_until(lambda before=before: cluster.fenced != before, timeout=60)
        cluster.wait_settled(*others)
        assert cluster.fenced == [*before, dead.name]
