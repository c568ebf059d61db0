"""Tests a cluster with an arbiter, which records who has the newest writes.

See docs/reference/quorum.md, "With an arbiter".
"""

from __future__ import annotations

import pytest

from tests.sim.arbiter.setup import COROSYNC, ArbiterSetup
from tests.sim.history import Call
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story
from transport.ids import NodeId

RESTARTED = 20.0  # seconds after a restart of the arbiter until a node certainly has its vote


def with_arbiter(story: Story, nodes: int = 2, **more: object) -> StoryCluster:
    """Return a running cluster with an arbiter, which has one vote."""
    s = story(nodes, device=True, device_votes=1, **more)  # type: ignore[arg-type]
    s.formed()
    s.run(1.0)
    return s


def continues(s: StoryCluster, node: NodeId) -> None:
    """Wait until the arbiter votes for `node`. After a restart, it waits until earlier votes have certainly ended."""
    s.until(lambda: s.quorate() == {node}, f"a vote for node {node}", within=RESTARTED)
    s.ready(node)


def alone(s: StoryCluster, node: NodeId = 1, seconds: float = 2.0) -> None:
    """Split two nodes so that `node` continues with the arbiter's vote."""
    s.arbiter.cut(3 - node)
    s.split([1], [2])
    s.run(seconds)
    assert s.quorate() == {node}


def write_alone(s: StoryCluster, node: NodeId = 1) -> Call:
    """Split two nodes, and return a write of `node`, which the other one lacks."""
    alone(s, node)
    return s.acked(node, "x")


def reconnect(s: StoryCluster) -> None:
    """Heal all connections between the nodes and to the arbiter."""
    s.heal()
    s.arbiter.reconnect()


def nobody_continues(s: StoryCluster, reason: str = "") -> None:
    """Check that no running node gets the arbiter's vote. reason: part of the explanation of node 2."""
    s.run(8.0)
    assert s.quorate() == set()
    assert reason in s.why_read_only(2)


def test_the_survivor_continues_within_two_seconds(story: Story) -> None:
    """After a power failure of one node, the other one has the arbiter's vote and half of the data."""
    s = with_arbiter(story)
    s.power_off(2)
    s.run(2.0)
    call = s.acked(1, "x")
    assert (s.kind(1), s.held_only_by(1)) == ("narrow", {1})
    s.formed(2)
    assert (s.on_disk(call), s.kind(1)) == ({1, 2}, "majority")


def survive_deaf_node(s: StoryCluster, deaf: NodeId) -> None:
    """Drop all packets on their way to one of two nodes. The other node must continue."""
    healthy = 3 - deaf
    s.cut((healthy, deaf))
    s.arbiter.to_node[deaf].cut += 1
    s.until(lambda: s.ring(healthy) == {healthy} and s.writable(healthy), f"node {healthy} alone", within=4.0)
    call = s.acked(healthy, "x")
    s.run(3.0)
    assert s.quorate() == {healthy}
    reconnect(s)
    s.formed()
    assert s.visible(call) == {1, 2}


def test_a_node_that_receives_nothing_does_not_stop_the_other(story: Story) -> None:
    """The tie breaker favors node 1, and its messages still reach the arbiter. It would never learn that it has won."""
    survive_deaf_node(with_arbiter(story), 1)


@pytest.mark.full
@pytest.mark.parametrize("deaf", [1, 2])
@pytest.mark.parametrize("setup", [ArbiterSetup(), ArbiterSetup(delay=0.1), ArbiterSetup(COROSYNC)])
def test_either_node_may_stop_receiving_at_any_moment(story: Story, setup: ArbiterSetup, deaf: NodeId) -> None:
    """The fault begins at different times between two heartbeats."""
    s = with_arbiter(story, arbiter=setup)
    for step in range(4):
        s.run(3.0 + 0.13 * step)
        survive_deaf_node(s, deaf)


