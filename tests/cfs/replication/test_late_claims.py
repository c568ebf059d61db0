"""Tests claims from a configuration that has ended (docs/internals/store-protocol.md)."""

from __future__ import annotations

from tests.cfs.cluster import Cluster
from transport.events import ConfigurationChange


def test_late_claim_commits_nothing() -> None:
    """A claim from an ended configuration commits nothing, neither before nor in the next one."""
    cluster = Cluster(1, 3)
    assert cluster.run_until(cluster.settled, 5.0)
    for other in (2, 3):
        cluster.nodes[other].disk.latency = (60.0, 60.0)
    attempt = cluster.put(1, "a")
    cluster.run(0.2)
    node, replica = cluster.nodes[1], cluster.replica(1)
    index, committed = replica.log.end.index, replica.committed
    assert index == committed + 1
    assert replica.log.rank().last[1] == index
    claims = dict.fromkeys((1, 2, 3), index + 1)
    assert node.ring is not None
    ended = node.ring.id
    for change in (
        ConfigurationChange(False, ended, (1,)),
        ConfigurationChange(True, ended._replace(seq=ended.seq + 1), (1,), transitional_members=(1,)),
    ):
        cluster._call(node, lambda r, change=change: r.on_configuration(change, cluster.now))
        cluster._call(node, lambda r: r.on_progress(claims, cluster.now))
        assert replica.committed == committed
    assert attempt.result is None
