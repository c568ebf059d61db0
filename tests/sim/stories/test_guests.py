"""Tests protected guests during failures and planned work. Guest 100 runs on node 1, with a patience of 10 s.

Seconds are those of the guests' fast clocks. A guest that the guard kills exits as late as the fence allows.
"""

from __future__ import annotations

import pytest

from guests.core.planned_work import RESTART
from guests.core.timing import MARGIN
from tests.sim.guests.machine import SPEED
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story

pytestmark = pytest.mark.full
USUAL = 10 + MARGIN
DETECTION = 25.0  # until a node that was cut off has been excluded, and the turn of the first taker has come


def begin(story: Story, guests: int = 1) -> StoryCluster:
    s = story(3, guests=guests)
    for machine in s.guests.machines.values():
        machine.is_slow = True
    s.formed()
    s.until(lambda: all(map(s.guests.where, s.guests.vmids)), "running guests")
    return s


def wait(s: StoryCluster, seconds: float) -> None:
    s.run(seconds / SPEED)


def plan_restart(s: StoryCluster, node: int) -> None:
    answers: list[bool] = []
    s.guests.plan_restart(node, answers.append)
    s.until(lambda: answers == [True], "the mark")


def maintain(s: StoryCluster, seconds: int, at: int = 2) -> None:
    answers: list[bool] = []
    s.guests.set_maintenance(at, seconds, answers.append)
    s.until(lambda: answers == [True], "the window")
    wait(s, 4)


def taken_after(s: StoryCluster, within: float) -> float:
    """Run until another node runs guest 100, and return how long that took."""
    started = s.stage.clock.now
    s.until(lambda: any(100 in s.guests.running_on(node) for node in (2, 3)), "a takeover", within / SPEED)
    return (s.stage.clock.now - started) * SPEED


def assert_unnoticed(s: StoryCluster) -> None:
    """Check that each of three guests has run without a break, because its guard was relaxed once."""
    happened = +s.guests.count()
    assert happened.pop("spared", 0) and happened == {"marked": 3, "given up": 3}
    assert len(s.stage.history.guest_runs) == 3


def is_marked(s: StoryCluster) -> bool:
    guest = s.guests.services[2].find(100)
    assert guest is not None
    return bool(guest.ha_settings.relaxed)


@pytest.mark.any_user
def test_a_guest_is_restarted_after_its_node_has_killed_it(story: Story) -> None:
    s = begin(story)
    s.split([1], [2, 3])
    assert taken_after(s, USUAL + DETECTION) > USUAL


def test_a_guest_runs_through_an_outage_within_its_patience(story: Story) -> None:
    s = begin(story, guests=4)  # guest 103 on node 1 has a patience of 30 s
    s.guests.stop(100)
    s.until(lambda: not s.guests.where(100), "the stop of the guest with the usual patience")
    s.split([1], [2, 3])
    wait(s, 18)
    s.heal()
    s.settled([1, 2, 3])
    wait(s, USUAL)
    happened = s.guests.count()
    assert happened["spared"] and not happened["killed"] and s.guests.where(103) == 1


def test_a_node_that_returns_for_a_moment_gets_the_whole_wait_again(story: Story) -> None:
    s = begin(story, guests=4)  # guest 103 on node 1 has a patience of 30 s
    s.guests.stop(100)
    for _ in range(4):
        s.split([1], [2, 3])
        wait(s, 18)
        s.heal()
        s.settled([1, 2, 3])
        wait(s, 4)
    s.split([1], [2, 3])
    s.until(lambda: 103 in s.guests.running_on(2) + s.guests.running_on(3), "a takeover")


def test_a_node_counts_an_absence_only_while_it_has_a_majority(story: Story) -> None:
    """Node 1 has a majority with node 3 while node 2 misses it."""
    s = begin(story)
    s.split([1, 3], [2])
    wait(s, 2 * USUAL)
    s.split([1], [2, 3])
    assert taken_after(s, USUAL + 3 * DETECTION) > USUAL


def test_the_fence_ends_the_guests_of_a_guard_that_hangs(story: Story) -> None:
    s = begin(story)
    s.split([1], [2, 3])
    wait(s, 15)
    s.guests.machines[1].hang_guard(1000)
    taken_after(s, USUAL + DETECTION)
    assert s.guests.count()["fenced"] == 1


