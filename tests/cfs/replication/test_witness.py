"""Tests half of the data with an arbiter's vote (docs/internals/store-protocol.md, "Half of the data")."""

from __future__ import annotations

import pytest

from cfs.limits import DEVICE_LEVEL
from cfs.replication.witness import DeviceVote
from tests.cfs.arbitrated import (
    ArbitratedCluster,
    arbitrated,
    has,
    level,
    lose_disk,
    recover,
    run_alone,
    without_the_newest_writes,
    write,
)
from transport.errors import Refused
from transport.witness import Reason, WitnessAnswer, WitnessRecord


def test_survivor_writes_with_the_arbiters_vote():
    """If a node dies, the other one continues with the arbiter's vote."""
    cluster = arbitrated()
    cluster.crash(2)
    cluster.run(2.0)
    assert write(cluster, 1, "alone")
    status, survey = cluster.replica(1).status(), cluster.replica(1).survey()
    assert (status.kind, status.held_only_by) == ("narrow", (1,))
    assert (survey.outvoted, survey.ahead) == (False, ())
    cluster.finish()
    assert has(cluster, 2, "alone")


@pytest.mark.parametrize("restarts", [0, 6])
def test_stale_node_does_not_continue(restarts: int):
    """A node without the newest writes does not continue, whatever ring numbers the other one has reached."""
    cluster = arbitrated()
    cluster.crash(2)
    cluster.run(2.0)
    assert write(cluster, 1, "alone")
    for _ in range(restarts):
        cluster.crash(1)
        cluster.start(1)
        cluster.run(1.0)
    cluster.crash(1)
    cluster.start(2)
    cluster.run(3.0)
    assert write(cluster, 2, "stale") is None
    assert "the newest writes are on node 1," in cluster.replica(2).status().reason
    cluster.finish()
    assert has(cluster, 2, "alone")


@pytest.mark.slow
def test_node_with_the_newest_writes_loses_its_disk():
    """If the only holder of the newest writes returns with an empty disk, the old tree opens only after a recovery."""
    cluster = without_the_newest_writes()
    assert write(cluster, 2, "stale") is None
    assert "the newest writes were on node 1, whose store is damaged or missing" in cluster.replica(2).status().reason
    for node in (1, 2):  # node 1 has received no copy of the old tree, which would look good now
        cluster.crash(node)
        cluster.start(node)
    cluster.run(3.0)
    assert write(cluster, 2, "still stale") is None
    recover(cluster, 2)
    cluster.run(2.0)
    assert write(cluster, 2, "recovered")
    assert cluster.run_until(cluster.settled)
    assert has(cluster, 1, "recovered") and not has(cluster, 1, "alone")


def test_empty_arbiter_and_a_replaced_disk_need_an_operator():
    """If the arbiter's record and one of two disks are lost, waiting for another node would not help."""
    cluster = arbitrated(strict=False)
    assert write(cluster, 1, "both")
    cluster.run(0.5)
    cluster.crash(1)
    lose_disk(cluster, 1)
    cluster.arbiter.records.clear()
    cluster.start(1)
    cluster.run(3.0)
    assert "the store of node 1 is damaged or missing. If its writes are lost: clusterctl recover" in (
        cluster.replica(2).status().reason
    )
    recover(cluster, 2)
    assert cluster.run_until(cluster.settled)
    assert has(cluster, 1, "both")


def test_replaced_disk_is_resynced_from_the_holder():
    """If the node without the newest writes returns with an empty disk, both continue at once."""
    cluster = arbitrated()
    run_alone(cluster, 1)
    assert write(cluster, 1, "alone")
    lose_disk(cluster, 2)
    cluster.finish()
    assert has(cluster, 2, "alone")


