"""Tests a shutdown of the whole cluster (P2, P3). A guest is only the rank that its node publishes."""

from __future__ import annotations

import struct

import pytest

from clusterd.control.codes import STOP_RANK_KEY
from clusterd.node.give_way import KEY as GIVES_WAY
from clusterd.node.node import Node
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


# -- whose order counts ------------------------------------------------------------------------------------------


def send_order(s: StoryCluster, sender: NodeId, receiver: NodeId, ending: bytes) -> None:
    """Send a fresh notice in the format of 0.4.0, followed by `ending`. It allows 60 s."""
    host = s.stage.hosts[sender]
    echo = int(s.stage.hosts[receiver].now() * 1000)
    notice = b"\x63\x01" + struct.pack("!BIQQIII", Stage.GUESTS, 0, 1, echo, 25_000, 50_000, 60_000) + ending

    def send(running: Node) -> None:
        running.endpoint.send_to_peer(receiver, notice, host.now())
        running.endpoint.request_poll()

    host.do(send)


def with_unaware_node(story: Story) -> StoryCluster:
    """Return a cluster whose node 5 was removed while node 4 was off. Both run again, cut off from the others."""
    s = story(5, administered=("remove",))
    s.formed()
    s.power_off(4, 5)
    s.settled([1, 2, 3])
    s.ready(1, 2, 3)
    s.remove(5, at=1)
    s.split([1, 2, 3], [4, 5])
    s.start(4, 5)
    s.settled([1, 2, 3], [4, 5])
    return s


def taking_part(s: StoryCluster, *nodes: NodeId) -> set[NodeId]:
    return {node for node in nodes if part(s, node).is_active}


def stops_no_node(s: StoryCluster) -> None:
    """Node 4 obeys the removed node, and then meets the others. It learns of the removal, and works again."""
    s.until(lambda: part(s, 4).is_active, "node 4 to obey")
    no_ring = s.lose(lambda m: 4 in (m.author, m.receiver), times=None)  # so its notices arrive before it learns
    s.split([1, 2, 3, 4], [5])
    s.until(lambda: not part(s, 4).is_active, "node 4 to learn of the removal")
    no_ring.left = 0
    s.until(lambda: s.ring(1) == {1, 2, 3, 4}, "node 4 to join")
    s.run(0.5)
    assert taking_part(s, 1, 2, 3, 4) == set()
    set_rank(s, 4, 0)
    s.ready(1, 2, 3, 4)
    s.acked(4, "works again")
    s.run(STARTUP)
    assert off(s) <= {5}
    s.power_off(5)


@pytest.mark.slow
def test_a_removed_node_stops_no_node_that_knows_of_its_removal(story: Story) -> None:
    s = with_unaware_node(story)
    set_rank(s, 4, 1)
    begin(s, 5)
    stops_no_node(s)


@full
@pytest.mark.parametrize("ending", [b"", b"\x02"], ids=["as version 0.4.0", "as a follower"])
def test_a_removed_node_gains_nothing_by_a_disguise(story: Story, ending: bytes) -> None:
    s = with_unaware_node(story)
    set_rank(s, 4, 1)
    send_order(s, 5, 4, ending)
    stops_no_node(s)


@full
def test_a_node_that_has_given_up_its_quorum_for_a_removed_node_stops_alone(story: Story) -> None:
    s = with_unaware_node(story)
    s.run(STARTUP)
    set_rank(s, 4, 1)
    begin(s, 5)
    s.until(lambda: part(s, 4).is_active, "node 4 to obey")
    s.cut((4, 5))
    set_rank(s, 4, 0)
    s.until(lambda: part(s, 4).stage is Stage.CLOSED, "node 4 to give up its quorum")
    s.split([1, 2, 3, 4], [5])
    s.until(lambda: 4 in off(s), "node 4 to power off")
    s.ready(1, 2, 3)
    s.acked(1, "goes on")
    assert taking_part(s, 1, 2, 3) == set()
    s.power_off(5)


