"""Tests a shutdown of the whole cluster (P2). A guest is only the rank that its node publishes."""

from __future__ import annotations

import pytest

from clusterd.control.codes import STOP_RANK_KEY
from clusterd.node.shutdown import STARTUP, Shutdown, Stage
from tests.sim.checkers.changes import REFUSED
from tests.sim.history import ACKED
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story
from tests.sim.stories.test_arbiter import with_arbiter
from tests.sim.stories.test_sleep import asleep, cluster, votes
from transport.ids import NodeId

full = pytest.mark.full


def started(s: StoryCluster) -> StoryCluster:
    """Return the cluster once its nodes no longer delay a shutdown because they have just started."""
    s.formed()
    s.run(STARTUP)
    return s


def begin(s: StoryCluster, node: NodeId, seconds: float = 60.0) -> None:
    host = s.stage.hosts[node]
    host.do(lambda running: running.shut_down(seconds, host.now()))


def set_rank(s: StoryCluster, node: NodeId, rank: int) -> None:
    host = s.stage.hosts[node]
    host.do(lambda running: running.set_value(STOP_RANK_KEY, rank.to_bytes(4, "big") if rank else b"", host.now()))


def part(s: StoryCluster, node: NodeId) -> Shutdown:
    running = s.stage.hosts[node].node
    assert running is not None
    return running.shutdown


def off(s: StoryCluster) -> set[NodeId]:
    return {host.me for host in s.stage.hosts.values() if host.powered_off_at is not None and not host.up}


def powered_off(s: StoryCluster, *nodes: NodeId, within: float = 1.0) -> None:
    s.until(lambda: off(s) == {*nodes}, f"{nodes} to power off", within)


def test_a_shutdown_ends_writes_first_and_hosts_last(story: Story) -> None:
    s = started(story(3))
    set_rank(s, 2, 5)
    set_rank(s, 3, 2)
    begin(s, 1)
    s.run(3.0)
    assert (off(s), s.quorate()) == (set(), {1, 2, 3})
    assert [part(s, node).turn for node in (1, 2, 3)] == [5, 5, 5]
    s.refused(3, "late")
    set_rank(s, 2, 0)
    s.run(0.5)
    assert (off(s), part(s, 3).turn) == (set(), 2)
    set_rank(s, 3, 0)
    powered_off(s, 1, 2, 3)
    s.formed(2, 3)


@pytest.mark.slow
def test_a_shutdown_waits_for_the_guests_of_a_daemon_that_restarts(story: Story) -> None:
    """The new process hears of the shutdown before it hears of its guests."""
    s = started(story(3))
    set_rank(s, 2, 5)
    begin(s, 1)
    s.run(0.3)
    s.leave(2)
    s.start(2)
    s.run(1.0)
    assert (off(s), part(s, 2).is_active) == (set(), True)
    set_rank(s, 2, 5)
    s.run(2.0)
    assert (off(s), s.quorate()) == (set(), {1, 2, 3})
    set_rank(s, 2, 0)
    powered_off(s, 1, 2, 3)


def test_a_shutdown_waits_for_a_pending_write(story: Story) -> None:
    s = started(story(3))
    s.hang_disk(1, 2, 3)
    call = s.write(2, "pending")
    begin(s, 1)
    s.run(0.6)
    s.hang_disk(1, 2, 3, hung=False)
    powered_off(s, 1, 2, 3)
    assert call.outcome == ACKED


@pytest.mark.slow
def test_a_shutdown_keeps_its_deadline_despite_a_guest(story: Story) -> None:
    s = started(story(3))
    set_rank(s, 2, 5)
    begin(s, 1, 6.0)
    s.run(2.1)
    assert (part(s, 3).turn, part(s, 2).is_late) == (0, False)
    s.run(2.0)
    assert (off(s), part(s, 2).is_late) == (set(), True)
    powered_off(s, 1, 2, 3, within=1.9)


@full
def test_a_shutdown_keeps_its_deadline_despite_a_node_that_has_just_failed(story: Story) -> None:
    s = started(story(3))
    s.power_off(3)
    begin(s, 1, 1.5)
    s.until(lambda: off(s) >= {1, 2}, "the others to power off", within=1.9)


@full
def test_no_vote_returns_during_a_shutdown(story: Story) -> None:
    s = cluster(story)
    asleep(s, 3)
    set_rank(s, 1, 1)
    begin(s, 1)
    s.start(3)
    s.run(3.0)
    assert votes(s) == [1, 1, 0]
    set_rank(s, 1, 0)
    powered_off(s, 1, 2, 3)