def split_with_tail() -> ArbitratedCluster:
    """Return a cluster of four that was split while a write had reached only nodes 1 and 3."""
    for seed in range(40):
        cluster = arbitrated(4, seed=seed, delay=(0.0001, 0.02))
        cluster.arbiter.cut = {1, 3}
        cluster.put(1, "tail")
        cluster.run(0.012)
        cluster.partition({1, 3}, {2, 4})
        cluster.run(0.5)
        if [cluster.log_has(n, "tail") for n in (1, 2, 3, 4)] == [True, False, True, False]:
            return cluster
    raise AssertionError("no split at the right moment")


@pytest.mark.slow
def test_unacknowledged_tail_of_a_majority_loses():
    """Writes acknowledged by half of the data and the arbiter win over an older majority epoch's unfinished writes."""
    cluster = split_with_tail()
    for node in (1, 3):
        cluster.crash(node)
    cluster.run(2.0)
    assert write(cluster, 2, "acknowledged")
    cluster.crash(4)
    cluster.arbiter.cut.clear()
    cluster.partition({1, 2, 3}, {4})
    for node in (1, 3):
        cluster.start(node)
    cluster.run(2.0)
    assert has(cluster, 1, "acknowledged")
    cluster.finish()


@pytest.mark.slow
def test_hung_disk_of_a_holder_stops_writes():
    """If the disk of one holder fails, the other does not acknowledge writes alone, which nobody else would know."""
    cluster = arbitrated(4)
    cluster.partition({1, 2}, {3}, {4})
    cluster.run(2.0)
    assert write(cluster, 1, "both")
    cluster.nodes[2].disk.hung = True
    alone = cluster.put(1, "alone")
    cluster.run(4.0)
    assert "too few disks are writable" in cluster.put(1, "refused").refused
    assert alone.result is None
    cluster.finish()


def test_less_than_half_never_continues():
    """Even if enough votes of a device make a quarter of the data quorate, it may lack acknowledged writes."""
    cluster = arbitrated(4)
    run_alone(cluster, 1)
    cluster._call(cluster.nodes[1], lambda r: r.set_quorate(True, cluster.now))
    cluster.run(0.01)
    assert "too few usable stores: only on node 1" in cluster.put(1, "alone").refused


def test_arbiter_is_away_when_a_node_dies():
    """Without the arbiter, half of the data does not continue. It continues as soon as the arbiter is back."""
    cluster = arbitrated()
    cluster.arbiter.down = True
    assert write(cluster, 1, "both")
    run_alone(cluster, 2)
    assert write(cluster, 2, "early") is None
    cluster.arbiter.down = False
    cluster.run(2.0)
    assert write(cluster, 2, "late")


def test_arbiter_goes_away_afterwards():
    """If the arbiter fails while one node is alone, writes stop. The record still excludes the other node."""
    cluster = arbitrated()
    run_alone(cluster, 1)
    assert write(cluster, 1, "alone")
    cluster.arbiter.down = True
    cluster.run(1.0)
    assert write(cluster, 1, "without") is None
    run_alone(cluster, 2)
    cluster.arbiter.down = False
    cluster.run(2.0)
    assert write(cluster, 2, "stale") is None


def test_empty_arbiter_votes_after_both_were_together():
    """An arbiter without a record votes for no half, until it has seen more than half of the data together."""
    cluster = arbitrated()
    run_alone(cluster, 1)
    assert write(cluster, 1, "alone")
    cluster.arbiter.records.clear()
    run_alone(cluster, 2)
    assert write(cluster, 2, "stale") is None
    assert "the arbiter does not know this cluster" in cluster.replica(2).status().reason
    run_alone(cluster, 1)
    assert write(cluster, 1, "alone") is None
    cluster.start(2)
    assert cluster.run_until(cluster.settled)
    cluster.run(1.0)
    run_alone(cluster, 2)
    assert write(cluster, 2, "later")
    cluster.finish()


@pytest.mark.parametrize("survivor", [1, 2])
def test_power_failure_of_both_nodes(survivor: int):
    """After a power failure of both nodes, either one continues alone, because both have everything."""
    cluster = arbitrated()
    assert write(cluster, 1, "both")
    cluster.crash(1)
    cluster.crash(2)
    run_alone(cluster, survivor)
    assert write(cluster, survivor, "alone")
    cluster.finish()


