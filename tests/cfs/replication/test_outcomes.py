"""Tests that a client gets one correct outcome for each write in time, even after a retry.

See docs/reference/guarantees.md, S3.
"""

from __future__ import annotations

import pytest

from cfs.errors import Expired
from cfs.events import Outcome, ReadFailed, StoreSettings
from cfs.tree.operations import Kind, Operation
from tests.cfs.building import put
from tests.cfs.scenes import settled, write
from transport.errors import QueueFull, Refused
from transport.events import ConfigurationChange
from transport.ids import RingId


def test_write_during_a_member_failure_is_applied_once():
    """A write that is pending during a configuration change is sent again and applied once."""
    cluster = settled()
    cluster.linger = (1, 0.05)
    cluster.partition({1, 2}, {3})
    attempt = cluster.put(1, "a", condition=0)
    cluster.run(2.0)
    assert attempt.result is not None
    assert attempt.result.ok
    assert cluster.replica(1).state.revision == 1


def test_write_during_a_quorum_loss_is_unknown():
    """A write that is pending when quorum is lost has an unknown outcome, which can be queried later."""
    cluster = settled()
    cluster.linger = (1, 0.05)
    cluster.partition({1}, {2, 3})
    attempt = cluster.put(1, "a")
    cluster.run(1.0)
    assert attempt.unknown
    assert attempt.ended is not None
    cluster.finish()


def test_commit_timeout():
    """A write that is not committed within 5 seconds has an unknown outcome."""
    cluster = settled()
    for node in (2, 3):
        cluster.nodes[node].disk.latency = (60.0, 60.0)
    cluster.put(1, "a")  # the others' disks hang on this one
    cluster.run(0.3)
    attempt = cluster.put(1, "b")
    cluster.run(6.0)
    assert attempt.unknown
    assert attempt.ended is not None
    assert attempt.ended - attempt.began == pytest.approx(5.0, abs=0.1)


def test_retry_must_have_the_same_content():
    """An identical retry gets the first attempt's outcome, and a retry with different content is refused."""
    cluster = settled()
    operation = Operation(b"i" * 16, Kind.PUT, "a", b"1", writer=1)
    first = cluster.propose(1, operation)
    other = Operation(b"i" * 16, Kind.PUT, "a", b"2", writer=1)
    assert "different content" in cluster.propose(1, other).refused
    cluster.run(0.2)
    again = cluster.propose(2, operation)
    cluster.run(0.2)
    assert first.result is not None
    assert again.result == first.result
    assert cluster.replica(3).state.revision == 1


def test_late_retry_is_never_applied_twice():
    """A retry with `since` at another node is never applied twice, however late it arrives."""
    cluster = settled(settings=StoreSettings(outcomes=20))
    first = cluster.put(1, "a", b"1")
    cluster.run(0.2)
    assert first.result is not None
    write(cluster, 1, 30)
    cluster.run(0.2)
    before = cluster.replica(2).state.revision
    again = cluster.propose(2, first.operation)
    assert again.unknown  # at once: nothing was proposed
    cluster.run(0.2)
    assert cluster.replica(2).state.revision == before
    cluster.finish()


def test_late_retry_expires_without_quorum():
    """A late retry is reported as expired even without quorum, so that the client stops retrying."""
    cluster = settled(settings=StoreSettings(outcomes=20))
    first = cluster.put(1, "a", b"1")
    write(cluster, 1, 30)
    cluster.partition({1}, {2, 3})
    cluster.run(1.0)
    with pytest.raises(Expired) as caught:
        cluster.replica(1).propose(first.operation, cluster.now)
    assert caught.value.never


def test_outcomes_survive_restarts_and_transfers():
    """Nodes that have been restarted or resynced have the same outcomes as the others."""
    cluster = settled(settings=StoreSettings(outcomes=20, retain_records=20))
    old = cluster.put(1, "a", b"1")
    cluster.run(0.2)
    cluster.crash(3)
    write(cluster, 1, 40)
    young = cluster.put(2, "b", b"1")
    cluster.run(0.2)
    cluster.start(3)
    assert cluster.run_until(cluster.settled, 5.0)
    write(cluster, 1, 12, prefix="g")
    cluster.run(0.2)
    again = [cluster.propose(3, attempt.operation) for attempt in (old, young)]
    cluster.run(0.3)
    assert again[0].unknown
    assert again[1].result == young.result
    cluster.finish()


def test_retry_of_a_quarantined_write_is_not_applied():
    """The retry of a write from a quarantined history is not applied; its outcome is unknown."""
    cluster = settled(3, strict=False, quorate=lambda part: len(part) > 1 or part == {1})
    cluster.partition({1}, {2, 3})
    cluster.run(1.0)
    write(cluster, 1, 8)
    lost = cluster.put(1, "lost")
    cluster.run(0.3)
    write(cluster, 2, 2, prefix="g")
    cluster.heal()
    assert cluster.run_until(cluster.settled, 10.0)
    assert lost.operation.since > cluster.replica(2).state.index
    again = cluster.propose(2, lost.operation)
    fresh = cluster.put(2, "fresh")
    cluster.run(0.3)
    assert again.unknown
    assert cluster.replica(3).state.get("lost") is None
    assert fresh.result is not None
    assert fresh.result.ok


def test_repeated_write_reports_its_holders():
    """The outcome of a repeated write names the nodes that have the write on disk."""
    cluster = settled()
    operation = cluster.put(1, "a").operation
    cluster.run(0.3)
    replica = cluster.replica(2)
    replica.propose(operation, cluster.now)
    outcome = replica.next_event()
    assert isinstance(outcome, Outcome)
    assert (outcome.repeated, outcome.durable_on) == (True, (1, 2, 3))


def test_refusal_distinguishes_missing_and_negative_verdicts():
    """Before the quorum verdict, a refusal gives the changing membership as the reason; afterwards, the verdict's
    reason."""
    cluster = settled()
    replica = cluster.replica(1)
    assert replica.write_refusal() is None
    ring = RingId(100, 1, 7)
    replica.on_configuration(ConfigurationChange(True, ring, (1,), transitional_members=(1,)), cluster.now)
    assert "the cluster membership is changing" in str(replica.write_refusal())
    replica.set_quorate(False, cluster.now, "1 of 3 votes, 2 needed")
    assert str(replica.write_refusal()) == "this node is not quorate: 1 of 3 votes, 2 needed"


def test_leaving_node_answers_all_writes():
    """On a node that is leaving, pending writes have an unknown outcome and new ones are refused."""
    cluster = settled()
    replica = cluster.replica(1)
    under_way, late = put("a"), put("b")
    replica.propose(under_way, cluster.now)
    replica.start_read(1, cluster.now)
    replica.prepare_leave(cluster.now)
    with pytest.raises(Refused, match="this node is leaving the cluster"):
        replica.propose(late, cluster.now)
    assert replica.has_pending
    replica.on_left(cluster.now)
    assert not replica.has_pending
    told = []
    while (event := replica.next_event()) is not None:
        told.append(event)
    assert Outcome(under_way, None, "this node is leaving the cluster") in told
    assert ReadFailed(1, "this node is leaving the cluster") in told


def test_number_of_pending_writes_is_limited():
    """A write beyond the limit for pending writes is refused with QueueFull."""
    cluster = settled(settings=StoreSettings(max_pending=3))
    replica = cluster.replica(1)
    for number in range(3):
        replica.propose(Operation(bytes([number]) * 16, Kind.PUT, "a", writer=1), cluster.now)
    with pytest.raises(QueueFull):
        replica.propose(Operation(b"x" * 16, Kind.PUT, "a", writer=1), cluster.now)