@pytest.mark.slow
@pytest.mark.any_user
def test_guests_do_not_notice_a_planned_restart_of_each_node(story: Story) -> None:
    s = begin(story, guests=3)
    for node in (1, 2, 3):
        plan_restart(s, node)
        s.leave(node)
        wait(s, USUAL + 10 if node == 1 else 3)
        s.formed()
    wait(s, 10)
    assert_unnoticed(s)


def test_a_node_that_never_returns_from_its_restart_loses_its_guest(story: Story) -> None:
    s = begin(story)
    plan_restart(s, 1)
    s.leave(1)
    assert taken_after(s, RESTART + USUAL + DETECTION) > RESTART + USUAL - 2


def test_a_guard_does_not_relax_for_a_mark_that_was_not_committed(story: Story) -> None:
    s = begin(story)
    s.hang_disk(1, 2, 3)  # reads still work
    s.guests.plan_restart(1)
    wait(s, 4)
    s.split([1], [2, 3])
    s.power_off(2, 3)
    s.hang_disk(1, 2, 3, hung=False)
    s.start(2, 3)
    taken_after(s, USUAL + 2 * DETECTION)
    assert not s.guests.count()["marked"]


def test_a_guard_is_armed_when_its_mark_has_been_given_up(story: Story) -> None:
    s = begin(story)
    maintain(s, 600)
    maintain(s, 0)
    assert not is_marked(s)
    s.split([1], [2, 3])
    taken_after(s, USUAL + DETECTION)


@pytest.mark.slow
@pytest.mark.any_user
def test_guests_do_not_notice_the_reboot_of_a_switch_during_maintenance(story: Story) -> None:
    s = begin(story, guests=3)
    maintain(s, 100)
    s.split([1], [2], [3])
    wait(s, 2 * USUAL)
    s.heal()
    wait(s, 40)  # the window ends by itself
    assert_unnoticed(s)


def test_an_early_end_of_maintenance_does_not_shorten_the_wait_for_a_node_that_misses_it(story: Story) -> None:
    """The other nodes reboot, so only the mark tells them of the window."""
    s = begin(story)
    maintain(s, 100)
    s.split([1], [2, 3])
    s.settled([1], [2, 3])
    s.ready(2)
    maintain(s, 0)
    s.power_off(2, 3)
    s.start(2, 3)
    assert taken_after(s, 100 + USUAL + 2 * DETECTION) > 100 + USUAL


def test_a_second_mark_is_counted_from_its_own_start(story: Story) -> None:
    """The same holds for an extension of maintenance, where the window hides it."""
    s = begin(story)
    plan_restart(s, 1)
    wait(s, RESTART / 2)
    plan_restart(s, 1)
    s.leave(1)
    assert taken_after(s, RESTART + USUAL + DETECTION) > RESTART + USUAL - 2


def test_an_extension_of_maintenance_is_waited_for(story: Story) -> None:
    s = begin(story)
    maintain(s, 60)
    wait(s, 40)
    maintain(s, 60)
    s.split([1], [2, 3])
    wait(s, 50)
    assert s.guests.count()["killed"] == 0
    assert taken_after(s, 10 + USUAL + DETECTION) > USUAL


def test_a_long_window_allows_for_clocks_that_differ_in_speed(story: Story) -> None:
    s = begin(story)
    s.stage.hosts[1].time.set_rate(0.995)
    for node in (2, 3):
        s.stage.hosts[node].time.set_rate(1.005)
    maintain(s, 1500)
    s.split([1], [2, 3])
    taken_after(s, 1.02 * 1500 + USUAL + DETECTION)


def test_maintenance_suspends_the_restart_of_a_guest_whose_node_is_already_lost(story: Story) -> None:
    """That node has confirmed nothing, so an early end does not help."""
    s = begin(story)
    s.power_off(1)
    s.settled([2, 3])
    s.ready(2)
    maintain(s, 100)
    maintain(s, 0)
    assert taken_after(s, 100 + USUAL + DETECTION) > 90 + USUAL


def test_a_node_that_reboots_during_maintenance_starts_and_marks_its_guest_again(story: Story) -> None:
    s = begin(story)
    maintain(s, 200)
    s.power_off(1)
    s.formed()
    s.until(lambda: s.guests.where(100) == 1 and s.guests.count()["marked"] == 2, "a new mark", 40 / SPEED)
    s.split([1], [2, 3])
    assert taken_after(s, 200 + USUAL + DETECTION) > 200
