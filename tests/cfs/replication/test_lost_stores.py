"""Tests that a missing or older store does not count until it is resynced (docs/reference/guarantees.md, S6)."""

from __future__ import annotations

from tests.cfs.scenes import settled, write


def test_node_with_an_empty_disk_is_resynced_and_counts_again():
    """A node with an empty disk is resynced, and then its disk counts for acknowledgements again."""
    cluster = settled()
    write(cluster, 1, 20)
    cluster.crash(3)
    cluster.nodes[3].disk.lose()
    cluster.run(0.3)
    cluster.start(3)
    cluster.finish()
    cluster.crash(2)
    cluster.run(1.0)
    attempt = cluster.put(1, "late")
    cluster.run(0.5)
    assert attempt.result is not None


def test_one_good_store_of_three_opens_no_primary():
    """If one of three stores is good, one is lost and one is absent, no primary opens, because the absent one may
    contain acknowledged writes."""
    cluster = settled()
    write(cluster, 1, 5)
    cluster.crash(1)
    cluster.crash(2)
    cluster.nodes[2].disk.lose()
    cluster.nodes[2].shown = 0
    cluster.start(2)
    cluster.crash(3)
    cluster.start(1)
    cluster.run(2.0)
    status = cluster.replica(1).status()
    assert not status.writable
    assert status.reason == "too few usable stores: only on node 1; voters: 1, 2, 3; lost: 2; absent: 3"
    cluster.finish()


def test_one_of_two_stores_is_restored_from_the_other():
    """In a cluster of two nodes, a lost store is restored from the other node, which has every acknowledged write."""
    cluster = settled(2)
    write(cluster, 1, 5)
    cluster.crash(2)
    cluster.nodes[2].disk.lose()
    cluster.run(0.2)
    cluster.start(2)
    cluster.finish()
    assert cluster.replica(2).state.cat("f4") == b"4"


def test_rolled_back_disk_is_a_learner_until_resynced():
    """A disk restored from a snapshot of the same epoch does not count, because the others know its earlier claims."""
    cluster = settled()
    write(cluster, 1, 3)
    saved = cluster.nodes[3].disk.backup()
    write(cluster, 1, 5, "late")
    cluster.crash(3)
    cluster.nodes[3].disk.restore(saved)
    cluster.nodes[3].shown = 0
    cluster.partition({1}, {2, 3})
    cluster.start(3)
    cluster.run(1.0)
    choice = cluster.replica(2)._primary.choice
    assert choice is not None
    assert choice.lost == {3}
    cluster.finish()


def test_rolled_back_disk_stores_its_state_without_a_primary():
    """If a node learns in a ring without a primary that its disk was rolled back, it remembers this in the next
    ring."""
    cluster = settled()
    write(cluster, 1, 5)
    cluster.run(0.5)
    cluster.crash(2)
    cluster.run(0.5)
    saved = cluster.nodes[3].disk.backup()
    attempt = cluster.put(1, "acknowledged")
    cluster.run(0.5)
    assert attempt.result is not None
    cluster.crash(3)
    cluster.nodes[3].disk.restore(saved)
    cluster.nodes[3].shown = 0
    cluster.partition({1, 3}, {2})
    cluster.start(2)
    cluster.start(3)
    cluster.run(1.0)
    assert "too few usable stores" in cluster.put(1, "b").refused
    cluster.partition({2, 3}, {1})
    cluster.run(1.0)
    assert "too few usable stores" in cluster.put(2, "c").refused
    cluster.finish()
    assert cluster.replica(2).state.get("acknowledged") is not None


def test_rolled_back_disk_does_not_count_until_written():
    """A rolled-back disk does not count until the resync is on disk."""
    cluster = settled()
    write(cluster, 1, 3)
    saved = cluster.nodes[3].disk.backup()
    write(cluster, 1, 5, "late")
    cluster.crash(3)
    cluster.nodes[3].disk.restore(saved)
    cluster.nodes[3].disk.full = True
    cluster.nodes[3].shown = 0
    cluster.start(3)
    cluster.run(1.0)
    cluster.crash(3)
    cluster.partition({1}, {2, 3})
    cluster.nodes[3].disk.full = False
    cluster.start(3)
    cluster.run(1.0)
    choice = cluster.replica(2)._primary.choice
    assert choice is not None
    assert choice.lost == {3}
    cluster.finish()
