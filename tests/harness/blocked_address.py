"""Starts a lab with a network in which a firewall separates one node from the others."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from clusterd.lab import actions, layout
from tests.harness.cluster import Cluster
from tests.harness.networks import clusterctl_inside, namespaces, run_inside

WINDOW = 8  # seconds within which all nodes must confirm a change


@contextmanager
def lab_with_a_blocked_address(folder: Path) -> Iterator[tuple[str, Cluster, str]]:
    """Yield a namespace, its three nodes, and the first two numbers of their addresses.

    The nodes use BASE.0.N. They can change to BASE.100.N, but then the others do not reach node 3.
    """
    name = f"live-blocked-{os.getpid()}"
    with namespaces(1) as (space,):
        try:
            words = ["--links", "1", "--set", "system.sched_rr=no", "--set", f"totem.confirm={WINDOW}"]
            clusterctl_inside(space, "--lab", name, "lab", "up", "3", "--dir", str(folder / "lab"), *words)
            cluster = Cluster(name, layout.load_existing(name))
            base = cluster.lab.addresses(1)[0].rsplit(".", 2)[0]
            blocked = f"{base}.100.3"
            run_inside(space, "nft", "add", "table", "ip", "wall")
            run_inside(space, "nft", "add chain ip wall in { type filter hook input priority 0 ; }")
            run_inside(space, "nft", f"add rule ip wall in ip saddr {blocked} ip daddr != {blocked} drop")
            run_inside(space, "nft", f"add rule ip wall in ip daddr {blocked} ip saddr != {blocked} drop")
            yield space, cluster, base
        finally:
            actions.down(name, keep=False)
