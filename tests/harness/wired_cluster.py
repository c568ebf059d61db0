"""Runs three nodes in namespaces of their own, as root: on IPv6, with two links and different MTUs."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from clusterd.lab import files
from clusterd.lab.layout import Lab
from tests.harness.cluster import Cluster
from tests.harness.networks import PREFIX, Wires, address
from tests.harness.processes import killed_at_end, start_daemon

MTUS = {(0, 1): 9000, (0, 2): 9000, (1, 3): 1280}
"""The MTU by link and node. All other interfaces have 1500."""


class WiredLab(Lab):
    """A lab whose node i has fd77:K::i on link K."""

    def addresses(self, ident: int) -> list[str]:
        return [address(link, ident, ipv6=True) for link in range(self.links)]


@contextmanager
def start_wired_cluster(directory: Path) -> Iterator[tuple[Cluster, Wires]]:
    """Yield a complete cluster and its network."""
    shape = {"base": 0, "nodes": 3, "links": 2, "votes": [1] * 3, "set": ["system.sched_rr=no", "totem.netmtu=9000"]}
    lab = WiredLab("wired", str(directory), shape)
    files.write_node_files(lab)
    with Wires(PREFIX, lab.ids, lab.links, ipv6=True, mtus=MTUS) as wires, ExitStack() as daemons:
        for node in lab.ids:
            daemons.enter_context(killed_at_end(start_daemon(lab, node, prefix=wires.command(node))))
        cluster = Cluster("wired", lab)
        cluster.wait_ring(*lab.ids)
        cluster.wait_writable(*lab.ids)
        yield cluster, wires
