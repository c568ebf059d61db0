"""Tests local mode (`clusterd --local`): a node serves and writes its tree alone, then rejoins the cluster."""

from __future__ import annotations

from tests.sim.history import Call
from tests.sim.stories.story import Story


def test_all_stopped_one_repaired_alone(story: Story) -> None:
    """If no other node continued, the history written in local mode is the longest one, and all nodes adopt it."""
    s = story(3)
    s.formed()
    before = s.acked(2, "x")
    s.run(0.5)
    s.power_off(1, 2, 3)
    s.start_alone(3)
    s.ready(3)
    assert (s.kind(3), s.held_only_by(3), s.quorate()) == ("forced", {3}, {3})
    assert s.verdict(3) == "local mode: only this node's vote counts"
    repaired = s.acked(3, "y")
    s.leave(3)
    s.run(0.5)
    s.formed(3, 1)
    assert (s.leader(1), s.kind(1)) == (3, "majority")
    s.formed(2)
    s.run(0.1)
    assert s.visible(repaired) == s.visible(before) == {1, 2, 3}
    assert s.quarantined(repaired) == set()


def test_all_stopped_in_turn_the_last_one_repaired(story: Story) -> None:
    """The node that was stopped last has all acknowledged writes. It is repaired and started first
    (docs/failures/local-mode.md)."""
    s = story(3)
    s.formed()
    kept = []
    for node in (1, 2):
        kept.append(s.acked(3, f"k{node}"))
        s.leave(node)
        s.run(1.0)
    s.leave(3)
    s.run(0.5)
    s.start_alone(3)
    s.ready(3)
    kept.append(s.acked(3, "repaired"))
    s.leave(3)
    s.run(0.5)
    s.start(3)
    s.run(2.0)
    s.formed(1)
    s.formed(2)
    s.run(0.1)
    assert [s.visible(call) for call in kept] == [{1, 2, 3}] * 3


def test_the_others_went_on_meanwhile(story: Story) -> None:
    """If the other nodes continued, their history leads, and everything written in local mode is quarantined."""
    s = story(3)
    s.formed()
    before = s.acked(3, "y")
    s.leave(3)
    s.settled([1, 2])
    s.start_alone(3)
    s.ready(3)
    theirs = s.acked(1, "x")
    ours = [s.acked(3, f"k{number}") for number in range(20)]
    assert s.revision(3) > s.revision(1)
    s.leave(3)
    s.run(0.5)
    s.formed(3)
    s.run(0.1)
    assert s.visible(theirs) == {1, 2, 3}
    assert [s.quarantined(call) for call in ours] == [{3}] * 20
    assert (s.visible(before), s.quarantined(theirs)) == ({1, 2, 3}, set())


def test_a_write_this_node_never_had(story: Story) -> None:
    """A write acknowledged by the others is kept, even if the node in local mode never received it."""
    s = story(3)
    s.formed()
    s.kill(3)
    s.settled([1, 2])
    s.ready(1)
    kept = s.acked(1, "x")
    s.power_off(1, 2)
    s.start_alone(3)
    s.ready(3)
    alone = s.acked(3, "x")
    s.kill(3)
    s.formed(3, 2)
    assert (s.leader(3), s.quarantined(alone)) == (2, {3})
    s.run(0.1)
    assert s.visible(kept) == {2, 3}


def test_the_other_of_two_nodes_went_on(story: Story) -> None:
    """If the other node of two continued under the two_node rules, its history takes precedence over local mode."""
    s = story(2, two_node=True)
    s.formed()
    s.leave(1)
    s.settled([2])
    s.run(1.0)
    s.start_alone(1)
    s.ready(1)
    alone = [s.acked(1, "x") for _ in range(5)]
    theirs = s.acked(2, "x")
    assert (s.kind(1), s.kind(2)) == ("forced", "narrow")
    s.power_off(1)
    s.formed(1)
    assert s.leader(1) == 2
    assert s.quarantined(alone[-1]) == {1}
    s.run(0.1)
    assert s.visible(theirs) == {1, 2}


def test_each_half_of_two_node_went_on_before(story: Story) -> None:
    """Local mode on one side does not change which half of a split leads.

    After the split both rings have the same number, and the one with the higher representative leads.
    """
    s = story(2, two_node=True)
    s.formed()
    s.split([1], [2])
    s.run(2.0)
    assert s.ring_id(1).seq == s.ring_id(2).seq
    s.power_off(1)
    s.start_alone(1)
    s.ready(1)
    alone, theirs = s.acked(1, "x"), s.acked(2, "x")
    s.power_off(1)
    s.heal()
    s.formed(1)
    assert (s.leader(1), s.quarantined(alone), s.quarantined(theirs)) == (2, {1}, set())


def test_local_mode_again_and_again(story: Story) -> None:
    """Each session in local mode continues from the previous one, even after a power failure, and the cluster adopts
    all of them."""
    s = story(3)
    s.formed()
    s.acked(2, "x")
    s.power_off(1, 2, 3)
    written: list[Call] = []
    for _ in range(4):
        s.start_alone(2)
        s.ready(2)
        written.append(s.acked(2, f"k{len(written)}"))
        s.power_off(2)
    s.formed(2, 3)
    s.formed(1)
    s.run(0.1)
    assert [s.visible(call) for call in written] == [{1, 2, 3}] * 4


def test_an_empty_tree_begun_alone(story: Story) -> None:
    """An empty tree that was served alone after the loss of a disk is quarantined; the cluster's tree is kept."""
    s = story(3)
    s.formed()
    kept = s.acked(1, "x")
    s.power_off(3)
    s.lose_disk(3)
    s.settled([1, 2])
    s.start_alone(3)
    s.ready(3)
    alone = s.acked(3, "x")
    assert s.voter_set(3) == {3}
    s.leave(3)
    s.run(0.5)
    s.formed(3)
    s.run(0.1)
    assert s.visible(kept) == {1, 2, 3}
    assert s.quarantined(alone) == {3}


def test_an_empty_tree_begun_alone_becomes_the_clusters(story: Story) -> None:
    """A tree created in local mode before the cluster first ran is adopted once all nodes are present and none has
    another tree.

    Until then no primary opens.
    """
    s = story(3)
    s.start_alone(2)
    s.ready(2)
    alone = s.acked(2, "x")
    s.leave(2)
    s.run(0.5)
    s.start(1, 2)
    s.settled([1, 2])
    s.run(1.0)
    assert "nodes 1, 3 may have the cluster's" in s.why_read_only(1)
    s.formed(3)
    s.run(0.5)
    assert s.visible(alone) == s.voter_set(1) == {1, 2, 3}


def test_a_node_without_a_vote_can_only_be_read(story: Story) -> None:
    """A node without a vote never counted as a data node, so in local mode its data is read-only."""
    s = story(3, votes={3: 0})
    s.formed()
    kept = s.acked(1, "x")
    s.run(1.5)
    s.leave(3)
    s.run(0.5)
    s.start_alone(3)
    s.run(1.0)
    assert s.visible(kept) >= {3}
    assert "none of the voters (1, 2) is present" in s.why_read_only(3)
    s.leave(3)
    s.run(0.5)