@full
def test_a_sleeping_node_wakes_after_the_order_of_a_removed_node(story: Story) -> None:
    s = cluster(story, 5, also=("remove",))
    asleep(s, 4)
    s.power_off(5)
    s.settled([1, 2, 3])
    s.ready(1, 2, 3)
    s.remove(5, at=1)
    s.split([1, 2, 3], [4, 5])
    s.start(4, 5)
    s.settled([1, 2, 3], [4, 5])
    set_rank(s, 4, 1)
    begin(s, 5)
    s.until(lambda: part(s, 4).is_active, "node 4 to obey")
    s.power_off(5)
    s.heal()
    s.until(lambda: votes(s) == [1, 1, 1, 1], "the vote of node 4", within=20.0)


@full
def test_a_node_steps_down_again_after_the_order_of_a_removed_node(story: Story) -> None:
    s = with_unaware_node(story)
    set_rank(s, 4, 1)
    begin(s, 5)
    s.until(lambda: part(s, 4).is_active, "node 4 to obey")
    s.power_off(5)
    s.heal()
    s.ready(1, 2, 3, 4)
    s.fill_disk(4)
    s.acked(1, "x")
    running = s.stage.hosts[1].node
    assert running is not None
    s.until(lambda: running.node_status.get_value(4, GIVES_WAY) is not None, "node 4 to offer that it steps down")
    s.fill_disk(4, full=False)


@pytest.mark.slow
def test_a_shutdown_is_not_passed_on_and_waits_for_no_bystander(story: Story) -> None:
    s = started(story(3))
    s.disconnect(1, 3)
    begin(s, 1)
    powered_off(s, 1, 2, within=6.0)
    assert taking_part(s, 3) == set()


def two_orders(s: StoryCluster, second: NodeId) -> None:
    """Node 2 has a short order from node 1, and a long one from `second`. Node 3 must use only the long one."""
    set_rank(s, 2, 1)
    s.disconnect(1, 3)
    begin(s, 1, 10.0)
    s.until(lambda: part(s, 2).is_active, "node 2 to take part")
    begin(s, second, 60.0)
    s.run(1.0)
    left = [part(s, node).deadline - s.stage.hosts[node].now() for node in (2, 3)]
    assert left == pytest.approx([9.0, 59.0], abs=0.5)
    set_rank(s, 2, 0)
    powered_off(s, 1, 2, 3, within=6.0)


@pytest.mark.slow
def test_a_deadline_is_not_passed_on(story: Story) -> None:
    two_orders(started(story(3)), second=2)


@full
def test_a_deadline_is_not_passed_on_to_another_author(story: Story) -> None:
    two_orders(started(story(3)), second=3)


@pytest.mark.slow
def test_a_node_of_the_previous_version_can_begin_a_shutdown(story: Story) -> None:
    s = started(story(3))
    send_order(s, 1, 2, b"")
    send_order(s, 1, 3, b"")
    s.until(lambda: off(s) >= {2, 3}, "both to power off")


@full
def test_a_shutdown_continues_without_the_node_that_began_it(story: Story) -> None:
    s = started(story(3))
    set_rank(s, 2, 1)
    begin(s, 1)
    s.until(lambda: taking_part(s, 2, 3) == {2, 3}, "the others to take part")
    s.power_off(1)
    s.run(4.0)
    assert taking_part(s, 2, 3) == {2, 3}
    set_rank(s, 2, 0)
    s.until(lambda: off(s) >= {2, 3}, "the others to power off", within=1.0)


@full
def test_all_daemons_restart_in_turn_during_a_shutdown(story: Story) -> None:
    s = started(story(3))
    set_rank(s, 3, 1)
    begin(s, 1)
    s.run(0.5)
    for node in (1, 2, 3):
        s.kill(node)
        s.start(node)
        s.until(lambda: taking_part(s, 1, 2, 3) == {1, 2, 3}, f"node {node} to take part")
        s.run(0.5)
    powered_off(s, 1, 2, 3, within=STARTUP + 1.0)
