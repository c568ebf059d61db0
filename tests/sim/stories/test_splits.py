"""Tests partitions of the network: which part may continue, and how all nodes form one cluster again."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story


def test_an_even_split_of_four(story: Story) -> None:
    """With 2 of 4 votes neither half may write (Q1). Both can be read, and no write is lost."""
    s = story(4)
    s.formed()
    before = s.acked(1, "x")
    s.run(0.1)  # all four nodes learn that it is committed
    assert s.visible(before) == {1, 2, 3, 4}
    s.split([1, 2], [3, 4])
    s.run(2.0)
    assert s.quorate() == set()
    assert "2 of 4 votes, 3 needed" in s.verdict(1)
    s.refused(1, "x")
    s.refused(4, "x")
    assert s.visible(before) == {1, 2, 3, 4}
    s.heal()
    s.converges()
    assert s.visible(before) == s.on_disk(before) == {1, 2, 3, 4}


def test_the_leader_of_a_merge_has_the_older_state(story: Story) -> None:
    """A majority's log leads, even if it is far shorter than another one."""
    s = story(3, administered=("set-expected",))
    s.formed()
    s.split([1], [2, 3])
    s.settled([1], [2, 3])
    s.run(1.0)
    assert s.quorate() == {2, 3}
    kept = s.acked(2, "x")
    assert s.expected(1, 1) == ""
    s.run(0.5)
    lost = [s.acked(1, "x") for _ in range(20)]
    assert s.revision(1) > s.revision(2)
    s.heal()
    s.formed()
    assert s.leader(1) in {2, 3}
    assert s.visible(kept) == {1, 2, 3}
    assert all(s.quarantined(call) == {1} for call in lost)


def test_all_are_alone_and_the_last_has_the_older_state(story: Story) -> None:
    """No primary opens without quorum, not even a read-only one (Q5).

    All three nodes are cut off from each other, and the one with the highest id is missing what the other two have.
    """
    s = story(3)
    s.formed()
    s.split([1, 2], [3])
    s.settled([1, 2], [3])
    s.ready(1, 2)
    kept = [s.acked(1, "x"), s.acked(2, "y")]
    s.split([1], [2], [3])
    s.settled([1], [2], [3])
    s.run(1.0)
    assert s.kind(1) is s.kind(2) is s.kind(3) is None
    s.split([1], [2, 3])
    s.settled([1], [2, 3])
    s.ready(2, 3)
    s.run(0.1)
    assert all(s.visible(call) >= {2, 3} for call in kept)


@pytest.mark.slow
def test_an_asymmetric_link(story: Story) -> None:
    """A ring needs connections in both directions, so a node that one member cannot receive stays out (L4)."""
    s = story(3)
    s.formed()
    s.cut((3, 1))
    s.settled([1, 2], [3])
    s.run(3.0)
    s.settled([1, 2], [3])
    assert s.quorate() == {1, 2}
    s.acked(2, "x")
    s.refused(3, "x")
    s.heal()
    s.formed()
    assert s.on_disk(s.acked(3, "y")) >= {3}


@pytest.mark.slow
def test_a_message_lost_with_its_sender(story: Story) -> None:
    """A write that only a minority received is quarantined after the merge, and a client's retry applies it once.

    Nodes 1, 2 and 4 lose a message together with its sender, node 3, while 3 and 5 deliver it (O1 to O4). The majority
    does have the next message. Nodes 3 and 5 log both and acknowledge neither.
    """
    s = story(5)
    s.formed()
    s.acked(1, "x")
    s.run(0.1)
    lost = s.lose(lambda m: m.kind == "multicast" and m.author == 3 and m.receiver in {1, 2, 4}, times=None)
    theirs = s.write(3, "y")
    s.until(lambda: s.on_disk(theirs) == {3, 5}, "the message at node 5")
    ours = s.write(1, "z")
    s.until(lambda: s.on_disk(ours) >= {3, 5}, "the message behind it")
    assert {m.receiver for m in lost.dropped} == {1, 2, 4}
    s.split([1, 2, 4], [3, 5])
    s.run(0.01)  # messages already on their way still arrive
    lost.left = 0
    assert s.on_disk(ours) == {3, 5}
    s.settled([1, 2, 4], [3, 5])
    s.unknown(theirs)
    assert s.ended(ours).outcome == "acked"
    assert (s.quorate(), s.visible(theirs)) == ({1, 2, 4}, set())
    s.heal()
    s.formed()
    s.run(0.1)  # until their disks have recorded that it was dropped
    assert s.quarantined(theirs) == {3, 5}
    assert s.on_disk(theirs) == set()
    assert s.retry(theirs, 3).outcome == "acked"
    s.run(0.1)
    assert s.visible(ours) == s.visible(theirs) == {1, 2, 3, 4, 5}


@pytest.mark.slow
def test_what_is_delivered_behind_a_gap_is_not_logged(story: Story) -> None:
    """Messages delivered after a gap are not logged, so that they cannot outrank an acknowledged write (S1).

    Nodes 1, 2 and 4 of five acknowledge a write that 3 and 5 are missing, and die. What 3 wrote after that gap is
    delivered to 3 and 5 after the transitional event. If they logged it, their logs would be longer than that of node
    4, which returns, and would lead without the acknowledged write.
    """
    s = story(5)
    s.formed()
    s.acked(2, "x")
    s.run(0.1)
    gap = s.lose(lambda m: m.author == 1 and m.kind == "multicast" and m.receiver in {3, 5}, times=None)
    tail = s.lose(lambda m: m.author == 3 and m.kind == "multicast" and m.receiver in {1, 2, 4}, times=None)
    kept = s.acked(1, "y")
    behind = [s.write(3, "z"), s.write(3, "z")]
    s.run(0.03)
    assert s.on_disk(kept) == {1, 2, 4} and not any(s.on_disk(call) for call in behind)
    s.kill(1, 2, 4)
    s.settled([3, 5])
    gap.left = tail.left = 0
    s.run(0.1)
    s.start(4)
    s.settled([3, 4, 5])
    s.ready(3, 4, 5)
    s.run(0.1)
    assert s.visible(kept) == {3, 4, 5}


@pytest.mark.full
def test_needed_nodes_that_could_not_form_a_ring_try_again_soon(story: Story) -> None:
    """Two of three nodes that could not agree on a ring for half a minute have quorum soon after the fault ends."""
    s = story(3)
    s.formed()
    s.power_off(2)
    s.settled([1, 3])
    for seconds in (20.0, 30.0, 40.0):
        rule = s.lose(lambda m: m.receiver == 3 and m.kind in {"join", "commit"}, times=None)
        s.pause(3, 1.0)
        s.run(seconds)
        assert s.quorate() == set()
        rule.left = 0
        s.until(lambda: s.quorate() == {1, 3}, "quorum", within=2.0)
