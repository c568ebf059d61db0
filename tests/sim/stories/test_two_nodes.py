"""Tests the loss of one of two nodes with each option of the quorum section (docs/reference/quorum.md)."""

from __future__ import annotations

from tests.sim.stories.story import Story


def test_two_nodes_without_an_option(story: Story) -> None:
    """Without options, 2 of 2 votes are needed, so the remaining node is read-only."""
    s = story(2)
    s.formed()
    before = s.acked(1, "x")
    s.kill(2)
    s.run(2.0)
    assert s.quorate() == set()
    s.refused(1, "x")
    assert s.visible(before) == {1}
    s.formed(2)
    assert s.on_disk(s.acked(2, "x")) == {1, 2}


def test_two_node(story: Story) -> None:
    """With two_node one node suffices, and its store is narrow. A node that starts alone waits for the other."""
    s = story(2, two_node=True)
    s.formed()
    s.kill(2)
    s.run(2.0)
    assert s.quorate() == {1}
    alone = s.acked(1, "x")
    assert (s.kind(1), s.held_only_by(1), s.on_disk(alone)) == ("narrow", {1}, {1})
    s.kill(1)
    s.start(2)
    s.run(3.0)
    assert s.quorate() == set()
    assert "waiting for all nodes: 1 of 2 votes present" in s.verdict(2)
    s.formed(1)
    assert s.on_disk(alone) == {1, 2}
    s.until(lambda: s.visible(alone) == {1, 2}, "it to be visible", within=0.2)
    assert s.kind(1) == "majority"


def test_both_halves_of_two_node(story: Story) -> None:
    """With two_node both halves of a split are quorate and have narrow stores.

    When they meet, the later epoch leads and the other half's writes are quarantined.
    """
    s = story(2, two_node=True)
    s.formed()
    s.split([1], [2])
    s.run(2.0)
    assert s.quorate() == {1, 2}
    ours, theirs = s.acked(1, "x"), s.acked(2, "x")
    s.heal()
    s.formed()
    leader = s.leader(1)
    kept, lost = (ours, theirs) if leader == 1 else (theirs, ours)
    assert s.visible(kept) == {1, 2}
    assert s.quarantined(lost) == {1, 2} - {leader}
    assert s.quarantined(kept) == set()


def test_two_node_without_wait_for_all(story: Story) -> None:
    """With wait_for_all off, a node that starts alone is quorate at once, with a narrow store."""
    s = story(2, two_node=True, wait_for_all=False)
    s.formed()
    before = s.acked(1, "x")
    s.power_off(1, 2)
    s.start(2)
    s.run(2.0)
    assert s.quorate() == {2}
    assert s.kind(2) == "narrow"
    assert s.visible(before) == {2}
    alone = s.acked(2, "y")
    s.formed(1)
    assert s.on_disk(alone) == {1, 2}


def test_two_nodes_with_wait_for_all(story: Story) -> None:
    """wait_for_all alone does not lower the votes needed, so one of two nodes is never quorate."""
    s = story(2, wait_for_all=True)
    s.start(1)
    s.run(2.0)
    assert "waiting for all" in s.verdict(1)
    s.formed(2)
    s.leave(2)
    s.run(1.0)
    assert s.quorate() == set()
    s.refused(1, "x")


def test_two_nodes_with_auto_tie_breaker(story: Story) -> None:
    """With auto_tie_breaker, only node 1 continues after a split, with a narrow store."""
    s = story(2, auto_tie_breaker="lowest")
    s.formed()
    s.split([1], [2])
    s.run(2.0)
    assert s.quorate() == {1}
    alone = s.acked(1, "x")
    s.refused(2, "x")
    assert s.held_only_by(1) == {1}
    s.heal()
    s.formed()
    assert (s.leader(2), s.on_disk(alone), s.quarantined(alone)) == (1, {1, 2}, set())


def test_two_nodes_with_auto_tie_breaker_highest(story: Story) -> None:
    """With auto_tie_breaker_node: highest, node 2 continues."""
    s = story(2, auto_tie_breaker="highest")
    s.formed()
    s.kill(1)
    s.run(2.0)
    assert s.quorate() == {2}
    s.formed(1)
    s.kill(2)
    s.run(2.0)
    assert s.quorate() == set()


def test_two_nodes_with_last_man_standing(story: Story) -> None:
    """last_man_standing needs a member that stays quorate for the whole window, so two nodes cannot shrink to one."""
    s = story(2, last_man_standing=True, last_man_standing_window=0.5, wait_for_all=True)
    s.formed()
    s.kill(2)
    s.run(4.0)
    assert s.quorate() == set()
    s.refused(1, "x")


def test_two_nodes_with_last_man_standing_and_tie_breaker(story: Story) -> None:
    """With both last_man_standing and auto_tie_breaker, two members can shrink to the deciding one."""
    s = story(2, last_man_standing=True, last_man_standing_window=0.5, wait_for_all=True, auto_tie_breaker="lowest")
    s.formed()
    s.kill(2)
    s.run(4.0)
    assert s.quorate() == {1}
    assert s.on_disk(s.acked(1, "x")) == {1}


def test_two_nodes_with_allow_downscale(story: Story) -> None:
    """With allow_downscale, a clean leave lowers expected votes, but not below the configured number. A crash does not
    lower them."""
    s = story(2, allow_downscale=True, expected_votes=1)
    s.formed()
    s.leave(2)
    s.run(1.0)
    assert s.quorate() == {1}
    s.acked(1, "x")
    s.formed(2)
    s.kill(2)
    s.run(2.0)
    assert s.quorate() == set()


def test_a_goodbye_under_allow_downscale_that_was_lost_first(story: Story) -> None:
    """With allow_downscale, a leaving node reports its leave in an ordered message before the goodbye, even if the
    first datagram is lost."""
    s = story(2, allow_downscale=True, expected_votes=1)
    s.formed()
    s.run(0.5)
    lost = s.lose(lambda message: message.kind == "multicast" and message.sender == 2)
    s.leave(2)
    s.run(1.0)
    assert len(lost.dropped) == 1
    assert s.quorate() == {1}


def test_two_nodes_with_expected_votes_tracking(story: Story) -> None:
    """With expected_votes_tracking, the highest number ever seen is on disk and applies to a node that starts alone."""
    s = story(2, expected_votes_tracking=True, expected_votes=1)
    s.formed()
    s.power_off(1, 2)
    s.start(1)
    s.run(2.0)
    assert s.quorate() == set()
    assert "1 of 2 votes, 2 needed" in s.verdict(1)
    s.formed(2)


def test_two_nodes_that_expect_one_vote(story: Story) -> None:
    """With expected_votes below the sum of all votes, two restarted halves are both quorate.

    Nodes that have seen both votes need both until they restart. After the restart both stores are narrow, and one
    history is quarantined.
    """
    s = story(2, expected_votes=1)
    s.formed()
    s.split([1], [2])
    s.run(2.0)
    assert s.quorate() == set()
    assert "1 of 2 votes, 2 needed" in s.verdict(1)
    s.power_off(1, 2)
    s.start(1, 2)
    s.run(2.0)
    assert s.quorate() == {1, 2}
    calls = {node: s.acked(node, "x") for node in (1, 2)}
    s.heal()
    s.formed()
    leader = s.leader(1) or 0
    assert s.visible(calls[leader]) == {1, 2}
    assert s.quarantined(calls[3 - leader]) == {3 - leader}
