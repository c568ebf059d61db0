"""Tests changes of the voter set, one node at a time (cfs/replication/voters.py)."""

from __future__ import annotations

import pytest

from tests.cfs.scenes import settled, write


def test_added_nodes_become_data_members_when_whole():
    """A new node joins the voter set once its disk has the state."""
    cluster = settled(1)
    write(cluster, 1, 10)
    cluster.add(2)
    cluster.run(2.0)
    assert cluster.replica(1).status().voter_set == {1: 1, 2: 1}
    cluster.add(3)
    cluster.run(2.0)
    assert cluster.replica(3).status().voter_set == {1: 1, 2: 1, 3: 1}
    cluster.crash(1)
    cluster.run(1.0)
    attempt = cluster.put(3, "without-1")
    cluster.run(0.5)
    assert attempt.result is not None
    cluster.finish()


def test_removed_node_leaves_the_voter_set():
    """A node that is no longer configured is removed from the voter set."""
    cluster = settled(3)
    cluster.crash(3)
    cluster.run(0.5)
    del cluster.votes[3]
    cluster.reload_nodes()
    cluster.run(1.0)
    assert cluster.replica(1).status().voter_set == {1: 1, 2: 1}
    assert cluster.replica(1).status().writable


@pytest.mark.slow
def test_released_nodes_leave_and_rejoin_the_voter_set():
    """Nodes released by last_man_standing leave the voter set, and join it again when they return."""
    cluster = settled(5, quorate=lambda part: len(part) >= 2)
    for gone in (5, 4, 3):
        cluster.crash(gone)
        cluster.run(1.0)
        for n in cluster.up:
            up = frozenset(cluster.up)
            cluster._call(cluster.nodes[n], lambda r, up=up: r.lower_voter_set(up, cluster.now))
        cluster.run(1.0)
    status = cluster.replica(1).status()
    assert status.voter_set == {1: 1, 2: 1}
    assert (status.writable, status.kind) == (True, "majority")
    cluster.finish()
    cluster.run(1.0)
    assert cluster.replica(1).status().voter_set == dict.fromkeys(range(1, 6), 1)


def test_new_node_without_the_state_does_not_count():
    """A new node whose disk cannot store the state does not count, so two of the three others still suffice."""
    cluster = settled(3)
    cluster.add(4)
    cluster.nodes[4].disk.full = True
    cluster.run(1.0)
    cluster.crash(3)
    cluster.run(1.0)
    assert set(cluster.replica(1).status().voter_set) == {1, 2, 3}
    attempt = cluster.put(1, "a")
    cluster.run(0.5)
    assert attempt.result is not None
    assert attempt.result.ok
    cluster.finish()
    assert set(cluster.replica(1).status().voter_set) == {1, 2, 3, 4}


def test_returning_node_learns_that_a_change_is_active():
    """A restarted node can write with the active voter set, even if it did not know that the change had been
    committed."""
    cluster = settled(4)
    cluster.crash(4)
    cluster.run(0.5)
    del cluster.votes[4]
    cluster.reload_nodes()
    while 4 in cluster.replica(1).status().voter_set:
        cluster.run(0.01)
    cluster.run(0.01)
    for node in (2, 3):
        cluster.crash(node)
    cluster.run(0.5)
    cluster.start(2)
    cluster.run(1.0)
    assert cluster.replica(1).status().writable
    assert cluster.replica(2).status().writable
    attempt = cluster.put(2, "a")
    cluster.run(0.5)
    assert attempt.result is not None and attempt.result.ok
    assert cluster.replica(2).status().voter_set == {1: 1, 2: 1, 3: 1}
