"""Tests full, slow and hanging disks: they affect only their own node, and do not fill any node's memory."""

from __future__ import annotations

import pytest

from cfs.events import StoreSettings
from tests.cfs.scenes import settled, write


def test_slow_disk_does_not_delay_others():
    """The other members acknowledge writes without the slow disk."""
    cluster = settled()
    cluster.nodes[3].disk.latency = (0.2, 0.3)
    attempts = [cluster.put(1, f"f{n}") for n in range(5)]
    cluster.run(0.15)
    assert all(attempt.result for attempt in attempts)
    cluster.finish()


def test_two_full_disks_of_three_refuse_writes():
    """If two of three disks are full, writes are refused at once until the disks work again."""
    cluster = settled()
    cluster.nodes[2].disk.full = cluster.nodes[3].disk.full = True
    cluster.put(1, "a")
    cluster.run(0.5)
    refused = cluster.put(1, "b")
    assert "too few disks" in refused.refused
    assert cluster.replica(2).status().state == "disk_error"
    assert "No space left" in cluster.put(2, "c").refused
    cluster.nodes[2].disk.full = cluster.nodes[3].disk.full = False
    cluster.run(3.0)
    assert cluster.put(2, "d").refused == ""
    cluster.finish()


def test_one_full_disk_of_three_does_not_stop_the_others():
    """If one of three disks is full, only its node refuses writes, and the others continue."""
    cluster = settled()
    cluster.nodes[3].disk.full = True
    cluster.put(1, "a")
    cluster.run(0.5)
    attempt = cluster.put(1, "b")
    cluster.run(0.3)
    assert attempt.result is not None
    assert cluster.put(3, "c").refused
    cluster.finish()


def test_hanging_disk_counts_as_failed():
    """A disk that does not answer for 2 seconds counts as failed."""
    cluster = settled(2, strict=False)
    cluster.nodes[2].disk.latency = (30.0, 30.0)
    cluster.put(1, "a")
    cluster.run(3.0)
    assert "too few disks" in cluster.put(1, "b").refused


def test_unwritten_bytes_of_a_failed_disk_are_limited(monkeypatch: pytest.MonkeyPatch):
    """A node whose disk stays full falls behind instead of filling its memory."""
    monkeypatch.setattr("cfs.replication.readiness.MAX_UNWRITTEN_BYTES", 50_000)
    cluster = settled(settings=StoreSettings(retain_bytes=10_000))
    cluster.nodes[3].disk.full = True
    for number in range(40):
        cluster.put(1, f"f{number}", bytes(5_000))
        cluster.run(0.02)
        assert cluster.replica(3).log.size < 70_000
    cluster.nodes[3].disk.full = False
    cluster.finish(60.0)


@pytest.mark.slow
def test_unwritten_bytes_of_a_hanging_disk_are_limited(monkeypatch: pytest.MonkeyPatch):
    """A node whose disk hangs for minutes falls behind instead of filling its memory, and recovers automatically."""
    monkeypatch.setattr("cfs.replication.readiness.MAX_UNWRITTEN_BYTES", 50_000)
    cluster = settled(settings=StoreSettings(retain_bytes=10_000))
    disk = cluster.nodes[3].disk
    disk.hung = True
    asked = len(disk._queue)
    for number in range(60):
        cluster.put(1, f"f{number}", bytes(5_000))
        cluster.run(0.1)
        assert cluster.replica(3).log.size < 170_000  # of 2 s, until it is known to hang, and 60,000
    assert len(disk._queue) - asked < 25  # those of the first 2 s
    assert cluster.replica(3).status().state == "disk_error"
    assert "it is not responding" in cluster.put(3, "here").refused
    written = [attempt for attempt in cluster.history if attempt.result is not None]
    assert len(written) >= 60
    disk.hung = False
    cluster.finish(60.0)
    assert cluster.replica(3).state.get("f59") is not None


@pytest.mark.slow
def test_replacement_on_a_hanging_disk_does_not_block_others():
    """The others open a primary without a member whose store is being replaced on a hanging disk."""
    cluster = settled()
    cluster.crash(3)
    cluster.nodes[3].disk.lose()
    cluster.run(0.5)
    write(cluster, 1, 3)
    cluster.start(3)
    cluster.nodes[3].disk.latency = (20.0, 20.0)
    cluster.run(1.0)
    assert cluster.replica(3)._store.replacing
    cluster.partition({1, 2}, {3})
    cluster.run(1.0)
    cluster.heal()
    cluster.run(5.0)
    assert cluster.put(1, "a").refused == ""
    cluster.run(1.0)
    assert cluster.replica(1).state.get("a") is not None
    cluster.nodes[3].disk.latency = (0.001, 0.002)
    cluster.finish(60.0)


@pytest.mark.slow
@pytest.mark.parametrize("lost", [False, True], ids=["by log", "by state"])
def test_a_disk_that_hangs_while_it_catches_up_is_known_to_all(lost: bool):
    """The member has never been ready in this ring, and its report named a working disk."""
    cluster = settled()
    cluster.crash(3)
    if lost:
        cluster.nodes[3].disk.lose()
    cluster.run(0.5)
    write(cluster, 1, 3)
    cluster.start(3)
    cluster.nodes[3].disk.hung = True
    cluster.run(5.5)
    assert [cluster.replica(node).failed_disks for node in (1, 2, 3)] == [{3}] * 3
    cluster.nodes[3].disk.hung = False
    cluster.run(1.0)
    assert cluster.replica(1).failed_disks == set()
    cluster.finish()


@pytest.mark.slow
def test_a_narrow_primary_opens_without_a_disk_that_hangs_while_it_catches_up():
    cluster = settled(4, strict=False, quorate=lambda part: 1 in part)
    cluster.partition({1, 3, 4}, {2})
    cluster.run(1.0)
    write(cluster, 1, 3)
    cluster.nodes[2].disk.hung = True
    cluster.partition({1, 2}, {3}, {4})
    cluster.run(3.0)
    assert cluster.replica(1).status().held_only_by == (1,)
    cluster.nodes[2].disk.hung = False
    cluster.finish()
