"""Tests nodes that return after a power failure, after a long absence, from a minority, or after their removal."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story


def test_all_power_off_and_return_one_by_one(story: Story) -> None:
    """One of three nodes has no quorum and shows only data that is known to be committed. Two nodes continue with all
    acknowledged writes."""
    s = story(3)
    s.formed()
    kept = s.acked(2, "x")
    s.power_off(1, 2, 3)
    s.start(3)
    s.run(2.0)
    assert s.quorate() == set()
    s.refused(3, "y")
    s.formed(1)
    assert s.quorate() == s.visible(kept) == {1, 3}
    more = s.acked(1, "y")
    s.formed(2)
    s.until(lambda: s.visible(kept) == s.visible(more) == {1, 2, 3}, "both to be visible", within=0.2)


@pytest.mark.full
def test_a_node_returns_after_thousands_of_revisions(story: Story) -> None:
    """A node that returns after 2,000 revisions (10,000 if exhaustive) fetches them while the others keep writing.

    It never shows older data than before, and counts again afterwards.
    """
    revisions = 10_000 if story.exhaustive else 2000
    s = story(3)
    s.formed()
    before = s.acked(3, "x")
    s.power_off(3)
    s.run(1.0)
    for first in range(0, revisions, 500):
        calls = [s.write(1 + number % 2, f"k{(first + number) % 2000}") for number in range(500)]
        s.until(lambda calls=calls: all(call.outcome == "acked" for call in calls), "500 writes")  # type: ignore[misc]
    assert s.revision(1) > revisions
    s.formed(3)
    s.until(lambda: s.revision(3) == s.revision(1), "all of it to be visible", within=0.2)
    assert s.visible(calls[-1]) == s.visible(before) == {1, 2, 3}
    s.kill(1)
    s.run(2.0)
    s.acked(3, "y")


@pytest.mark.slow
def test_a_removed_node_powers_on_again(story: Story) -> None:
    """A removed node stays out, even if a node that knows nothing of the removal passes the cluster key to it (X2).

    Node 5 was removed while it was off. Node 4 was only off, and the cluster key was rotated twice. Node 4 fetches the
    configuration and the key, and joins. Node 5 is informed of its removal, and a key it may have received is replaced.
    """
    s = story(5, administered=("remove", "rotate"))
    s.formed()
    s.power_off(4, 5)
    s.run(1.5)
    s.remove(5, at=1)
    s.run(3.0)
    s.rotate_key(2)
    s.run(1.5)
    assert s.generation(1) == s.generation(3) == 3
    kept = s.acked(1, "x")
    s.start(4, 5)
    s.until(lambda: s.knows_removal(5), "the notice of its removal")
    s.settled([1, 2, 3, 4], [5])
    s.run(1.5)  # a rotation starts a second after the members learned which keys removed nodes have
    assert s.quorate() == {1, 2, 3, 4}
    assert s.generation(5) < s.generation(1) == s.generation(4)
    assert s.visible(kept) == {1, 2, 3, 4}
    s.refused(5, "x")


def test_a_forced_minority_whose_majority_survived(story: Story) -> None:
    """After `expected 1` on one of three nodes, its writes are quarantined if the other two have continued as well.

    Its store is narrow, and the history with a data majority leads.
    """
    s = story(3, administered=("set-expected",))
    s.formed()
    s.split([1], [2, 3])
    s.settled([1], [2, 3])
    s.run(1.0)
    s.refused(1, "x")
    assert s.expected(1, 1) == ""
    s.run(0.5)
    assert s.quorate() == {1, 2, 3}
    forced, kept = s.acked(1, "x"), s.acked(2, "x")
    assert (s.kind(1), s.held_only_by(1), s.kind(2)) == ("narrow", {1}, "majority")
    s.heal()
    s.formed()
    assert s.leader(1) in {2, 3}
    assert (s.visible(kept), s.quarantined(forced)) == ({1, 2, 3}, {1})
    assert "3 of 3 votes, 2 needed" in s.verdict(1)


def test_a_forced_minority_whose_majority_did_not_survive(story: Story) -> None:
    """After `expected 1` on one of three nodes, its history leads if the other nodes were really off."""
    s = story(3, administered=("set-expected",))
    s.formed()
    before = s.acked(2, "x")
    s.power_off(2, 3)
    s.run(2.0)
    assert s.quorate() == set()
    assert s.expected(1, 1) == ""
    s.run(0.5)
    forced = s.acked(1, "x")
    assert s.held_only_by(1) == s.on_disk(forced) == {1}
    s.formed(2)
    assert (s.leader(2), s.kind(1)) == (1, "majority")
    s.formed(3)
    s.run(0.1)  # the last node shows it once it knows which nodes have it
    assert s.visible(forced) == s.on_disk(forced) == {1, 2, 3}
    assert s.quarantined(forced) == s.quarantined(before) == set()


@pytest.mark.slow
def test_a_forced_minority_whose_majority_lost_its_disks(story: Story) -> None:
    """After `expected 1` on one of three nodes, its data is read-only if the others return with empty disks.

    Only an operator may decide what is lost. Once one of the disks is restored, the node's history leads.
    """
    s = story(3, administered=("set-expected",))
    s.formed()
    s.acked(2, "x")
    s.power_off(2, 3)
    found = s.saved_disk(2)
    s.run(2.0)
    assert s.expected(1, 1) == ""
    s.run(0.5)
    forced = s.acked(1, "x")
    s.lose_disk(2)
    s.lose_disk(3)
    s.start(2, 3)
    s.run(3.0)
    assert "too few usable stores: only on node 1; voters: 1, 2, 3; lost: 2, 3" in s.why_read_only(1)
    s.refused(1, "y")
    assert s.visible(forced) == {1}
    s.restore_disk(2, found)
    s.formed(2)
    assert s.visible(forced) == {1, 2, 3}


@pytest.mark.slow
def test_a_return_after_many_key_rotations(story: Story) -> None:
    """A listed node returns however often the cluster key was replaced while it was off."""
    s = story(3, administered=("rotate",))
    s.formed()
    s.kill(3)
    s.settled([1, 2])
    for _ in range(7):
        s.rotate_key(1)
        s.run(1.5)  # until the previous key is retired
    s.start(3)
    s.until(lambda: s.ring(3) == {1, 2, 3}, "a ring with node 3", within=3.0)
    assert s.generation(3) == 8


@pytest.mark.full
def test_a_return_after_many_removals(story: Story) -> None:
    """A node returns although the others have removed most of the nodes that it knows, and their keys with them."""
    s = story(8, administered=("remove",))
    s.formed()
    s.kill(8)
    s.settled([1, 2, 3, 4, 5, 6, 7])
    for node in (7, 6, 5, 4, 3):
        s.remove(node, at=1)
        s.run(3.5)  # until the cluster key is replaced and the previous one retired
    assert s.generation(1) > 5
    s.start(8)
    s.until(lambda: s.ring(8) == {1, 2, 8} and s.quorate() == {1, 2, 8}, "a ring with node 8", within=5.0)
