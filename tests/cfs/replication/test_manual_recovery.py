"""Tests that an operator can choose a node's copy as the store (cfs/replication/manual_recovery.py)."""

from __future__ import annotations

import pytest

from cfs.events import StoreStatus
from cfs.replication.manual_recovery import recovery_ring
from tests.cfs.cluster import Cluster
from tests.cfs.scenes import settled
from transport.errors import Refused
from transport.ids import RingId


def cluster_of(votes: int, *forced: frozenset[int]) -> Cluster:
    """Return a cluster.

    forced: partitions that are quorate by an operator's override.
    """
    return settled(votes, strict=False, quorate=lambda part: 2 * len(part) > votes or part in forced)


def recover(cluster: Cluster, node: int) -> None:
    """Request a recovery and form a new ring, as the daemon does."""
    cluster._call(cluster.nodes[node], lambda r: r.request_recovery(cluster.now))
    ring = cluster.nodes[node].ring
    assert ring is not None
    cluster._break(ring)
    cluster._reform()


def acknowledged_write(cluster: Cluster, node: int, path: str) -> bytes:
    """Write a file, wait for the acknowledgement, and return the operation's id."""
    attempt = cluster.put(node, path)
    cluster.run(0.5)
    assert attempt.result is not None
    return attempt.operation.id


def status(cluster: Cluster, node: int) -> StoreStatus:
    return cluster.replica(node).status()


def test_recovered_node_leads_and_other_writes_are_quarantined():
    """When the lost nodes return, the recovered node leads, and the writes that only they acknowledged are
    quarantined."""
    cluster = cluster_of(3, frozenset({1}))
    acknowledged_write(cluster, 1, "both")
    cluster.partition({1}, {2, 3})
    cluster.run(1.0)
    lost = acknowledged_write(cluster, 2, "lost")
    cluster.crash(2)
    cluster.crash(3)
    mine = acknowledged_write(cluster, 1, "mine")
    survey = cluster.replica(1).survey()
    assert (survey.needed, survey.absent, survey.outvoted, survey.objection) == (True, (2, 3), True, "")
    recover(cluster, 1)
    cluster.run(1.0)
    assert (status(cluster, 1).kind, status(cluster, 1).voter_set, status(cluster, 1).era) == ("majority", {1: 1}, 1)
    later = acknowledged_write(cluster, 1, "later")
    cluster.finish()
    for node in (1, 2, 3):
        assert [cluster.replica(node).state.get(path) is not None for path in ("both", "mine", "later", "lost")] == [
            True,
            True,
            True,
            False,
        ]
        assert status(cluster, node).voter_set == {1: 1, 2: 1, 3: 1}
    assert lost in cluster.checks.quarantined_ids()
    assert not {mine, later} & cluster.checks.quarantined_ids()


def test_survey_counts_unconfirmed_writes():
    """The survey shows how many writes from before a restart are in the log but not in the tree."""
    cluster = cluster_of(3)
    for path in ("a", "b"):
        acknowledged_write(cluster, 1, path)
    for node in (1, 2, 3):
        cluster.crash(node)
    cluster.start(1)
    cluster.run(1.0)
    (copy,) = cluster.replica(1).survey().copies
    assert (copy.revision, copy.unsettled) == (1, 1)
    recover(cluster, 1)
    cluster.run(1.0)
    (copy,) = cluster.replica(1).survey().copies
    assert (copy.revision, copy.unsettled) == (2, 0)


def test_other_survivors_join_the_voter_set():
    """After the recovery the other surviving node joins the voter set once it has the state."""
    cluster = cluster_of(5, frozenset({1, 2}))
    for node in (3, 4, 5):
        cluster.crash(node)
    cluster.run(1.0)
    assert status(cluster, 1).kind == "narrow"
    recover(cluster, 2)
    cluster.run(1.0)
    assert {n: (status(cluster, n).kind, status(cluster, n).voter_set) for n in (1, 2)} == dict.fromkeys(
        (1, 2), ("majority", {1: 1, 2: 1})
    )
    assert cluster.replica(1).survey().needed is False


def test_recovery_after_losing_most_disks():
    """If most disks are lost, an operator can continue with the remaining copy."""
    cluster = cluster_of(3)
    kept = acknowledged_write(cluster, 1, "kept")
    for node in (2, 3):
        cluster.crash(node)
        cluster.nodes[node].disk.lose()
        cluster.start(node)
    cluster.run(2.0)
    assert "too few usable stores" in status(cluster, 1).reason
    survey = cluster.replica(1).survey()
    assert (survey.absent, survey.gone, survey.outvoted) == ((), (2, 3), True)
    with pytest.raises(Refused, match="node 1 has a better copy"):
        cluster.replica(2).request_recovery(cluster.now)
    recover(cluster, 1)
    cluster.finish()
    assert kept not in cluster.checks.quarantined_ids()
    assert cluster.replica(3).state.get("kept") is not None


