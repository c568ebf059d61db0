"""Tests firewalls that drop what data travels in, while pings get through."""

from __future__ import annotations

import pytest

from tests.sim.stories.story import Story


@pytest.mark.slow
def test_writes_continue_while_firewalls_drop_trains(story: Story) -> None:
    """A rule against long packets drops trains of datagrams. The nodes then send them one by one, and all writes are
    acknowledged."""
    s = story(3)
    s.formed()
    s.filter_packets(1400)
    for turn in range(8):
        calls = [s.write(node, f"{node}", value=f"{turn}" * 20_000) for node in (1, 2, 3)]
        s.until(lambda calls=calls: all(call.outcome == "acked" for call in calls), "three writes", within=1.5)  # type: ignore[misc]
    s.run(1.0)
    dropped = s.stage.network.counts.filtered
    calls = [s.write(node, f"{node}", value="x" * 20_000) for node in (1, 2, 3)]
    s.until(lambda: all(call.outcome == "acked" for call in calls), "three writes", within=0.2)
    assert s.stage.network.counts.filtered == dropped


@pytest.mark.full
def test_data_stays_away_from_a_link_that_loses_half(story: Story) -> None:
    """The link goes down and up again and again. Writes are as fast as ever, and return to it after its repair."""
    s = story(3, links=2)
    s.formed()
    s.lose_packets(0, 0.5)
    s.run(10.0)
    for _ in range(60):
        call = s.write(1, "x", value="x" * 5000)
        s.run(0.5)
        assert (call.outcome, s.links_in_use()) == ("acked", {1})
    s.lose_packets(0, 0.0)
    s.until(lambda: s.links_in_use() == {0}, "the return to the repaired link", within=35.0)


def test_a_node_that_receives_only_small_packets_does_not_stop_the_others(story: Story) -> None:
    """It misses the messages and leaves the ring, so the others continue without it."""
    s = story(3)
    s.formed()
    s.filter_packets(500, 3)
    s.write(1, "x", value="x" * 5000)
    s.settled([1, 2], [3])
    s.ready(1, 2)
    call = s.write(1, "x", value="y" * 5000)
    s.until(lambda: call.outcome == "acked", "a write", within=0.2)


@pytest.mark.slow
def test_small_writes_continue_when_only_small_packets_arrive(story: Story) -> None:
    """Nodes that can exchange only small packets stay in the ring, and keep their quorum."""
    s = story(3)
    s.formed()
    s.filter_packets(1000)
    s.pause(3, 1.0)
    s.run(10.0)
    assert s.quorate() == {1, 2, 3}
    call = s.write(1, "x", value="y")
    s.until(lambda: call.outcome == "acked", "a write", within=0.2)


@pytest.mark.slow
def test_a_member_that_keeps_failing_is_held_off(story: Story) -> None:
    """A node that is paused again and again interrupts the others only twice. It returns once it is stable."""
    s = story(3)
    s.formed()
    for _ in range(10):
        s.pause(3, 1.0)
        s.run(1.0)
    assert s.rings_formed(1) <= 5
    assert s.ring(1) == {1, 2}
    s.until(lambda: s.ring(1) == {1, 2, 3}, "its return", within=5.0)


@pytest.mark.slow
def test_a_member_that_was_held_off_may_be_unreachable_for_a_moment(story: Story) -> None:
    """An interruption that other members survive does not make such a node a failed one, and forms no new ring."""
    s = story(3)
    s.formed()
    for _ in range(6):
        s.pause(3, 1.0)
        s.until(lambda: s.ring(1) == {1, 2}, "a ring without it")
        s.until(lambda: s.ring(1) == {1, 2, 3}, "its return", within=20.0)
    s.run(1.0)
    rings = s.rings_formed(1)
    for seconds in (0.32, 0.34, 0.36):
        s.split([1, 2], [3])
        s.run(seconds)
        s.heal()
        s.run(2.0)
    assert s.rings_formed(1) <= rings + 1


@pytest.mark.slow
def test_a_held_off_node_returns_as_soon_as_it_is_needed(story: Story) -> None:
    """If the others lose their quorum without it, a node that keeps failing rejoins at once."""
    s = story(3)
    s.formed()
    for stable in (0.5, 1.5, 2.5, 4.5, 1.0):
        s.pause(3, 1.0)
        s.run(stable)
    assert s.ring(1) == {1, 2}
    s.kill(2)
    s.until(lambda: s.quorate() == {1, 3}, "quorum with the node that kept failing", within=2.5)


@pytest.mark.slow
def test_a_held_off_node_returns_when_the_quorum_device_fails(story: Story) -> None:
    """A ring that loses its quorum without losing a member also needs a node that keeps failing."""
    s = story(3, device=True, device_votes=2, device_timeout=1.0, device_sync_timeout=1.0)
    s.formed()
    for stable in (0.5, 1.5, 2.5, 4.5, 1.0):
        s.pause(3, 1.0)
        s.run(stable)
    assert s.ring(1) == {1, 2}
    s.arbiter.kill()
    s.until(lambda: s.quorate() == {1, 2, 3}, "quorum with the node that kept failing", within=3.5)


@pytest.mark.slow
def test_a_member_that_receives_no_messages_leaves_the_ring(story: Story) -> None:
    """A node whose messages are lost for any other reason is not up to date, and leaves before it stops the others."""
    s = story(3)
    s.formed()
    rule = s.lose(lambda m: m.receiver == 3 and m.kind == "multicast", times=None)
    s.write(1, "x")
    s.settled([1, 2], [3])
    s.ready(1, 2)
    s.acked(1, "x")
    s.run(5.0)
    assert s.rings_formed(1) <= 8
    rule.left = 0
    s.until(lambda: s.ring(1) == {1, 2, 3}, "its return", within=20.0)


@pytest.mark.full
def test_a_needed_member_that_received_no_messages_returns_soon(story: Story) -> None:
    """If the others need its vote, such a node does not stay away for longer each time."""
    s = story(3)
    s.formed()
    s.power_off(2)
    s.settled([1, 3])
    rule = s.lose(lambda m: m.receiver == 3 and m.kind == "multicast", times=None)
    s.write(1, "x")
    s.run(45.0)
    rule.left = 0
    s.until(lambda: s.ring(1) == s.quorate() == {1, 3}, "quorum with the node that received nothing", within=2.0)
    s.ready(1, 3)


def test_a_change_on_trial_is_confirmed_while_firewalls_drop_trains(story: Story) -> None:
    """A configuration change travels in messages as well. It is confirmed in time although trains are lost."""
    s = story(3, administered=("token",), confirm=8)
    s.formed()
    s.filter_packets(1400)
    s.write(1, "x", value="x" * 20_000)
    s.set_token(900, at=1)
    s.until(lambda: s.unconfirmed() == set(), "the confirmation", within=6.0)
    assert {s.version(node) for node in (1, 2, 3)} == {2}
