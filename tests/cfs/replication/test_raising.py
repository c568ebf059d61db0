"""Tests raising the store's level (cfs/limits.py, cfs/replication/ring_session.py)."""

from __future__ import annotations

from cfs.limits import DEVICE_LEVEL
from cfs.tree.operations import Flag, Kind
from tests.cfs.building import mkdir, op, put
from tests.cfs.cluster import Cluster
from tests.cfs.hosts import Attempt
from tests.cfs.scenes import settled


def level(cluster: Cluster, node: int) -> int:
    return cluster.replica(node).state.limits.level


def write_transaction(cluster: Cluster, node: int) -> Attempt:
    """Propose a transaction at this node."""
    return cluster.propose(node, op(Kind.TRANSACTION, parts=(mkdir("d"), put("d/f")), writer=node))


def test_level_is_not_raised_without_need() -> None:
    """The level is not raised until a feature needs it, so that an update can be reverted."""
    cluster = settled()
    cluster.put(1, "a")
    cluster.run(1.0)
    assert [level(cluster, n) for n in (1, 2, 3)] == [1, 1, 1]


def test_first_use_raises_the_level() -> None:
    """The first operation that needs a higher level raises the level, in the log record immediately before its own."""
    cluster = settled()
    attempt = write_transaction(cluster, 2)
    cluster.run(0.5)
    assert attempt.result is not None
    assert attempt.result.ok
    assert [level(cluster, n) for n in (1, 2, 3)] == [2, 2, 2]
    cluster.finish()


def test_level_is_raised_twice_in_one_ring() -> None:
    """A mount needs one level, and an arbiter that is set up later needs the next."""
    cluster = settled()
    write_transaction(cluster, 2)
    cluster.run(0.5)
    cluster.replica(2).request_level(DEVICE_LEVEL, cluster.now)
    cluster.put(2, "a")
    cluster.run(0.5)
    assert [level(cluster, n) for n in (1, 2, 3)] == [DEVICE_LEVEL] * 3


def test_old_node_prevents_a_higher_level() -> None:
    """While any node runs an older version, operations that need the higher level are refused."""
    cluster = Cluster(3)
    cluster.levels[3] = 1
    assert cluster.run_until(cluster.settled)
    attempt = write_transaction(cluster, 2)
    assert "all configured nodes" in str(attempt.refused)
    cluster.stop(3)
    cluster.run(2.0)
    assert "all configured nodes" in str(
        write_transaction(cluster, 2).refused
    )  # it is absent, and may return with its old version
    del cluster.levels[3]
    cluster.start(3)
    assert cluster.run_until(cluster.settled)
    attempt = write_transaction(cluster, 2)
    cluster.run(0.5)
    assert attempt.result.ok
    cluster.finish()


def test_downgraded_node_receives_no_state() -> None:
    """A downgraded node cannot read the store, so it receives nothing, and the others log this once."""
    cluster = settled()
    write_transaction(cluster, 1)
    cluster.run(0.5)
    cluster.crash(3)
    cluster.run(2.0)
    cluster.put(1, "more")
    cluster.levels[3] = 1
    cluster.start(3)
    cluster.run(5.0)
    assert cluster.replica(3).status().state != "synced"
    assert cluster.replica(1).status().writable
    assert cluster.counts.get("ReplaceStore", 0) == 3  # the first stores


def test_pending_write_of_a_higher_level_expires() -> None:
    """A pending write that needs a higher level is not sent in a ring with an older node, and its outcome is
    unknown."""
    cluster = settled()
    appended = cluster.propose(1, op(Kind.WRITE, "f", b"x", flags=Flag.APPEND, writer=1))
    cluster.levels[3] = 1
    cluster.partition({1}, {2, 3})  # before anybody has it
    cluster.run(1.0)
    cluster.heal()
    cluster.run(8.0)
    assert appended.unknown
    assert [level(cluster, n) for n in (1, 2, 3)] == [1, 1, 1]
    cluster.finish()
