"""Tests manual recovery: the majority is lost, and an operator chooses the authoritative copy."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story


def test_the_recovered_copy_leads_when_the_dead_come_back(story: Story) -> None:
    """The recovered copy leads when the lost nodes return, and their own writes are quarantined (S1, S5).

    Two of three nodes acknowledged a write without the third, and died. The third is recovered and continues.
    """
    s = story(3, administered=("set-expected",))
    s.formed()
    common = s.acked(1, "common")
    s.split([1], [2, 3])
    s.settled([1], [2, 3])
    s.ready(2, 3)
    theirs = s.acked(2, "theirs")
    s.run(0.1)
    s.kill(2, 3)
    assert s.expected(1, 1) == ""
    s.ready(1)
    narrow = s.acked(1, "narrow")
    assert s.kind(1) == "narrow"
    assert s.recover(1) == ""
    assert (s.kind(1), s.voter_set(1), s.era(1)) == ("majority", {1}, 1)
    later = s.acked(1, "later")
    s.heal()
    s.formed()
    assert s.visible(common) == s.visible(narrow) == s.visible(later) == {1, 2, 3}
    assert s.visible(theirs) == set()
    assert s.quarantined(theirs) == {2, 3}
    s.until(lambda: s.voter_set(1) == {1, 2, 3}, "data on all again")


@pytest.mark.slow
def test_the_store_belongs_to_who_is_left_once_the_dead_are_removed(story: Story) -> None:
    """After the lost nodes have been removed, the store belongs to the remaining ones.

    Two of five nodes are left, and one more joins. Then any of the three may fail, including the one that was
    recovered.
    """
    s = story(5, administered=("set-expected", "remove", "add"))
    s.formed()
    s.kill(3, 4, 5)
    s.settled([1, 2])
    s.run(0.1)
    assert s.expected(1, 2) == ""
    s.ready(1, 2)
    assert s.recover(1) == ""
    s.remove(3, 4, 5, at=1)
    s.until(lambda: s.voter_set(2) == {1, 2}, "data on both")
    s.add(6, at=1)
    s.until(lambda: s.voter_set(2) == {1, 2, 6}, "data on three")
    s.kill(1)
    s.settled([2, 6])
    s.ready(2, 6)
    s.acked(6, "x")


def test_a_majority_is_not_overruled(story: Story) -> None:
    """A recovery is refused if a majority exists, and the ring does not change."""
    s = story(3)
    s.formed()
    ring = s.ring_id(1)
    assert "nothing to recover" in s.recover(1)
    assert s.ring_id(1) == ring


@pytest.mark.slow
def test_both_sides_recovered_is_an_alarm_until_one_is_picked(story: Story) -> None:
    """If both sides of a split are recovered, writes stop when they meet, until an operator chooses one.

    Each operator wrongly assumed that the other side was lost. No rule discards either side's writes. A second recovery
    on one side quarantines the writes of the other.
    """
    s = story(4, administered=("set-expected",))
    s.formed()
    s.split([1, 2], [3, 4])
    s.settled([1, 2], [3, 4])
    for node in (1, 3):
        assert s.expected(node, 2) == ""
        s.ready(node, node + 1)
        assert s.recover(node) == ""
    left, right = s.acked(1, "left"), s.acked(3, "right")
    s.heal()
    s.settled([1, 2, 3, 4])
    s.until(lambda: all(s.alarm(node) for node in (1, 2, 3, 4)), "an alarm everywhere")
    assert not any(s.writable(node) for node in (1, 2, 3, 4))
    assert s.recover(4) == ""
    s.until(lambda: s.visible(right) == {1, 2, 3, 4}, "the history that was picked")
    assert s.visible(left) == set()
    assert s.quarantined(left) == {1, 2}


@pytest.mark.full
def test_a_crash_at_every_step_of_a_recovery(story: Story) -> None:
    """A crash at any step of a recovery leaves the recovery either complete or without effect.

    One of the two survivors crashes just before or after any message or answer of a disk. Then all five nodes are
    present again: one history leads, the other's writes are quarantined, and none are lost.
    """
    s = story(5, administered=("set-expected",))
    s.formed()
    common = s.acked(1, "common")
    s.split([1, 2], [3, 4, 5])
    s.settled([1, 2], [3, 4, 5])
    s.ready(3, 4, 5)
    theirs = s.acked(3, "theirs")
    s.run(0.1)
    s.kill(3, 4, 5)
    assert s.expected(1, 2) == ""
    s.ready(1, 2)
    ours = s.acked(2, "ours")
    with s.each_crash(sample=10):
        assert s.recover(1) == ""
        s.until(lambda: s.voter_set(2) == {1, 2}, "data on both")
    s.heal()
    s.formed()
    s.run(0.1)
    assert s.visible(common) == {1, 2, 3, 4, 5}
    led, other = (ours, theirs) if s.era(3) else (theirs, ours)
    assert s.visible(led) == {1, 2, 3, 4, 5}
    assert s.visible(other) == set() and s.quarantined(other)


def test_the_highest_number_seen_does_not_bind_who_is_left_for_good(story: Story) -> None:
    """Declaring the other nodes permanently lost overrides the tracked expected votes, even after a restart.

    With expected_votes_tracking, the highest number of expected votes is on disk, and operators cannot otherwise set a
    lower one.
    """
    s = story(3, administered=("set-expected", "remove"), expected_votes_tracking=True)
    s.formed()
    s.kill(2, 3)
    s.settled([1])
    s.run(0.1)
    assert "highest value seen" in s.expected(1, 1)
    assert s.expected(1, 1, for_good=True) == ""
    s.ready(1)
    assert s.recover(1) == ""
    s.remove(2, 3, at=1)
    s.run(0.1)
    s.kill(1)
    s.start(1)
    s.ready(1)
    s.acked(1, "x")
