"""Tests how a returning node catches up (cfs/replication/catchup.py)."""

from __future__ import annotations

import pytest

from cfs.events import StoreSettings
from tests.cfs.cluster import Cluster
from tests.cfs.scenes import ring_messages, settled, write


def test_absent_node_catches_up_by_the_log():
    """If the leader's log goes back far enough, a returning member receives only log records."""
    cluster = settled()
    cluster.crash(3)
    cluster.run(0.5)
    write(cluster, 1, 50)
    cluster.start(3)
    cluster.finish()
    assert cluster.counts["ReplaceStore"] == 3  # only those of the first start
    assert cluster.replica(3).state.cat("f49") == b"49"


def test_node_behind_the_log_receives_the_differences():
    """If the leader's log does not go back far enough, only the entries that differ are sent."""
    cluster = settled(settings=StoreSettings(retain_records=20))
    cluster.put(1, "big", b"z" * 200_000)
    write(cluster, 1, 30)
    cluster.crash(3)
    cluster.run(0.5)
    write(cluster, 1, 60)
    before = cluster.counts["ReplaceStore"]
    sent = sum(len(message.payload) for message in ring_messages(cluster))
    cluster.start(3)
    cluster.finish()
    assert cluster.counts["ReplaceStore"] == before + 1
    assert sum(len(message.payload) for message in ring_messages(cluster)) < sent + 100_000  # `big` was not sent


def test_different_tree_at_the_same_index_is_replaced():
    """A tree that differs from the others at the same log index is resynced (docs/reference/guarantees.md, S4)."""
    cluster = settled()
    write(cluster, 1, 5)
    cluster.run(0.5)
    replica = cluster.replica(2)
    replica.state._tree.remove("f3")
    cluster.partition({1, 2}, {3})
    cluster.heal()
    cluster.checks.strict = False
    cluster.run(2.0)
    assert cluster.replica(2).state.cat("f3") == b"3"
    assert cluster.replica(2).status().state == "synced"


def test_reads_after_a_restart_wait_for_the_tail():
    """After a restart, reads wait until everything that may have been visible before is visible again."""
    cluster = settled()
    cluster.put(1, "a", b"1")
    cluster.run(0.02)
    for n in (1, 2, 3):
        cluster.crash(n)
    cluster.start(1)
    cluster.run(0.5)
    replica = cluster.replica(1)
    tail = replica.log.end.index > replica.committed
    assert replica.is_readable() is not tail
    cluster.finish()
    assert cluster.replica(1).is_readable()


def test_member_behind_in_the_first_epoch_requests_the_state(monkeypatch: pytest.MonkeyPatch):
    """A member that falls behind in the first epoch requests the state instead of creating an empty tree."""
    monkeypatch.setattr("cfs.replication.readiness.MAX_UNWRITTEN", 8)
    cluster = settled()
    write(cluster, 1, 5, "early")
    cluster.run(0.5)
    cluster.nodes[3].disk.full = True
    write(cluster, 1, 40)
    cluster.nodes[3].disk.full = False
    cluster.finish(20.0)
    assert cluster.replica(3).state.get("early0") is not None


def test_failed_first_store_is_requested_later():
    """A member that could not write its first store later receives everything that was logged in the meantime."""
    cluster = Cluster(3, 3, start=False)
    cluster.nodes[3].disk.full = True
    for n in (1, 2, 3):
        cluster.start(n)
    cluster.run(1.0)
    write(cluster, 1, 5)
    cluster.nodes[3].disk.full = False
    cluster.finish(20.0)
    assert cluster.replica(3).state.get("f0") is not None


@pytest.mark.slow
def test_failed_catch_up_is_retried(monkeypatch: pytest.MonkeyPatch):
    """A member that failed to catch up many times succeeds automatically once its disk has space."""
    monkeypatch.setattr("cfs.replication.catchup.MAX_REQUESTS", 1)
    cluster = settled()
    write(cluster, 1, 5)
    cluster.crash(3)
    cluster.nodes[3].disk.lose()
    cluster.start(3)
    cluster.nodes[3].disk.full = True
    cluster.run(5.0)
    cluster.nodes[3].disk.full = False
    cluster.run(5.0)
    assert "could not catch up" in cluster.put(3, "early").refused
    cluster.finish(60.0)
