"""Makes a failure happen in a half-broken cluster, and compares it with the prediction.

See docs/reference/guarantees.md, T1.
"""

from __future__ import annotations

import pytest

from clusterd.node.tolerance import ARBITER, Obstacle
from tests.sim import promised_failure
from tests.sim.arbiter.setup import COROSYNC, ArbiterSetup
from tests.sim.checkers import predictions
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story
from tests.sim.stories.test_arbiter import with_arbiter
from transport.ids import NodeId

PROBED = 31.0  # seconds until every disk has been probed


def survives(s: StoryCluster, *failed: NodeId, obstacle: Obstacle = Obstacle.VOTES) -> bool:
    """Cut the power, and return True if the writes go on. The ring of node 1 must have predicted the outcome."""
    predicted = promised_failure.predict(s.stage, sorted(s.ring(1)))
    experiment = promised_failure.fail(s.stage, predicted, failed)
    predictions.check(experiment)
    assert {each.obstacle for each in predicted.values()} == {obstacle}
    return experiment.went_on


@pytest.mark.slow
def test_a_node_and_the_arbiter_may_fail_together(story: Story) -> None:
    assert survives(with_arbiter(story, 4), 2, ARBITER)


@pytest.mark.slow
def test_an_arbiter_that_cannot_write_lets_no_node_fail(story: Story) -> None:
    s = with_arbiter(story)
    s.arbiter.broken = True
    s.run(PROBED)
    assert not survives(s, 2, obstacle=Obstacle.ARBITER_DISK)


@pytest.mark.slow
def test_an_arbiter_that_cannot_write_is_not_needed_by_a_majority(story: Story) -> None:
    s = with_arbiter(story, 4)
    s.arbiter.broken = True
    s.run(PROBED)
    assert survives(s, 2, obstacle=Obstacle.ARBITER_DISK)


def test_an_arbiter_without_a_record_lets_no_node_fail(story: Story) -> None:
    """It votes for both nodes together, but only one of them has reported that."""
    s = with_arbiter(story)
    s.arbiter.cut(2)
    s.arbiter.replace()
    s.run(5.0)
    assert not survives(s, 2, obstacle=Obstacle.ARBITER_UNREACHED)


def test_the_only_node_that_reaches_the_arbiter_may_not_fail(story: Story) -> None:
    s = with_arbiter(story)
    s.arbiter.cut(2)
    s.run(3.0)
    assert not survives(s, 1, obstacle=Obstacle.ARBITER_UNREACHED)


def test_a_corosync_qnetd_lets_a_node_fail(story: Story) -> None:
    assert survives(with_arbiter(story, arbiter=ArbiterSetup(COROSYNC)), 2)


def test_a_corosync_qnetd_with_lms_lets_no_node_fail(story: Story) -> None:
    """Its vote keeps the survivor quorate, but the store does not accept it."""
    s = with_arbiter(story, arbiter=ArbiterSetup(COROSYNC, "lms"))
    assert not survives(s, 2, obstacle=Obstacle.FOREIGN_ARBITER)


@pytest.mark.slow
def test_a_member_that_needs_more_votes_than_the_others_counts(story: Story) -> None:
    """Node 2 has restarted, so it has missed the window in which the others lowered their expected votes."""
    s = story(4, last_man_standing=True, last_man_standing_window=1.0, expected_votes=3)
    s.formed()
    s.kill(2, 3)
    s.run(0.05)
    s.start(2)
    s.run(5.0)
    assert not survives(s, 1)


@pytest.mark.slow
def test_a_full_disk_uses_up_the_spare_node(story: Story) -> None:
    """The votes of three nodes are present, but only two can write."""
    s = story(3)
    s.formed()
    s.fill_disk(3)
    s.acked(1, "x")
    s.run(1.0)
    assert not survives(s, 2, obstacle=Obstacle.DISK)


@pytest.mark.slow
def test_a_node_may_fail_if_the_one_with_the_full_disk_would_give_way(story: Story) -> None:
    """Three nodes with two disks cannot write, but the two healthy ones and the arbiter can."""
    s = with_arbiter(story, 4)
    s.fill_disk(4)
    s.acked(1, "x")
    s.run(4.0)
    assert survives(s, 2, obstacle=Obstacle.DISK)


def test_the_node_with_the_full_disk_may_fail(story: Story) -> None:
    s = story(3)
    s.formed()
    s.fill_disk(3)
    s.acked(1, "x")
    s.run(1.0)
    assert survives(s, 3, obstacle=Obstacle.DISK)
