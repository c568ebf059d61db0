"""Tests lost, full and slow disks, and the limits of a lost store (S1, S6, docs/internals/store-protocol.md)."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story


def test_a_disk_lost_at_one_of_two_that_are_up(story: Story) -> None:
    """Two nodes, one of which has lost its store, wait for the third. Then all acknowledged writes are on all nodes."""
    s = story(3)
    s.formed()
    s.kill(3)
    s.run(2.0)
    kept = s.acked(1, "x")
    s.lose_disk(2)
    s.start(2)
    s.run(3.0)
    assert s.quorate() == {1, 2}
    assert "too few usable stores: only on node 1; voters: 1, 2" in s.why_read_only(1)
    s.refused(1, "y")
    assert s.visible(kept) == {1}
    s.formed(3)
    assert s.visible(kept) == s.on_disk(kept) == {1, 2, 3}


@pytest.mark.slow
def test_a_lost_disk_at_two_of_three(story: Story) -> None:
    """If a majority of disks is lost, the remaining data is read-only until one of these disks is restored."""
    s = story(3)
    s.formed()
    kept = s.acked(1, "x")
    s.run(0.5)
    s.power_off(3)
    found = s.saved_disk(3)
    s.lose_disk(2)
    s.lose_disk(3)
    s.start(2, 3)
    s.run(3.0)
    assert s.quorate() == {1, 2, 3}
    assert "too few usable stores: only on node 1; voters: 1, 2, 3; lost: 2, 3" in s.why_read_only(1)
    s.refused(1, "y")
    s.refused(3, "y")
    assert s.visible(kept) == {1}
    s.restore_disk(3, found)
    s.formed(3)
    assert s.visible(kept) == {1, 2, 3}


@pytest.mark.slow
def test_two_empty_joiners_and_one_veteran(story: Story) -> None:
    """Empty stores never lead: the new nodes count as data nodes only after they have the old node's state."""
    s = story(1, administered=("add",))
    s.formed()
    kept = [s.acked(1, f"x{number}") for number in range(20)]
    s.add(2, at=1)
    s.add(3, at=1)
    s.until(lambda: all(s.voter_set(node) == {1, 2, 3} for node in (1, 2, 3)), "three that hold data")
    assert s.leader(2) == s.leader(3) == 1
    assert all(s.visible(call) == {1, 2, 3} for call in kept)
    s.kill(1)
    s.run(2.0)
    assert s.quorate() == {2, 3}
    assert s.kind(2) == "majority"
    assert s.on_disk(s.acked(3, "y")) == {2, 3}


@pytest.mark.slow
def test_two_of_three_disks_full(story: Story) -> None:
    """Without a majority of working disks, writes are refused at once. The ring, quorum and reads are not affected."""
    s = story(3)
    s.formed()
    kept = s.acked(1, "x")
    s.run(0.1)
    s.fill_disk(2, 3)
    s.unknown(s.write(1, "y"))
    s.refused(1, "z")
    s.refused(2, "z")
    assert s.quorate() == {1, 2, 3}
    assert s.rings() == [{1, 2, 3}]
    assert s.visible(kept) == {1, 2, 3}
    assert s.state(2) == "disk_error"
    s.fill_disk(2, 3, full=False)
    s.run(1.5)
    assert s.on_disk(s.acked(2, "z")) >= {2}


@pytest.mark.slow
def test_a_node_that_starts_while_its_disk_hangs(story: Story) -> None:
    """A node that cannot store a ring number joins no ring, and the others keep theirs (L4).

    The node joins once its disk answers. The same applies to a full disk.
    """
    s = story(3)
    s.formed()
    for trouble in (s.hang_disk, s.fill_disk):
        s.kill(3)
        s.settled([1, 2])
        s.ready(1, 2)
        before = s.ring_id(1)
        trouble(3)
        s.start(3)
        for _ in range(5):
            s.run(1.0)
            s.acked(1, "x")
        assert s.ring_id(1) == s.ring_id(2) == before
        assert s.ring(3) == set()
        s.hang_disk(3, hung=False)
        s.fill_disk(3, full=False)
        s.formed()


def test_an_fsync_that_finishes_after_the_split(story: Story) -> None:
    """A late fsync commits nothing in an earlier configuration, so the client is told that the outcome is unknown.

    The write is in the log of the nodes that continue, and is committed with their next epoch.
    """
    s = story(3)
    s.formed()
    s.hang_disk(2, 3)
    late = s.write(1, "x")
    s.run(0.2)
    assert s.on_disk(late) == {1}
    s.split([1], [2, 3])
    s.run(0.1)
    s.hang_disk(2, 3, hung=False)
    s.unknown(late)
    assert s.quorate() == {2, 3}
    assert s.on_disk(late) == {1, 2, 3}
    s.run(0.5)
    assert s.visible(late) == {2, 3}
    s.heal()
    s.formed()
    s.run(0.1)  # until node 1 shows it too
    first = s.revision(1)
    assert s.retry(late, 1).outcome == "acked"
    assert s.revision(1) == first
