"""Tests a node with many writers, whose writes are sent in groups."""

from __future__ import annotations

from tests.sim.stories.story import Story


def test_the_last_writers_of_a_crowd_do_not_wait_for_ever(story: Story) -> None:
    """Each write has its own outcome, in the order of arrival, also across a change of the ring."""
    s = story(3)
    s.formed()
    for turn in range(2):
        calls = [s.write(1, f"x{turn}", expected=0) for _ in range(8)]
        if turn:
            s.kill(3)
        assert [s.ended(call).outcome == calls[0].outcome for call in calls] == [True] + [False] * 7
        s.acked(1, "y")