@full
def test_the_configuration_cannot_be_changed_during_a_shutdown(story: Story) -> None:
    s = started(story(3, administered=("votes",)))
    set_rank(s, 1, 1)
    begin(s, 1)
    s.run(0.5)
    change = s.stage.administrator.set_votes(s.stage.hosts[2], 3, 0)
    s.run(1.0)
    assert change.outcome == REFUSED
    set_rank(s, 1, 0)
    powered_off(s, 1, 2, 3)


@full
def test_no_node_gives_way_during_a_shutdown(story: Story) -> None:
    """Its guard would kill the guests that are shutting down."""
    s = started(with_arbiter(story))
    set_rank(s, 2, 1)
    s.fill_disk(2)
    s.write(1, "pending")
    s.run(0.05)
    begin(s, 1)
    s.run(8.0)
    assert s.quorate() == {1, 2}
    s.fill_disk(2, full=False)
    set_rank(s, 2, 0)
    powered_off(s, 1, 2, within=5.0)


@full
def test_a_node_that_stops_during_a_shutdown_lowers_no_expected_votes(story: Story) -> None:
    s = started(story(2, allow_downscale=True, expected_votes=1))
    set_rank(s, 1, 1)
    begin(s, 1)
    s.run(0.5)
    s.leave(2)
    s.run(1.0)
    assert s.quorate() == set()
    s.power_off(1)


def test_no_host_stops_while_another_node_has_quorum(story: Story) -> None:
    """Node 2 would get the arbiter's vote alone, and node 1 could not continue without it after the next boot."""
    s = started(with_arbiter(story))
    set_rank(s, 1, 1)
    begin(s, 1)
    s.until(lambda: part(s, 1).stage_of(2) is Stage.IDLE, "node 2 to be idle")
    s.cut((1, 2))
    set_rank(s, 1, 0)
    s.run(0.25)
    assert (part(s, 1).stage, s.quorate()) == (Stage.CLOSED, {2})
    s.heal()
    powered_off(s, 1, 2)


@full
def test_either_node_writes_alone_with_the_arbiter_after_a_shutdown(story: Story) -> None:
    s = started(with_arbiter(story))
    s.stage.hosts[2].stays_on = True
    begin(s, 1)
    powered_off(s, 1)
    s.run(3.0)
    assert s.quorate() == set()
    s.power_off(2)
    s.start(1)
    s.until(lambda: s.writable(1), "node 1 to write", within=25.0)


@pytest.mark.slow
def test_a_shutdown_without_quorum_stops_the_hosts_that_it_reaches(story: Story) -> None:
    s = started(story(5))
    s.split([1, 2], [3, 4, 5])
    s.settled([1, 2], [3, 4, 5])
    begin(s, 1)
    powered_off(s, 1, 2, within=3.5)
    s.acked(3, "goes on")


@pytest.mark.slow
def test_a_host_that_boots_is_not_stopped_by_one_that_is_still_powering_off(story: Story) -> None:
    s = started(story(3))
    s.stage.hosts[3].stays_on = True
    begin(s, 1)
    powered_off(s, 1, 2)
    s.start(1, 2)
    s.ready(1, 2)
    s.run(1.0)
    s.acked(1, "again")
    assert part(s, 3).stage is Stage.OFF and s.ring(1) == {1, 2}
    s.power_off(3)


@pytest.mark.slow
def test_a_paused_node_ignores_a_shutdown_that_is_over(story: Story) -> None:
    """It has answered the first notice, and the next ones wait in its socket."""
    s = started(story(3))
    begin(s, 1)
    s.run(0.02)
    s.stage.hosts[3].pause()
    powered_off(s, 1, 2, within=6.0)
    s.start(1, 2)
    s.ready(1, 2)
    s.stage.hosts[3].resume()
    s.run(1.0)
    assert (off(s), part(s, 3).is_active) == (set(), False)


@full
def test_a_daemon_that_restarts_during_a_shutdown_takes_part_again(story: Story) -> None:
    s = started(story(3))
    set_rank(s, 2, 1)
    begin(s, 1)
    s.run(0.5)
    s.kill(1)
    s.start(1)
    s.until(lambda: part(s, 1).is_active, "node 1 to take part")
    set_rank(s, 2, 0)
    powered_off(s, 1, 2, 3, within=STARTUP + 1.0)
