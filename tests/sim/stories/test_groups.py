"""Tests what members of process groups experience when nodes fail, pause, return and merge.

These are the situations in which users of corosync had trouble: processes that stayed in a group after their node was
gone, nodes that were fenced because a member left and joined in one change, and clients that waited forever.
"""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story


@pytest.mark.full
def test_a_node_that_dies_while_it_joins_stays_in_no_group(story: Story) -> None:
    """Whichever step of its return fails, the members see only processes on nodes of their ring."""
    s = story(3)
    s.formed()
    s.join_group(1, 2, 3)
    s.kill(3)
    s.settled([1, 2])
    with s.each_crash(sample=15):
        s.start(3)
        s.settled([1, 2, 3])
        s.join_group(3)
    s.formed()
    s.until(lambda: s.group(1) <= {1, 2, 3}, "a view without absent nodes")


def test_members_continue_to_send_during_a_membership_change(story: Story) -> None:
    """Messages that are sent while a node dies arrive as soon as the others have a new ring."""
    s = story(3)
    s.formed()
    s.join_group(1, 2, 3)
    s.kill(3)
    sent = 0
    while s.ring(1) != {1, 2} or sent < 100:
        s.send_group(1, 2)
        s.run(0.005)
        sent += 2
    s.until(lambda: s.received(1) == s.received(2) == sent, "all messages", within=0.1)


@pytest.mark.slow
def test_a_merge_is_one_change(story: Story) -> None:
    """Members of the other part join together, so programs never see a part of them."""
    s = story(5)
    s.formed()
    s.join_group(1, 2, 3, 4, 5)
    s.split([1, 2], [3, 4, 5])
    s.settled([1, 2], [3, 4, 5])
    s.heal()
    s.settled([1, 2, 3, 4, 5])
    s.run(0.1)
    assert s.group_changes(1)[-2:] == s.group_changes(2)[-2:] == ["-3 -4 -5", "+3 +4 +5"]
    assert s.group_changes(4)[-2:] == ["-1 -2", "+1 +2"]


def test_a_paused_node_learns_that_it_was_away(story: Story) -> None:
    """Its members see all others leave and join again, because they have missed messages."""
    s = story(3)
    s.formed()
    s.join_group(1, 2, 3)
    s.pause(3, 2.0)
    s.settled([1, 2, 3])
    s.run(0.1)
    assert s.group_changes(3)[-2:] == ["-1 -2", "+1 +2"]
    assert s.group_changes(1)[-2:] == ["-3", "+3"]


def test_a_node_that_restarts_at_once_is_reported_as_gone(story: Story) -> None:
    """Its members leave before new ones with the same ids join, even if the ring never ran without the node."""
    s = story(3)
    s.formed()
    s.join_group(1, 2, 3)
    s.kill(3)
    s.start(3)
    s.until(lambda: s.ring(3) == {1, 2, 3}, "its return")
    s.join_group(3)
    assert s.group_changes(1)[-2:] == s.group_changes(2)[-2:] == ["-3", "+3"]