def test_the_arbiter_is_away_when_a_node_dies(story: Story) -> None:
    """Without the arbiter, one of two nodes has no quorum. It continues as soon as the arbiter returns."""
    s = with_arbiter(story)
    s.arbiter.kill()
    s.kill(2)
    s.run(3.0)
    assert s.quorate() == set()
    s.refused(1, "x")
    s.arbiter.start()
    continues(s, 1)
    s.acked(1, "x")


def test_the_arbiter_goes_away_while_one_node_is_alone(story: Story) -> None:
    """The vote ends, and writes stop. The record keeps the other node out, which lacks these writes."""
    s = with_arbiter(story)
    call = write_alone(s)
    s.arbiter.kill()
    s.run(2.0)
    assert s.quorate() == set()
    s.kill(1)
    s.arbiter.reconnect()
    s.arbiter.start()
    nobody_continues(s, "the newest writes are on node 1,")
    s.heal()
    s.formed(1)
    assert s.on_disk(call) == {1, 2}


def test_two_nodes_need_no_arbiter_while_both_are_up(story: Story) -> None:
    """Writes continue without the arbiter. If a node fails then, the other one has all of them, and gets the vote."""
    s = with_arbiter(story)
    s.arbiter.kill()
    s.run(3.0)
    call = s.acked(1, "x")
    assert s.lapses() == 0
    s.power_off(1)
    s.run(2.0)
    assert s.quorate() == set()
    s.arbiter.start()
    continues(s, 2)
    s.until(lambda: s.visible(call) == {2}, "the write", within=0.02)  # its commit may be known only with the new epoch
    s.acked(2, "y")


@pytest.mark.slow
def test_an_empty_arbiter_votes_for_no_half(story: Story) -> None:
    """It cannot know which node has the newest writes. Once both have been together, it knows."""
    s = with_arbiter(story)
    write_alone(s)
    s.kill(1)
    s.arbiter.reconnect()
    s.arbiter.replace()
    nobody_continues(s, "the arbiter does not know this cluster")
    s.heal()
    s.formed(1)
    s.run(1.0)
    s.power_off(1)
    s.run(2.0)
    s.acked(2, "y")


def outlive_the_record(s: StoryCluster) -> Call:
    """Pause node 2 until node 1 has written and failed, and the arbiter has lost its record. Return the write."""
    s.set_token(2000, at=1)  # long enough to reach the arbiter before the next ring forms
    s.run(1.0)
    s.stage.hosts[2].pause()
    s.until(lambda: s.ring(1) == {1}, "a ring without node 2")
    s.ready(1)
    call = s.acked(1, "x")
    s.power_off(1)
    s.arbiter.replace()
    return call


@pytest.mark.slow
def test_a_paused_node_does_not_continue_with_an_empty_arbiter(story: Story) -> None:
    """Node 2 still knows the ring of both nodes. It learns only after reaching the arbiter that this ring has ended."""
    s = with_arbiter(story)
    call = outlive_the_record(s)
    s.stage.hosts[2].resume()
    nobody_continues(s, "the arbiter does not know this cluster")
    s.formed(1)
    assert s.on_disk(call) == {1, 2}


@pytest.mark.slow
def test_a_node_without_a_lease_reports_no_ring(story: Story) -> None:
    """Its ring may no longer exist, so the report would wrongly say that both nodes are together."""
    s = with_arbiter(story)
    outlive_the_record(s)
    s.stage.hosts[2].resume()
    s.until(lambda: bool(s.rings_at_arbiter()), "a report")
    assert s.rings_at_arbiter() == [{2}]


def test_an_arbiter_is_set_up_after_the_tree_was_mounted(story: Story) -> None:
    """Each of the two needs a higher store level, and no new ring forms in between."""
    s = story(2, device=True, device_votes=1, administered=("option",))
    s.postpone_arbiter()
    s.formed()
    s.mount(1, 2)
    s.run(0.5)
    s.set_up_arbiter(at=1)
    s.run(2.0)
    s.power_off(2)
    s.run(2.0)
    s.acked(1, "x")