def test_node_that_has_caught_up_continues():
    """A node that was behind continues alone once it has been in a later epoch."""
    cluster = arbitrated()
    run_alone(cluster, 1)
    assert write(cluster, 1, "alone")
    cluster.start(2)
    assert cluster.run_until(cluster.settled)
    run_alone(cluster, 2)
    assert write(cluster, 2, "later")
    cluster.finish()


def test_holder_dies_before_its_first_write():
    """The vote alone excludes the other node, because the arbiter does not see the writes."""
    cluster = arbitrated()
    cluster.crash(2)
    assert cluster.run_until(lambda: cluster.arbiter.record is not None and cluster.arbiter.record.holders == (1,))
    run_alone(cluster, 2)
    assert write(cluster, 2, "stale") is None
    cluster.finish()


def crash_while_catching_up(seed: int) -> ArbitratedCluster | None:
    """Return a cluster in which node 2 has the epoch of node 1 on disk, but not all writes of that epoch.

    Return None if node 2 crashed at another moment.
    """
    cluster = arbitrated(seed=seed)
    run_alone(cluster, 1)
    for number in range(20):
        cluster.put(1, f"f{number}")
    cluster.run(1.0)
    epoch, end = cluster.replica(1).log.epochs[-1], cluster.replica(1).log.end
    cluster.nodes[2].disk.latency = (0.05, 0.05)
    cluster.start(2)
    assert cluster.run_until(lambda: cluster.replica(2).log.end.index >= end.index)
    cluster.crash(2)
    found = cluster.nodes[2].disk.end()
    return cluster if found is not None and epoch.first_index <= found.index < end.index else None


def test_half_of_a_transfer_is_no_proof():
    """A node that received the newest epoch's record, but not all writes behind it, does not continue alone."""
    cluster = next(found for seed in range(40) if (found := crash_while_catching_up(seed)))
    run_alone(cluster, 2)
    assert write(cluster, 2, "stale") is None
    cluster.finish()


@pytest.mark.slow
def test_two_halves_of_four():
    """One half of four continues. After it, any three nodes do, and a half with one of its nodes."""
    cluster = arbitrated(4)
    cluster.partition({1, 2}, {3, 4})
    cluster.run(2.0)
    results = {node: write(cluster, node, f"from {node}") for node in (1, 3)}
    (winner,) = (node for node, result in results.items() if result)
    loser = 4 - winner
    cluster.partition({winner, loser}, {winner + 1}, {loser + 1})
    cluster.run(2.0)
    assert write(cluster, loser, "mixed half")
    cluster.partition({winner + 1, loser + 1, loser}, {winner})
    cluster.run(2.0)
    assert write(cluster, loser, "three")
    assert has(cluster, loser + 1, f"from {winner}")
    cluster.finish()


@pytest.mark.slow
def test_missing_node_is_removed():
    """While half of the data continues, a missing node can be removed, so that the rest is the whole data."""
    cluster = arbitrated(4)
    cluster.partition({1, 2}, {3}, {4})
    cluster.run(2.0)
    del cluster.votes[4]
    cluster.reload_nodes()
    cluster.run(1.0)
    assert cluster.replica(1).status().voter_set == {1: 1, 2: 1, 3: 1}
    assert write(cluster, 1, "after")
    cluster.partition({1, 3}, {2})
    cluster.run(2.0)
    assert cluster.replica(3).status().kind == "majority"
    assert has(cluster, 3, "after")


