"""Tests messages that are delivered after the transitional configuration (docs/internals/store-protocol.md)."""

from __future__ import annotations

from tests.cfs.cluster import Cluster


def test_read_on_an_abandoned_ring_is_not_answered() -> None:
    """A linearizable read is not answered by a BARRIER that was delivered only to its sender.

    Node 1 has not noticed yet that the others continued without it and acknowledged a write. Its BARRIER is delivered
    after the transitional event and proves nothing, because its data is old.
    """
    cluster = Cluster(1, 3)
    assert cluster.run_until(cluster.settled, 5.0)
    cluster.linger = (1, 1.0)
    cluster.partition({1}, {2, 3})
    assert cluster.run_until(lambda: cluster.replica(2).primary_members == (2, 3), 0.8)
    kept = cluster.put(2, "kept")
    cluster.run(0.1)
    assert kept.result is not None and kept.result.ok
    assert cluster.nodes[1].ring is not None and cluster.nodes[1].ring.members == (1, 2, 3)
    cluster.barrier(1, token=7)  # raises Broken if it is answered before `kept` is visible here
    cluster.run(2.0)
    assert cluster.replica(1).state.get("kept") is None and "barriers" not in cluster.counts
    cluster.linger = None
    cluster.finish()
