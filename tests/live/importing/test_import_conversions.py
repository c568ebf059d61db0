"""Moves clusters of Debian's corosync whose files, links or quorum devices need more than a copy."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.harness import corosync_peers
from tests.harness.arbitrated import able_nodes, wait_complete
from tests.harness.corosync_peers import CorosyncCluster
from tests.harness.hosts import NamespaceHost, hosts
from tests.harness.waiting import wait_until
from tests.live.importing.test_import import is_corosync_whole, run_everywhere, run_import

pytestmark = [
    pytest.mark.full,
    pytest.mark.timeout(400),
    pytest.mark.needs("root", *corosync_peers.PROGRAMS),
]
FILE = "/etc/corosync/corosync.conf"
KEY = "umask 077; printf '%0256d' 7 > /etc/corosync/authkey"
UDPU = """\
totem {
    version: 2
    transport: udpu
    interface {
        ringnumber: 0
        bindnetaddr: 10.100.0.0
        ttl: 1
    }
}
nodelist {
    node {
        ring0_addr: 10.100.0.1
    }
    node {
        ring0_addr: 10.100.0.2
    }
}
quorum {
    provider: corosync_votequorum
    two_node: 1
}
service {
    name: pacemaker
}
"""
TWO_LINKS = """\
totem {
    version: 2
    cluster_name: office
    secauth: on
    token: 3000
    keyfile: /etc/corosync/authkey
}
nodelist {
    node {
        name: first
        nodeid: 1
        ring0_addr: ring-1
        ring1_addr: 10.101.0.1
    }
    node {
        name: second
        nodeid: 2
        ring0_addr: ring-2
        ring1_addr: 10.101.0.2
    }
}
quorum {
    provider: corosync_votequorum
}
"""


def start_with(members: list[NamespaceHost], text: str) -> None:
    for host in members:
        host.run("sh", "-c", f"mkdir -p /etc/corosync; cat > {FILE}; {KEY}", stdin=text)
        host.run_line("printf '10.100.0.1 ring-1\n10.100.0.2 ring-2\n' >> /etc/hosts; corosync")
    wait_until(lambda: all(is_corosync_whole(host, len(members)) for host in members))


def test_a_cluster_without_names_and_ids_moves_and_comes_back(tmp_path: Path) -> None:
    """A dry run lists the same conversions as the run, and finds the problems of the other node."""
    with hosts(tmp_path, ["hp1", "hp2"]) as members:
        one, two = members
        start_with(members, UDPU)
        alone = json.loads(run_import(one, "--dry-run", "--json").stdout)
        assert alone["unchecked"] == ["10.100.0.2"]
        assert [found["line"] for found in alone["conversions"]] == [1, 3, 6, 7, 11, 11, 14, 14, 22]
        two.run_line("mkdir /var/lib/pve-cluster; yes | head -9999 > /var/lib/pve-cluster/config.db")
        two.run_line("mkdir -p /var/lib/clusterd; mount -t tmpfs -o ro none /var/lib/clusterd")
        other = two.start_command("clusterctl", "import", "--dry-run", "--json")
        problems = json.loads(other.communicate()[0])["error"]["problems"]
        assert ["Read-only file system" in problems[0], "not a database" in problems[1]] == [True, True]
        two.run_line("umount /var/lib/clusterd; rm -r /var/lib/pve-cluster")
        assert json.loads(run_everywhere(members, "--json")[0].stdout)["conversions"] == alone["conversions"]
        nodes = json.loads(two.ctl("nodes", "--json").stdout)["nodes"]
        assert [(node["id"], node["name"], node["online"]) for node in nodes] == [(1, "hp1", True), (2, "hp2", True)]
        assert "can move to corosync" in run_import(one, "--undo", "--dry-run").stdout
        run_everywhere(members, "--undo")
        assert all(is_corosync_whole(host, 2) and host.run("cat", FILE).stdout == UDPU for host in members)


def test_a_link_without_its_address_is_no_obstacle(tmp_path: Path) -> None:
    """Both stacks run on the other link. The nodes have other names than their hosts."""
    with hosts(tmp_path, ["hp1", "hp2"], networks=2) as members:
        start_with(members, TWO_LINKS)
        members[1].run("ip", "addr", "flush", "dev", "eth1")
        for options in ((), ("--undo",)):
            assert "10.101.0.2, its address on link 1" in run_everywhere(members, *options)[1].stdout
        assert all(is_corosync_whole(host, 2) for host in members)


@pytest.mark.parametrize("start", [corosync_peers.start_qnetd, corosync_peers.start_arbiter])
def test_the_quorum_device_moves_along(tmp_path: Path, start) -> None:  # type: ignore[no-untyped-def]
    """The arbiter votes after each change, so that one node can continue alone in the end."""
    with hosts(tmp_path, ["hp1", "hp2", "arbiter"]) as (*members, arbiter):
        cluster = CorosyncCluster("office", members, arbiter.address())
        cluster.set_up(start(arbiter))
        cluster.start()
        cluster.wait_whole()
        for host in members:
            host.run_line(KEY)
        for options in ((), ("--undo",), ()):
            for done in run_everywhere(members, *options):
                assert "votes for this node" in done.stdout, done.stdout
        wait_complete(members)
        members[0].power_off()
        wait_until(lambda: able_nodes(members) == [2])