def test_one_node_survives_a_restart_of_the_arbiter(story: Story) -> None:
    """The vote outlasts the connection, and the record shows who had it."""
    s = with_arbiter(story)
    s.power_off(2)
    s.run(2.0)
    s.arbiter.kill()
    s.run(0.3)
    s.arbiter.start()
    s.run(3.0)
    assert s.lapses(1) == 1  # only when node 2 failed
    s.acked(1, "x")


def test_late_replies_of_the_arbiter(story: Story) -> None:
    """The vote of a node that is alone expires, but the connection lasts. The vote counts again with the next reply."""
    s = with_arbiter(story)
    s.power_off(2)
    s.run(2.0)
    path = s.arbiter.to_node[1]
    path.extra = 1.3
    s.run(0.6)
    path.extra = 0.0
    s.until(lambda: s.quorate() == set(), "the end of the vote")
    continues(s, 1)
    s.acked(1, "x")


@pytest.mark.slow
def test_the_only_disk_with_the_newest_writes_is_replaced(story: Story) -> None:
    """Two nodes are present, and one disk is empty. The other tree must not be opened, because it lacks writes."""
    s = with_arbiter(story)
    call = write_alone(s)
    s.lose_disk(1)
    reconnect(s)
    s.start(1)
    s.run(8.0)
    assert (s.writable(1), s.writable(2)) == (False, False)
    assert "the newest writes were on node 1, whose store is damaged or missing" in s.why_read_only(2)
    assert s.recover(2) == ""
    s.formed()
    assert s.on_disk(call) == set()


def test_a_replaced_disk_does_not_matter_if_the_other_node_has_everything(story: Story) -> None:
    """Node 2 has caught up after node 1 was alone. Its proof is newer than the arbiter's record."""
    s = with_arbiter(story)
    call = write_alone(s)
    reconnect(s)
    s.formed()
    s.lose_disk(1)
    s.run(2.0)
    s.acked(2, "y")
    s.formed(1)
    assert s.on_disk(call) == {1, 2}


def test_one_node_continues_after_a_power_failure_of_both(story: Story) -> None:
    """Both have all writes, so the arbiter votes for the one that returns first."""
    s = with_arbiter(story)
    call = s.acked(1, "x")
    s.run(0.1)
    s.power_off(1, 2)
    s.run(1.0)
    s.start(2)
    s.run(8.0)
    assert s.visible(call) == {2}
    s.acked(2, "y")


def test_a_vote_without_a_write_also_counts(story: Story) -> None:
    """Node 1 gets the vote and fails before it writes. The arbiter cannot know that, so node 2 waits for it."""
    s = with_arbiter(story)
    alone(s)
    s.power_off(1)
    s.arbiter.reconnect()
    nobody_continues(s)
    s.heal()
    s.formed(1)


def test_a_node_that_has_not_caught_up_does_not_continue(story: Story) -> None:
    """Node 2 is in the ring of node 1 again, but its disk does not have the newest writes when node 1 fails."""
    s = with_arbiter(story)
    write_alone(s)
    s.hang_disk(2)
    reconnect(s)
    s.settled([1, 2])
    s.run(0.3)
    s.power_off(1)
    s.hang_disk(2, hung=False)
    nobody_continues(s)


@pytest.mark.slow
def test_a_failure_at_any_moment_of_a_return_loses_no_write(story: Story) -> None:
    """A node crashes while the other one catches up. The rest of the cluster may continue only with all writes."""
    s = with_arbiter(story)
    write_alone(s)
    with s.each_crash(sample=12):
        reconnect(s)
        s.settled([1, 2])
        s.ready(1, 2)
    s.run(6.0)
    for node in s.quorate():
        s.ended(s.write(node, "y"))
    s.formed()


