"""A lab's cuts have the same effect as a firewall, and the new rings are stable.

See docs/reference/guarantees.md, L1 and L4.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from clusterd.client import NoQuorum
from clusterd.lab import actions, layout
from tests.harness.cluster import Cluster, Writer
from tests.harness.networks import clusterctl_inside, namespaces, run_inside
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]


def wait_node_3_isolated(cluster: Cluster) -> None:
    """Wait until node 3 is alone without quorum, and the others continue."""
    cluster.wait_ring(1, 2)
    cluster.wait_writable(1, 2)
    wait_until(lambda: not cluster.status(3)["quorum"]["quorate"] and cluster.members(3) == [3], "node 3 alone")
    with cluster.client(3) as client, pytest.raises(NoQuorum):
        client.put("b", b"x")


def memberships(cluster: Cluster) -> set[tuple[int, ...]]:
    return {tuple(cluster.members(node)) for node in (1, 2, 3)}


def check_rings_stable(cluster: Cluster, seconds: float) -> None:
    """Check that no new ring forms for this many seconds."""
    before = [cluster.ring(node) for node in (1, 2, 3)]
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        assert [cluster.ring(node) for node in (1, 2, 3)] == before
        time.sleep(0.1)


def test_a_cluster_survives_cut_links_and_nodes(lab: Lab) -> None:
    """A cluster survives the loss of a link, a node, the path between two nodes, and one direction of that path."""
    cluster = lab(3)
    ring = cluster.ring()
    with Writer(cluster, 1, "w") as writer:
        writer.wait_writes(10)
        cluster.cut("all", "all", link=0)
        writer.wait_writes(50)
        assert writer.problems == []
        print(f"link 0 cut: longest time between two acknowledgements {writer.gap * 1000:.0f} ms")
    assert [cluster.ring(node) for node in (1, 2, 3)] == [ring] * 3
    down = [row for row in cluster.links(1)["links"] if row["link"] == 0]
    assert len(down) == 2
    wait_until(lambda: {r["state"] for r in cluster.links(1)["links"] if r["link"] == 0} == {"down"}, "link 0 down")
    cluster.heal()

    cluster.cut("3", "1,2")
    wait_node_3_isolated(cluster)
    cluster.heal()
    cluster.wait_complete()
    cluster.wait_equal()

    # Nodes 1 and 2 cannot reach each other, but node 3 reaches both. One of them stays with node 3.
    cluster.cut("1", "2")
    wait_until(lambda: memberships(cluster) in ({(1, 3), (2,)}, {(2, 3), (1,)}), "a pair and a single")
    check_rings_stable(cluster, 2.0)
    cluster.wait_writable(3)
    with cluster.client(3) as client:
        client.put("meanwhile", b"x")
    cluster.heal()
    cluster.wait_complete()

    # Packets from node 2 to node 1 are lost, but not the others. No ring has both.
    cluster.cut("2", "1", one_way=True)
    wait_until(lambda: memberships(cluster) in ({(1, 3), (2,)}, {(2, 3), (1,)}), "a pair and a single")
    check_rings_stable(cluster, 2.0)
    cluster.heal()
    cluster.wait_complete()
    cluster.wait_equal()


@pytest.mark.needs("root", "nft")
def test_a_firewall_has_the_same_effect_as_a_cut(tmp_path: Path) -> None:
    """Firewall rules for the same addresses have the same effect as the cuts of a lab."""
    name = f"live-nft-{os.getpid()}"
    with namespaces(1) as (space,):
        try:
            words = ["lab", "up", "3", "--dir", str(tmp_path / "lab"), "--set", "system.sched_rr=no"]
            clusterctl_inside(space, "--lab", name, *words)
            cluster = Cluster(name, layout.load_existing(name))
            ring = cluster.ring()
            run_inside(space, "nft", "add", "table", "ip", "cut")
            run_inside(space, "nft", "add chain ip cut in { type filter hook input priority 0 ; }")
            with Writer(cluster, 1, "w") as writer:
                writer.wait_writes(10)
                run_inside(space, "nft", "add rule ip cut in udp dport 5405 drop")
                writer.wait_writes(50)
                assert writer.problems == []
                print(f"port 5405 dropped: longest time between two {writer.gap * 1000:.0f} ms")
            assert [cluster.ring(node) for node in (1, 2, 3)] == [ring] * 3
            run_inside(space, "nft", "flush", "chain", "ip", "cut", "in")
            links = f"{{ {', '.join(cluster.lab.addresses(3))} }}"
            run_inside(space, "nft", f"add rule ip cut in ip saddr {links} ip daddr != {links} drop")
            run_inside(space, "nft", f"add rule ip cut in ip daddr {links} ip saddr != {links} drop")
            wait_node_3_isolated(cluster)
            run_inside(space, "nft", "flush", "chain", "ip", "cut", "in")
            cluster.wait_complete()
            cluster.wait_equal()
        finally:
            actions.down(name, keep=False)