@pytest.mark.slow
def test_recovery_on_both_sides_raises_an_alarm():
    """If both sides of a split were recovered, an alarm asks the operator to decide, and the side that is recovered
    once more leads."""
    cluster = cluster_of(4, frozenset({1, 2}), frozenset({3, 4}))
    cluster.partition({1, 2}, {3, 4})
    cluster.run(1.0)
    for node in (1, 3):
        recover(cluster, node)
    cluster.run(2.0)
    left, right = acknowledged_write(cluster, 1, "left"), acknowledged_write(cluster, 3, "right")
    cluster.heal()
    cluster.run(2.0)
    assert all(status(cluster, node).alarm and not status(cluster, node).writable for node in (1, 2, 3, 4))
    assert cluster.replica(2).survey().alarm
    recover(cluster, 4)
    cluster.finish()
    assert cluster.replica(1).state.get("right") is not None
    assert left in cluster.checks.quarantined_ids() and right not in cluster.checks.quarantined_ids()


def test_recovered_side_wins_over_an_override():
    """A recovered side wins over writes that the other side acknowledged under a quorum override."""
    cluster = cluster_of(4, frozenset({1, 2}), frozenset({3, 4}))
    cluster.partition({1, 2}, {3, 4})
    cluster.run(1.0)
    recover(cluster, 1)
    cluster.run(1.0)
    left, right = acknowledged_write(cluster, 2, "left"), acknowledged_write(cluster, 3, "right")
    cluster.finish()
    assert cluster.replica(3).state.get("left") is not None
    assert right in cluster.checks.quarantined_ids() and left not in cluster.checks.quarantined_ids()


def test_recovery_is_aborted_if_members_return():
    """A recovery is aborted if other members return in the new ring."""
    cluster = cluster_of(3, frozenset({1}))
    cluster.partition({1}, {2, 3})
    cluster.run(1.0)
    theirs = acknowledged_write(cluster, 2, "theirs")
    cluster._call(cluster.nodes[1], lambda r: r.request_recovery(cluster.now))
    assert cluster.replica(1).recovering
    cluster.finish()
    assert not cluster.replica(1).recovering
    assert status(cluster, 1).era == 0
    assert theirs not in cluster.checks.quarantined_ids()


@pytest.mark.slow
def test_interrupted_recovery_can_be_repeated():
    """A recovery interrupted by a power failure takes effect completely or not at all, and can be repeated."""
    for seed in range(8):
        cluster = settled(3, seed, strict=False, quorate=lambda part: len(part) > 1 or part == {1})
        for node in (2, 3):
            cluster.crash(node)
        cluster.run(1.0)
        kept = acknowledged_write(cluster, 1, "kept")
        recover(cluster, 1)
        cluster.run(0.02 + seed * 0.01)
        cluster.crash(1)
        cluster.start(1)
        cluster.run(1.0)
        assert status(cluster, 1).kind in ("narrow", "majority")
        if status(cluster, 1).kind == "narrow":
            recover(cluster, 1)
            cluster.run(1.0)
        assert status(cluster, 1).kind == "majority"
        cluster.finish()
        assert cluster.replica(2).state.get("kept") is not None and kept not in cluster.checks.quarantined_ids()


def test_recovery_is_refused_with_a_majority():
    """A recovery is refused if a data majority is present, or if another node has later writes."""
    cluster = settled()
    with pytest.raises(Refused, match="nothing to recover"):
        cluster.replica(1).request_recovery(cluster.now)


def test_recovery_epoch_is_later_than_all_before():
    """The name of a recovery's epoch sorts after all earlier rings and before the current one."""
    ring = RingId(12, 1, 99)
    assert RingId(11, 65535, (1 << 32) - 1) < recovery_ring(ring, 1) < recovery_ring(ring, 2) < ring


def test_a_node_with_an_outdated_voter_set_is_told_that_writes_may_be_lost():
    """Node 3 has left while nodes 1 and 2 were voters. Node 2 knows that node 1 became a majority by itself."""
    cluster = cluster_of(3, frozenset({1}))
    for node in (3, 2):
        cluster.votes[node] = 0
        cluster.reload_nodes()
        cluster.run(1.0)
        cluster.stop(node)
        cluster.run(1.0)
    acknowledged_write(cluster, 1, "alone")
    cluster.crash(1)
    cluster.quorate = lambda part: False
    cluster.start(2)
    cluster.start(3)
    cluster.run(1.0)
    assert [cluster.replica(node).survey().outvoted for node in (2, 3)] == [True, True]
    assert cluster.replica(2).survey().objection == ""
    assert cluster.replica(3).survey().objection.startswith("node 2 has later writes")