def test_the_record_is_on_disk_before_the_vote(story: Story) -> None:
    """The arbiter loses power while it writes the record. Nobody has its vote yet."""
    s = with_arbiter(story)
    s.arbiter.slow = 1000.0
    s.split([1], [2])
    s.run(2.0)
    assert s.quorate() == set()
    s.arbiter.kill(power=True)
    s.arbiter.slow = 1.0
    s.run(1.0)
    s.arbiter.start()
    s.until(lambda: len(s.quorate()) == 1, "a vote for one node", within=RESTARTED)
    s.ready(*s.quorate())
    s.acked(min(s.quorate()), "x")


def test_the_arbiter_prefers_the_node_with_the_newest_writes(story: Story) -> None:
    """The tie breaker favors node 1, but only node 2 has the newest writes."""
    s = with_arbiter(story)
    write_alone(s, 2)
    s.arbiter.reconnect()
    s.run(4.0)
    assert s.quorate() == {2}
    s.arbiter.kill()
    s.run(2.0)
    s.arbiter.start()
    s.run(8.0)
    assert s.quorate() == {2}


@pytest.mark.slow
def test_a_recovery_is_recorded_by_the_arbiter(story: Story) -> None:
    """After node 2 was made authoritative, the arbiter does not vote for node 1, although it had the newest writes."""
    s = with_arbiter(story, administered=("set-expected",))
    call = write_alone(s)
    s.kill(1)
    s.arbiter.reconnect()
    s.run(6.0)
    assert s.recover(2) == ""
    ours = s.acked(2, "y")
    s.kill(2)
    s.start(1)
    nobody_continues(s)
    s.heal()
    s.formed(2)
    assert (s.on_disk(ours), s.quarantined(call)) == ({1, 2}, {1})


@pytest.mark.slow
def test_halves_of_four_nodes(story: Story) -> None:
    """One half gets the vote. Later, any three nodes continue, or the half that has the newest writes."""
    s = with_arbiter(story, 4)
    s.split([1, 2], [3, 4])
    s.run(2.0)
    assert s.quorate() == {1, 2}
    call = s.acked(2, "x")
    s.split([1], [2, 3, 4])
    s.run(2.5)
    assert s.quorate() == {2, 3, 4}
    assert s.visible(call) >= {2, 3, 4}
    later = s.acked(4, "y")
    s.split([1, 2], [3, 4])
    s.run(2.5)
    assert s.quorate() in ({1, 2}, {3, 4})
    assert s.visible(later) >= s.quorate()


@pytest.mark.slow
def test_writes_of_a_half_win_against_an_unacknowledged_tail(story: Story) -> None:
    """Nodes 1 and 4 write with the arbiter's vote. Nodes 2 and 3 have one more write of the majority before, which the
    others have not received."""
    s = with_arbiter(story, 4)
    rule = s.lose(lambda m: m.sender == 2 and m.receiver in (1, 4) and m.kind == "multicast", times=None)
    tail = s.write(2, "x")
    s.until(lambda: s.on_disk(tail) == {2, 3}, "a write on two disks")
    s.power_off(2, 3)
    rule.left = 0
    s.settled([1, 4])
    s.run(1.0)
    call = s.acked(1, "y")
    s.power_off(4)
    s.formed(2, 3)
    assert (s.visible(call), s.visible(tail), s.quarantined(tail)) == ({1, 2, 3}, set(), {2, 3})


@pytest.mark.slow
def test_a_failed_disk_of_a_half_stops_its_writes(story: Story) -> None:
    """The arbiter's record names both nodes of the half, so both disks must have every write."""
    s = with_arbiter(story, 4)
    s.split([1, 2], [3, 4])
    s.run(2.0)
    s.acked(1, "x")
    s.fill_disk(2)
    call = s.write(1, "y")
    s.run(3.0)
    assert call.outcome != "acked"
    s.fill_disk(2, full=False)
    s.until(lambda: s.writable(1), "writes")
    s.acked(1, "z")


