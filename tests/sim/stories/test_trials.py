"""Tests configuration changes that all nodes must confirm, with and without failures of the new network."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story

pytestmark = pytest.mark.timeout(600)  # enough for a busy machine; each takes ten seconds of CPU time

WINDOW = 6  # seconds in which all nodes must confirm a change


@pytest.mark.slow
def test_a_network_that_all_reach_is_kept(story: Story) -> None:
    """All nodes meet over the new addresses, so the change is confirmed within seconds and stays."""
    s = story(3, administered=("address",), confirm=WINDOW)
    s.formed()
    kept = s.acked(1, "x")
    s.move(at=2)
    s.until(lambda: not s.unconfirmed(), "the end of the confirmation", within=4.0)
    s.run(2.0 * WINDOW)
    assert s.version(1) == s.version(2) == s.version(3) == 2
    assert s.moved() == s.quorate() == s.visible(kept) == {1, 2, 3}


@pytest.mark.slow
def test_a_network_that_one_node_does_not_reach(story: Story) -> None:
    """If one node cannot reach the new network, all nodes roll back, even if the others have quorum. No write is
    lost."""
    s = story(3, administered=("address",), confirm=WINDOW)
    s.formed()
    s.unplug(3)
    s.move(at=1)
    s.settled([1, 2], [3])
    s.ready(1, 2)
    kept = s.acked(1, "x")
    s.run(WINDOW)
    s.formed()
    assert s.moved() == s.unconfirmed() == set()
    assert s.version(1) == s.version(2) == s.version(3) == 3
    s.run(0.1)
    assert s.visible(kept) == {1, 2, 3}


@pytest.mark.slow
def test_a_network_that_is_pulled_away_from_everybody(story: Story) -> None:
    """If the new network fails for all nodes, each returns to the old addresses by itself.

    The nodes form one ring again within two seconds after the window.
    """
    s = story(5, administered=("address",), confirm=WINDOW)
    s.formed()
    kept = s.acked(4, "x")
    s.move(at=1)
    s.run(1.0)
    s.unplug(1, 2, 3, 4, 5)
    s.run(2.0)
    assert s.quorate() == set()
    s.run(WINDOW - 1.0)
    s.formed()
    assert s.moved() == set() and s.version(5) == 3
    s.run(0.1)
    assert s.visible(kept) == {1, 2, 3, 4, 5}


@pytest.mark.slow
def test_a_node_dies_in_the_window(story: Story) -> None:
    """A node that is down during the window cannot confirm, so the others roll back.

    When it starts, it has the new configuration on disk but finds no node in the new network, and then returns to the
    old addresses.
    """
    s = story(3, administered=("address",), confirm=WINDOW)
    s.formed()
    s.move(at=1)
    s.run(0.5)
    s.power_off(3)
    s.run(WINDOW + 1.0)
    assert s.version(1) == s.version(2) == 3 and s.moved() == set()
    s.start(3)
    s.until(lambda: s.ring(3) == {1, 2, 3} and s.version(3) == 3, "node 3 back")


@pytest.mark.slow
def test_all_lose_power_in_the_window(story: Story) -> None:
    """The rollback data is on disk before the new configuration, so it survives a power failure."""
    s = story(3, administered=("address",), confirm=WINDOW)
    s.formed()
    s.unplug(1, 2, 3)
    s.move(at=1)
    s.run(0.5)
    s.power_off(1, 2, 3)
    s.run(1.0)
    s.start(1, 2, 3)
    s.run(WINDOW)
    s.until(lambda: s.quorate() == {1, 2, 3}, "quorum by the old addresses", within=4.0)
    assert s.moved() == set() and {s.version(node) for node in (1, 2, 3)} == {3}


@pytest.mark.full
def test_a_message_lost_at_every_step_of_the_confirmation(story: Story) -> None:
    """All nodes keep the change or all roll it back, whichever message gets lost during the confirmation (A5)."""
    s = story(3, administered=("address",), confirm=WINDOW)
    s.formed()
    s.move(at=1)
    s.run(1.9)
    with s.each_loss(sample=20, pairs=2):
        s.until(lambda: not s.unconfirmed(), "the end of the confirmation", within=WINDOW + 20.0)


@pytest.mark.full
def test_a_crash_at_every_step_of_the_confirmation(story: Story) -> None:
    """All nodes keep the change or all roll it back, even if one crashes at any step and returns long after the window
    (A5)."""
    s = story(3, administered=("address",), confirm=WINDOW)
    s.formed()
    s.move(at=1)
    s.run(1.9)
    with s.each_crash(sample=20):
        s.until(lambda: not s.unconfirmed(), "the end of the confirmation", within=WINDOW + 20.0)


@pytest.mark.slow
def test_the_network_comes_apart_between_the_last_two_words(story: Story) -> None:
    """Only node 3 receives the last confirmation, and then it loses the new network. It still follows when the others
    roll back."""
    s = story(3, administered=("address",), confirm=WINDOW)
    s.formed()
    s.move(at=1)
    s.run(1.9)
    rule = s.lose(lambda m: m.author == 3 and m.kind in ("multicast", "recovery"), times=None)
    s.until(lambda: s.knows_agreement(3), "the last confirmation at node 3")
    s.unplug(3)
    s.settled([1, 2], [3])
    rule.left = 0
    assert not s.knows_agreement(1)
    s.run(WINDOW)
    s.until(lambda: not s.unconfirmed() and s.quorate() == {1, 2, 3}, "all in one ring", within=20.0)
    assert {s.version(node) for node in (1, 2, 3)} == {3}
