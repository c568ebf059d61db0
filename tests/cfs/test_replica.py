"""Tests the replica on a scripted ring: first start, writes, reads and invalid input (cfs/replica.py)."""

from __future__ import annotations

import pytest

from cfs.events import Claim, StoreSettings
from cfs.log.disk_requests import AppendLog
from cfs.tree.operations import Kind, Operation
from tests.cfs.building import put
from tests.cfs.cluster import Cluster
from tests.cfs.scenes import ring_messages, settled
from transport.errors import Refused
from transport.events import ConfigurationChange
from transport.ids import RingId
from transport.service import Multicast

# --- first start, writing, reading -------------------------------------------------------------------------------


def test_first_start_creates_the_empty_tree():
    """The empty tree is created once all configured nodes are present and none ever had a store."""
    cluster = Cluster(1, 3, start=False)
    cluster.start(1)
    cluster.start(2)
    cluster.run(3.0)
    assert not cluster.replica(1).status().writable
    assert "missing: 3" in cluster.replica(1).status().reason
    cluster.start(3)
    assert cluster.run_until(cluster.settled, 3.0)
    assert cluster.replica(2).status().voter_set == {1: 1, 2: 1, 3: 1}


def test_interrupted_first_start_is_repeated():
    """A first store without any record is created again when all nodes are present."""
    cluster = Cluster(5, 3, start=False, latency=(0.0, 0.05))
    for n in (1, 2, 3):
        cluster.start(n)
    cluster.run_until(lambda: any(cluster.nodes[n].disk._store for n in (1, 2, 3)), 2.0)
    for n in (1, 2, 3):
        cluster.crash(n)
    cluster.finish()


def test_single_node_is_writable_at_once():
    """A cluster of one node is writable at once."""
    cluster = settled(1)
    attempt = cluster.put(1, "a")
    cluster.run(0.2)
    assert attempt.result is not None
    assert attempt.result.ok


def test_write_is_acknowledged_and_read_everywhere():
    """An acknowledged write is on the disks of a required set, and can be read on all nodes."""
    cluster = settled()
    attempt = cluster.put(2, "a", b"hello")
    cluster.run(0.3)
    assert attempt.result is not None
    assert attempt.result.ok
    assert [cluster.replica(n).state.cat("a") for n in (1, 2, 3)] == [b"hello"] * 3


def test_write_without_quorum_is_refused_at_once():
    """Without quorum writes are refused at once, and reads still work."""
    cluster = settled()
    cluster.partition({1}, {2, 3})
    cluster.run(1.0)
    attempt = cluster.put(1, "a")
    assert attempt.refused.startswith("this node is not quorate: ")
    assert cluster.replica(1).is_readable()
    assert cluster.put(2, "b").refused == ""
    cluster.run(0.5)
    cluster.finish()


def test_acknowledged_writes_survive_power_loss_of_all_nodes():
    """No acknowledged write is lost if all nodes lose power at once."""
    cluster = settled()
    attempts = [cluster.put(1 + n % 3, f"f{n}", b"%d" % n) for n in range(30)]
    cluster.run(0.02)
    for n in (1, 2, 3):
        cluster.crash(n)
    assert any(attempt.result for attempt in attempts)
    cluster.finish()


def test_memory_durability_acknowledges_before_the_fsync():
    """With `durability: memory` a write is acknowledged when received, but the epoch record is on disk."""
    cluster = settled(settings=StoreSettings(durable=False))
    attempt = cluster.put(1, "a")
    cluster.run(0.2)
    assert attempt.result is not None
    assert cluster.replica(1).status().durability == "memory"
    cluster.finish()


# --- reading linearizably ----------------------------------------------------------------------------------------


@pytest.mark.slow
def test_read_fails_if_others_may_have_continued():
    """A linearizable read fails on a node if the others may have continued without it."""
    cluster = settled()
    cluster.linger = (1, 3.0)
    cluster.partition({1}, {2, 3})
    cluster.run(1.0)
    attempt = cluster.put(2, "new")
    cluster.run(0.5)
    assert attempt.result is not None
    cluster.barrier(1, 7)
    cluster.run(1.0)
    assert "barriers" not in cluster.counts
    assert cluster.nodes[1].barriers  # it waits; the cluster checks what it may show
    cluster.finish()


def test_read_in_a_primary_succeeds():
    """A linearizable read succeeds in an open primary."""
    cluster = settled()
    attempt = cluster.put(1, "a")
    cluster.run(0.3)
    assert attempt.result is not None
    cluster.barrier(3, 1)
    cluster.run(0.3)
    assert cluster.counts["barriers"] == 1


# --- bad input ---------------------------------------------------------------------------------------------------


def test_malformed_messages_are_counted_and_change_nothing():
    """Malformed messages are counted and change nothing."""
    cluster = settled()
    replica = cluster.replica(1)
    before = replica.status()
    for payload in (b"", b"\x01", b"\x02" * 40, b"\x01\x04" + bytes(16), b"\x01\x63" + bytes(16)):
        replica.receive(2, payload, cluster.now)
    assert replica.malformed == 4  # an operation on another ring is void, not malformed
    assert replica.status().log_index == before.log_index


def test_messages_from_other_rings_are_ignored():
    """Messages from another configuration or a sender that is not a member are ignored."""
    cluster = settled()
    payloads = [message.payload for message in ring_messages(cluster)]
    cluster.partition({1, 2}, {3})
    cluster.run(1.0)
    replica = cluster.replica(1)
    index = replica.log.end.index
    for payload in payloads:
        replica.receive(2, payload, cluster.now)
        replica.receive(3, payload, cluster.now)
    assert replica.log.end.index == index


def test_refusals_have_the_right_class():
    """A refused operation raises Refused, which means that it was not carried out and never will be."""
    cluster = Cluster(1, 3, start=False)
    cluster.start(1)
    with pytest.raises(Refused):
        cluster.replica(1).propose(Operation(b"x" * 16, Kind.PUT, "a", writer=1), cluster.now)


def test_pending_claim_ends_with_its_configuration():
    """A claim that has not been sent yet is dropped when its configuration ends."""
    replica = settled(1).replica(1)
    replica.propose(put("a"), 100.0)
    sent = [event for event in iter(replica.next_event, None) if isinstance(event, Multicast)]
    replica.receive(1, sent[-1].payload, 100.0)
    asked = [event for event in iter(replica.next_event, None) if isinstance(event, AppendLog)]
    replica.on_persisted([(asked[-1].receipt, None)], 100.0)
    next_ring = RingId(replica.highest_ring_seq + 4, 1, 1)
    for regular in (False, True):
        replica.on_configuration(ConfigurationChange(regular, next_ring, (1,)), 100.0)
    assert not [event for event in iter(replica.next_event, None) if isinstance(event, Claim)]