@pytest.mark.full
def test_the_nodes_know_of_the_arbiters_disk_before_they_need_it(story: Story) -> None:
    """They learn of its failure within 35 s and of its repair within 5 s, and keep the vote meanwhile."""
    s = with_arbiter(story)

    def known() -> set[bool | None]:
        return {answer.can_write if (answer := s.arbiter_answer(node)) else None for node in (1, 2)}

    assert known() == {True}
    for failure in ("broken", "hung"):
        setattr(s.arbiter, failure, True)
        s.until(lambda: known() == {False}, "the report of the failure", within=35.5)
        s.arbiter.repair_disk()
        s.until(lambda: known() == {True}, "the report of the repair", within=5.5)
    assert s.lapses() == 0
    s.power_off(2)
    s.run(2.0)
    s.acked(1, "x")


@pytest.mark.slow
def test_one_connection_to_the_arbiter_is_enough_for_a_half(story: Story) -> None:
    """The vote counts for the whole ring, also for members that cannot reach the arbiter."""
    s = with_arbiter(story, 4)
    s.arbiter.cut(2, 3, 4)
    s.run(3.0)
    s.split([1, 2], [3, 4])
    s.until(lambda: s.quorate() == {1, 2}, "a vote for the half with a connection")
    s.ready(1, 2)
    s.acked(2, "x")


@pytest.mark.slow
def test_less_than_half_of_the_data_never_continues(story: Story) -> None:
    """With the votes of `lms`, one of four nodes could be quorate, but may lack acknowledged writes of the others."""
    s = story(4, device=True, device_votes=3, arbiter=ArbiterSetup(algorithm="lms"))
    s.formed()
    s.run(1.0)
    s.power_off(3, 4)
    s.run(2.5)
    s.acked(1, "x")
    s.power_off(2)
    s.run(4.0)
    s.refused(1, "y")


@pytest.mark.slow
def test_the_arbiter_is_reached_by_one_node_only(story: Story) -> None:
    """At no moment are both halves quorate, whichever of them loses its connection to the arbiter (checked as Q4)."""
    s = with_arbiter(story)
    for node in (1, 2, 1):
        alone(s, node, 6.0)
        s.acked(node, "x")
        reconnect(s)
        s.formed()
        s.run(0.5)


def test_a_distant_arbiter(story: Story) -> None:
    """With a slow line, the heartbeats are longer. The survivor waits longer, and no vote ends too late."""
    s = with_arbiter(story, arbiter=ArbiterSetup(delay=0.4))
    s.run(8.0)
    s.power_off(2)
    s.run(4.0)
    s.acked(1, "x")


def test_a_corosync_qnetd_votes_for_a_survivor(story: Story) -> None:
    """An arbiter without a record suffices while a node knows that nobody else can have had the vote."""
    s = with_arbiter(story, arbiter=ArbiterSetup(COROSYNC))
    call = s.acked(1, "x")
    s.run(0.5)
    s.power_off(1)
    s.run(4.0)
    assert s.visible(call) == {2}
    s.acked(2, "y")


def test_after_a_power_failure_a_corosync_qnetd_is_not_enough(story: Story) -> None:
    """Nobody knows if the absent node has newer writes, so both must return."""
    s = with_arbiter(story, arbiter=ArbiterSetup(COROSYNC))
    s.power_off(1, 2)
    s.start(1)
    s.run(6.0)
    s.refused(1, "x")
    assert "after a power cut both nodes must return" in s.why_read_only(1)
    s.formed(2)


@pytest.mark.slow
def test_a_corosync_qnetd_with_lms_votes_for_no_half(story: Story) -> None:
    """With the algorithm `lms`, it gives its votes to nodes 2 and 4 without informing nodes 1 and 3, which had them.
    More than half of the data is needed then."""
    setup = ArbiterSetup(COROSYNC, algorithm="lms", tie_breaker="highest")
    s = story(4, device=True, device_votes=3, arbiter=setup)
    s.formed()
    s.run(1.0)
    s.split([1, 2, 3], [4])
    s.run(2.0)
    s.split([1, 3], [2], [4])
    s.run(1.5)
    s.split([1, 3], [2, 4])
    s.run(2.0)
    for node in (1, 2):
        s.refused(node, "x")
        assert "can vote for both halves" in s.why_read_only(node)
