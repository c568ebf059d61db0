"""Tests that a host that has left its cluster becomes the only holder of its tree
(cfs/replication/manual_recovery.py)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.cfs.cluster import Cluster
from tests.cfs.scenes import settled, write


def standalone_node(seed: int = 1) -> Cluster:
    """Return a cluster whose node 3 has left and is now configured alone. No node is running."""
    cluster = settled(3, seed=seed, strict=False)
    write(cluster, 1, 10)
    for node in (1, 2, 3):
        cluster.crash(node)
    cluster.votes = {3: 1}
    cluster.settings = replace(cluster.settings, standalone=True)
    return cluster


def test_standalone_host_is_the_only_holder():
    """The voter set of a standalone host contains only that host, so that others can join later."""
    cluster = standalone_node()
    cluster.start(3)
    cluster.run(1.0)
    status = cluster.replica(3).status()
    assert (status.writable, status.kind, status.voter_set) == (True, "majority", {3: 1})
    assert cluster.replica(3).state.get("f9") is not None


@pytest.mark.parametrize("seed", range(12))
def test_interrupted_takeover_is_repeated(seed: int):
    """If the power repeatedly fails shortly after the start, a later start completes the change."""
    cluster = standalone_node(seed)
    for moment in range(6):
        cluster.start(3)
        cluster.run(0.0004 * (moment + 1))
        cluster.crash(3)
    cluster.start(3)
    cluster.run(1.0)
    assert cluster.replica(3).status().voter_set == {3: 1}
    era = cluster.replica(3).status().era
    cluster.stop(3)
    cluster.start(3)
    cluster.run(1.0)
    assert cluster.replica(3).status().era == era, "once it is done, it is not done again"


def test_joining_node_becomes_a_holder():
    """A node that joins the standalone host also joins the host's voter set."""
    cluster = standalone_node()
    cluster.start(3)
    write(cluster, 3, 5, prefix="alone")
    cluster.stop(3)
    cluster.settings = replace(cluster.settings, standalone=False)
    cluster.start(3)
    cluster.run(1.0)
    cluster.add(4)
    cluster.run(2.0)
    for node in (3, 4):
        status = cluster.replica(node).status()
        assert (status.kind, status.voter_set) == ("majority", {3: 1, 4: 1})
        assert cluster.replica(node).state.get("alone4") is not None


@pytest.mark.parametrize("restarts", [1, 5])
@pytest.mark.parametrize("ours", [0, 5])
def test_returning_host_does_not_override_the_cluster(ours: int, restarts: int):
    """If the host is listed in its old cluster again, the cluster keeps its acknowledged writes and raises an alarm."""
    cluster = settled(3, strict=False)
    write(cluster, 1, 5)
    cluster.stop(3)
    write(cluster, 1, ours, prefix="ours")
    for node in (1, 2):
        cluster.stop(node)
    listed, cluster.votes = dict(cluster.votes), {3: 1}
    cluster.settings = replace(cluster.settings, standalone=True)
    for life in range(restarts):
        cluster.start(3)
        write(cluster, 3, 5, prefix=f"alone{life}-")
        cluster.stop(3)
    cluster.votes = listed
    cluster.settings = replace(cluster.settings, standalone=False)
    for node in (1, 2):
        cluster.start(node)
    cluster.run(1.0)
    write(cluster, 1, 1, prefix="later")
    cluster.start(3)
    cluster.run(2.0)
    assert cluster.replica(1).status().alarm
    cluster.stop(3)
    cluster.run(1.0)
    for node in (1, 2):
        state = cluster.replica(node).state
        assert cluster.replica(node).status().writable
        assert state.get("f4") and state.get("later0") and (state.get("ours4") or not ours)
        assert state.get("alone0-4") is None
