"""Clusters of more than three nodes form one ring, and agree when a node dies.

See docs/reference/guarantees.md, L1 and L2.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.harness.cluster import Cluster

pytestmark = pytest.mark.full
Lab = Callable[..., Cluster]


@pytest.mark.parametrize("nodes", [5, 9])
def test_all_survivors_of_a_large_cluster_agree(lab: Lab, nodes: int) -> None:
    """All survivors report a verdict without the dead node. The time is only printed."""
    # Long enough for nine processes that start on two busy cores.
    cluster = lab(nodes, "totem.token=2000")
    survivors = [node for node in cluster.lab.ids if node != 2]
    verdicts = cluster.watch_verdicts_without(2, *survivors)
    killed = cluster.kill(2)
    seen = verdicts.wait()
    print(f"{nodes} nodes, token 2 s: SIGKILL to the verdict on all others {max(w for w, _ in seen) - killed:.2f} s")
    assert all(verdict["quorate"] for _, verdict in seen)
    cluster.wait_ring(*survivors)
    with cluster.client(nodes) as client:
        client.put("a", b"x")
    cluster.wait_equal(*survivors)
