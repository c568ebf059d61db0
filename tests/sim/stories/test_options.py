"""Tests options of the quorum section: last_man_standing and tie breakers (docs/reference/quorum.md)."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story


@pytest.mark.slow
def test_last_man_standing_down_to_one(story: Story) -> None:
    """With a tie breaker, a cluster of five nodes can shrink to one, one node at a time.

    Members that stay quorate for the window lower expected votes. The set of data nodes follows, so each store except
    the last node's has a majority.
    """
    s = story(5, last_man_standing=True, last_man_standing_window=0.5, auto_tie_breaker="lowest", wait_for_all=True)
    s.formed()
    for killed in (5, 4, 3):
        s.kill(killed)
        s.run(2.5)
        left = set(range(1, killed))
        assert s.quorate() == left
        assert (s.kind(1), s.voter_set(1)) == ("majority", left)
        s.acked(killed - 1, "x")
    s.kill(2)
    s.run(2.5)
    assert s.quorate() == {1}
    last = s.acked(1, "x")
    assert s.on_disk(last) == {1}
    s.formed(2, 3, 4, 5)
    s.run(0.01)  # until the last node knows what is committed
    assert s.visible(last) == {1, 2, 3, 4, 5}


def test_last_man_standing_stops_at_two(story: Story) -> None:
    """Without a tie breaker, three nodes survive one loss. Then 2 of 2 votes are needed."""
    s = story(3, last_man_standing=True, last_man_standing_window=0.5, wait_for_all=True)
    s.formed()
    s.kill(3)
    s.run(2.5)
    assert "2 of 2 votes, 2 needed" in s.verdict(1)
    s.kill(2)
    s.run(2.5)
    assert s.quorate() == set()
    s.refused(1, "x")


@pytest.mark.slow
def test_two_quorate_parts_under_last_man_standing(story: Story) -> None:
    """After splits into {1,2,3} and {4}, then into {1,2} and {3,4}, both halves are quorate. One store is narrow, so
    only one history counts."""
    s = story(4, last_man_standing=True, last_man_standing_window=0.5)
    s.formed()
    s.split([1, 2, 3], [4])
    s.run(2.5)
    assert s.quorate() == {1, 2, 3}
    s.split([1, 2], [3, 4])
    s.run(2.0)
    assert s.quorate() == {1, 2, 3, 4}
    ours, theirs = s.write(1, "x"), s.write(3, "x")
    s.ended(ours)
    s.ended(theirs)
    s.heal()
    s.formed()


def test_two_quorate_parts_under_auto_tie_breaker(story: Story) -> None:
    """After splits into {1} and {2,3,4}, then into {2,3} and {1,4}, node 1 is the lowest node that it knows. It is
    therefore quorate at the same time as {2,3}."""
    s = story(4, auto_tie_breaker="lowest", wait_for_all=False)
    s.formed()
    s.split([1], [2, 3, 4])
    s.run(2.0)
    assert s.quorate() == {2, 3, 4}
    s.split([2, 3], [1, 4])
    s.run(2.0)
    assert s.quorate() == {1, 2, 3}
    s.refused(4, "x")
    s.heal()
    s.formed()