def test_recovery_needs_the_arbiters_record():
    """Without the arbiter's record of a recovery, the other node could get its vote and continue with the old data."""
    cluster = arbitrated(strict=False)
    run_alone(cluster, 1)
    assert write(cluster, 1, "alone")
    run_alone(cluster, 2)
    survey = cluster.replica(2).survey()
    assert (survey.outvoted, survey.ahead, survey.objection) == (True, (1,), "")
    with pytest.raises(Refused, match="the arbiter must record the recovery first"):
        cluster.replica(2).request_recovery(cluster.now)
    claim = cluster.replica(2).recovery_claim()
    assert claim is not None and (claim.era, claim.node) == (1, 2)
    cluster.reform(2)
    cluster.run(1.0)
    with pytest.raises(Refused, match="the cluster membership has changed"):
        cluster.replica(2).request_recovery(cluster.now, claim)
    recover(cluster, 2)
    assert write(cluster, 2, "recovered")
    run_alone(cluster, 1)
    assert write(cluster, 1, "stale") is None
    cluster.finish()
    assert has(cluster, 1, "recovered") and not has(cluster, 1, "alone")


def test_arbiter_cannot_use_up_the_eras():
    """An arbiter that claims an impossible number of recoveries does not raise the store's era."""
    cluster = arbitrated(strict=False)
    run_alone(cluster, 1)
    answer = WitnessAnswer(Reason.NO_HOLDER, WitnessRecord(era=0xFFFFFFFF))
    cluster._call(cluster.nodes[1], lambda r: r.set_device_vote(DeviceVote.NONE, cluster.now, answer))
    with pytest.raises(Refused, match="the arbiter's record of this cluster cannot be right"):
        cluster.replica(1).recovery_claim()


def test_recovery_after_the_arbiter_was_lost():
    """If the arbiter is lost for good, the operator's word is enough."""
    cluster = arbitrated(strict=False)
    run_alone(cluster, 1)
    cluster.arbiter.down = True
    cluster.run(1.0)
    cluster._call(cluster.nodes[1], lambda r: r.request_recovery(cluster.now, arbiter_lost=True))
    cluster.reform(1)
    cluster.run(1.0)
    assert cluster.replica(1).status().era == 1


def test_override_of_expected_votes_does_not_replace_the_arbiter():
    """If an operator lowers the expected votes, half of the data is quorate, but still waits for the arbiter's vote."""
    cluster = arbitrated()
    cluster.arbiter.down = True
    run_alone(cluster, 2)
    cluster._call(cluster.nodes[2], lambda r: r.set_quorate(True, cluster.now))
    cluster.run(1.0)
    assert "waiting for the arbiter's vote" in cluster.put(2, "override").refused


def test_power_failure_right_after_the_level_was_raised():
    """After a restart, the arbiter's vote counts even if the tree has not reached the log's level again."""
    cluster = ArbitratedCluster(1)
    assert cluster.run_until(lambda: cluster.settled() and level(cluster) == DEVICE_LEVEL, 5.0)
    assert cluster.run_until(lambda: cluster.arbiter.record is not None)
    cluster.crash(1)
    cluster.crash(2)
    run_alone(cluster, 1)
    assert write(cluster, 1, "alone")


@pytest.mark.parametrize("trouble", ["full", "broken", "hung"])
@pytest.mark.parametrize("noticed", [True, False])
def test_a_node_whose_disk_fails_never_wins_a_tie(trouble: str, noticed: bool):
    """The arbiter records the other node, even if no write has revealed the failure before the line is cut."""
    cluster = arbitrated()
    setattr(cluster.nodes[1].disk, trouble, True)
    if noticed:
        cluster.put(2, "revealing")
        cluster.run(2.5)
        assert cluster.replica(2).failed_disks == {1}
    cluster.arbiter.cut = {2}  # node 1 asks first
    cluster.partition({1}, {2})
    cluster.run(3.0)
    assert "node 1 cannot write to its disk" in cluster.replica(1).status().reason
    cluster.arbiter.cut = set()
    cluster.run(2.0)
    assert write(cluster, 2, "alone")
    setattr(cluster.nodes[1].disk, trouble, False)
    cluster.finish()


def test_a_half_gets_the_vote_once_its_disk_works_again():
    cluster = arbitrated()
    cluster.nodes[1].disk.full = True
    cluster.crash(2)
    cluster.run(2.0)
    cluster.nodes[1].disk.full = False
    cluster.run(2.0)
    assert write(cluster, 1, "alone")
    cluster.finish()
