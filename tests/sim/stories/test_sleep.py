"""Puts nodes to sleep and wakes them. See docs/reference/guarantees.md, Z1 and Z2."""

from __future__ import annotations

from functools import partial
from itertools import pairwise
from typing import Any

import pytest

from clusterd.config import amend, device_section
from clusterd.node.sleep import POWER_OFF_TIME
from tests.sim.arbiter.setup import ArbiterSetup
from tests.sim.build import CONFIG
from tests.sim.checkers.changes import REFUSED
from tests.sim.config_text import device_votes_in, votes_in
from tests.sim.history import ACKED
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story
from tests.sim.stories.test_predictions import survives
from transport.ids import NodeId

pytestmark = pytest.mark.full
ARBITER: dict[str, Any] = {"device": True, "device_votes": 0}


def cluster(story: Story, nodes: int = 3, also: tuple[str, ...] = (), **more: Any) -> StoryCluster:
    s = story(nodes, administered=("sleep", *also), **more)
    s.formed()
    s.run(0.5)
    return s


def ask_to_sleep(s: StoryCluster, node: NodeId, at: NodeId = 1) -> None:
    s.stage.sleepers.sleep(node, s.stage.hosts[at])


def is_up(s: StoryCluster, node: NodeId) -> bool:
    return s.stage.hosts[node].up


def asleep(s: StoryCluster, *nodes: NodeId) -> None:
    for node in nodes:
        ask_to_sleep(s, node)
        s.until(lambda node=node: not is_up(s, node), f"node {node} to power off")  # type: ignore[misc]
        s.until(lambda node=node: bool(s.ring(1)) and node not in s.ring(1), "a ring without it")  # type: ignore[misc]
        s.ready(1)


def votes(s: StoryCluster) -> list[int]:
    return list(votes_in(s.stage.administrator.text()).values())


def awake(s: StoryCluster, *nodes: NodeId) -> None:
    s.start(*nodes)
    s.until(lambda: all(votes(s)[node - 1] for node in nodes), f"the votes of {nodes}")


def down_to_one_and_back(s: StoryCluster) -> None:
    """Node 1 never loses its quorum, and acknowledges all writes. They pause only while a new ring forms."""
    calls, lapses = [], s.lapses(1)

    def write() -> None:
        if len(s.stage.sleepers.woke) < 2:
            if s.writable(1):
                calls.append(s.write(1, "x"))
            s.stage.clock.after(0.05, write)

    write()
    asleep(s, 3, 2)
    assert votes(s) == [1, 0, 0]
    s.acked(1, "alone")
    awake(s, 2, 3)
    s.run(0.5)
    assert {call.outcome for call in calls} == {ACKED} and s.lapses(1) == lapses
    assert max(later.invoked - call.invoked for call, later in pairwise(calls)) < 0.16


@pytest.mark.slow
@pytest.mark.any_user
def test_three_nodes_go_down_to_one_and_back(story: Story) -> None:
    down_to_one_and_back(cluster(story))


def test_three_nodes_with_an_arbiter_go_down_to_one_and_back(story: Story) -> None:
    down_to_one_and_back(cluster(story, confirm=5, **ARBITER))


def test_two_nodes_and_the_arbiter_survive_a_failure_while_the_third_sleeps(story: Story) -> None:
    s = cluster(story, **ARBITER)
    asleep(s, 3)
    s.run(2.0)
    assert survives(s, 2)


def test_two_nodes_survive_no_failure_while_the_third_sleeps(story: Story) -> None:
    s = cluster(story)
    asleep(s, 3)
    s.run(0.5)
    assert not survives(s, 2)


def test_a_node_stays_on_until_the_arbiter_has_its_vote(story: Story) -> None:
    """Otherwise, that change would be made just while the node leaves, and could stay in doubt."""
    s = cluster(story, **ARBITER)
    ask_to_sleep(s, 3, at=2)
    s.until(lambda: votes(s) == [1, 1, 0], "the change")
    s.stage.sleepers.interrupt()
    s.until(lambda: not is_up(s, 3), "node 3 to power off")
    assert device_votes(s) == 1


def device_votes(s: StoryCluster) -> int:
    return device_votes_in(s.stage.administrator.text())


def asleep_without_cleanup(s: StoryCluster, *nodes: NodeId) -> None:
    """Put nodes to sleep. From then on, only a waking node changes the arbiter's votes."""
    asleep(s, *nodes)
    s.stage.sleepers.cleans_up = False


@pytest.mark.slow
@pytest.mark.any_user
def test_a_node_that_boots_returns_the_arbiters_vote_at_once(story: Story) -> None:
    """So the node that ran alone survives another power failure of the one that has woken."""
    s = cluster(story, 2, device=True, device_votes=1)
    asleep_without_cleanup(s, 2)
    awake(s, 2)
    s.run(0.05)
    assert device_votes(s) == 1
    s.run(0.5)
    assert survives(s, 2)


def test_the_arbiters_vote_waits_until_the_store_counts_the_waking_node(story: Story) -> None:
    """The store then forms a new ring, which would leave a change that is under way in doubt."""
    s = cluster(story, 2, device=True, device_votes=1)
    asleep_without_cleanup(s, 2)
    s.stage.hosts[2].storage.log_delay = 0.2
    awake(s, 2)
    s.until(lambda: device_votes(s) == 1, "the arbiter's vote")
    assert s.stage.hosts[2].storage.voter_set.get(2) == 1
    s.stage.hosts[2].storage.log_delay = 0.0


def test_the_last_of_several_waking_nodes_returns_the_arbiters_vote(story: Story) -> None:
    """An earlier one would only make the next one take the vote away again."""
    s = cluster(story, 4, device=True, device_votes=1)
    asleep_without_cleanup(s, 4, 3, 2)
    version = s.version(1)
    s.acked(1, "x")
    for late in (3, 4):
        s.stage.hosts[late].storage.log_delay = 0.5
    s.start(3, 4)
    awake(s, 2)
    for late in (3, 4):
        s.stage.hosts[late].storage.log_delay = 0.0
    s.until(lambda: votes(s) == [1, 1, 1, 1], "all votes")
    s.run(1.0)
    assert (device_votes(s), s.version(1)) == (1, version + 4)


def test_a_waking_node_returns_all_votes_of_an_lms_arbiter(story: Story) -> None:
    s = cluster(story, device=True, device_votes=2, arbiter=ArbiterSetup(algorithm="lms"))
    asleep_without_cleanup(s, 3)
    awake(s, 3)
    s.run(0.5)
    assert device_votes(s) == 2


def test_a_node_that_has_woken_leaves_later_changes_of_the_arbiters_votes_alone(story: Story) -> None:
    """Commands such as `join` take these votes away on purpose."""
    s = cluster(story, 2, device=True, device_votes=1)
    asleep_without_cleanup(s, 2)
    awake(s, 2)
    s.run(0.5)
    s.stage.administrator.apply(s.stage.hosts[1], "device-votes", partial(device_section.step_towards, votes=0))
    s.run(1.0)
    assert device_votes(s) == 0
    s.stage.sleepers.cleans_up = True


@pytest.mark.parametrize("more", [{}, ARBITER, {"wait_for_all": True}, {"expected_votes_tracking": True}])
def test_nodes_that_wake_without_the_one_that_stayed_cannot_write(story: Story, more: Any) -> None:
    """The one that stayed boots alone after a power failure, and writes."""
    s = cluster(story, **more)
    asleep(s, 3, 2)
    call = s.acked(1, "x")
    s.power_off(1)
    s.start(2, 3)
    s.run(3.0)
    assert s.quorate() == set()
    s.refused(2, "y")
    s.refused(3, "y")
    s.power_off(2, 3)
    s.formed(1)
    awake(s, 2, 3)
    assert s.on_disk(call) == {1, 2, 3}


def test_one_of_two_nodes_sleeps(story: Story) -> None:
    """two_node does not make the sleeper quorate alone, nor does the other node wait for it."""
    s = cluster(story, 2, two_node=True)
    asleep(s, 2)
    s.power_off(1)
    s.start(2)
    s.run(2.0)
    assert s.quorate() == set()
    s.power_off(2)
    s.formed(1)


def test_a_node_with_several_votes_gets_all_of_them_back(story: Story) -> None:
    s = cluster(story, votes={3: 2}, confirm=5)
    asleep(s, 3)
    s.start(3)
    s.until(lambda: votes(s) == [1, 1, 2], "both votes")


def test_a_node_stays_on_until_it_has_given_up_its_last_vote(story: Story) -> None:
    s = cluster(story, votes={3: 2})
    ask_to_sleep(s, 3)
    s.stage.sleepers.interrupt()
    s.run(2.0)
    assert is_up(s, 3) and votes(s) == [1, 1, 1]


@pytest.mark.slow
@pytest.mark.any_user
def test_the_last_voter_stays_if_all_are_put_to_sleep_at_once(story: Story) -> None:
    s = cluster(story)
    for node in (1, 2, 3):
        ask_to_sleep(s, node, at=node)
    s.until(lambda: sum(is_up(s, node) for node in (1, 2, 3)) == 1, "two nodes to power off")
    s.run(1.0)
    assert sum(votes(s)) == 1 and "is the last node with a vote" in s.stage.sleepers.refusals[0]


@pytest.mark.any_user
def test_an_ordinary_shutdown_gives_up_no_vote(story: Story) -> None:
    s = cluster(story)
    s.leave(3, 2)
    s.run(1.0)
    assert (votes(s), s.quorate()) == ([1, 1, 1], set())


def test_a_node_stays_on_until_the_change_is_confirmed(story: Story) -> None:
    s = cluster(story, confirm=5)
    asleep(s, 3)
    s.run(8.0)
    assert votes(s) == [1, 1, 0]


def test_a_node_that_fails_before_the_confirmation_keeps_its_vote(story: Story) -> None:
    s = cluster(story, confirm=5)
    ask_to_sleep(s, 3)
    s.run(1.0)
    s.power_off(3)
    s.run(7.0)
    assert votes(s) == [1, 1, 1]


def stays_on_while_held(s: StoryCluster, node: NodeId) -> None:
    s.stage.hosts[node].storage.held.add(CONFIG)
    ask_to_sleep(s, 2, at=3 - node)
    s.run(2.0)
    s.stage.hosts[node].storage.held.clear()
    s.until(lambda: not is_up(s, 2), "node 2 to power off")


def test_a_node_stays_on_until_the_change_is_on_its_disk(story: Story) -> None:
    stays_on_while_held(cluster(story, 2), 2)


def test_a_node_stays_on_until_the_change_is_on_the_disk_of_the_other(story: Story) -> None:
    stays_on_while_held(cluster(story, 2), 1)


def test_a_node_stays_on_until_the_voter_set_is_committed(story: Story) -> None:
    s = cluster(story, 2)
    s.stage.hosts[2].storage.log_delay = 1.0
    asleep(s, 2)
    assert s.kind(1) == "majority"
    s.stage.hosts[2].storage.log_delay = 0.0


def test_a_node_stays_on_while_another_change_is_agreed_on(story: Story) -> None:
    """A change that it leaves unanswered could never be resolved without it, and would block all later ones."""
    s = cluster(story)
    s.stage.hosts[3].storage.held.add(CONFIG)
    ask_to_sleep(s, 3)
    s.run(0.5)
    s.stage.hosts[2].storage.held.add("promises")
    change = s.stage.administrator.change_nothing(s.stage.hosts[1])
    s.stage.hosts[3].storage.held.clear()
    s.run(2.0)
    assert is_up(s, 3) and not change.outcome
    s.stage.hosts[2].storage.held.clear()


def slow_to_power_off(story: Story) -> StoryCluster:
    """Return a cluster whose node 3 has asked to be powered off, but keeps running."""
    s = cluster(story)
    s.stage.hosts[3].powers_off = False
    ask_to_sleep(s, 3)
    s.until(lambda: bool(s.stage.sleepers.fell_asleep), "the request to power off")
    return s


def test_a_node_that_is_powering_off_refuses_changes(story: Story) -> None:
    """The change would wait for its confirmation, or even give it a vote."""
    s = slow_to_power_off(story)
    s.run(1.0)
    change = s.stage.administrator.apply(s.stage.hosts[1], "votes", partial(amend.set_votes, node=3, votes=1))
    s.run(0.5)
    assert change is not None and change.outcome == REFUSED
    s.power_off(3)


def test_a_node_whose_host_stays_on_can_be_woken(story: Story) -> None:
    s = slow_to_power_off(story)
    s.run(POWER_OFF_TIME + 1.0)
    assert votes(s) == [1, 1, 0]
    s.stage.sleepers.wake(3, s.stage.hosts[1])
    awake(s, 3)


def test_a_restart_of_the_daemon_returns_no_vote(story: Story) -> None:
    s = cluster(story)
    s.stage.hosts[1].storage.held.add(CONFIG)
    ask_to_sleep(s, 3, at=2)
    s.run(0.5)
    s.kill(3)
    s.formed(3)
    s.run(1.0)
    assert votes(s) == [1, 1, 0]
    s.stage.hosts[1].storage.held.clear()
    s.until(lambda: not is_up(s, 3), "node 3 to power off")


def test_the_vote_returns_only_when_the_node_has_caught_up(story: Story) -> None:
    s = cluster(story, 2)
    asleep(s, 2)
    s.acked(1, "x")
    s.stage.hosts[2].storage.log_delay = 1.0
    awake(s, 2)
    s.stage.hosts[2].storage.log_delay = 0.0


def test_a_node_wakes_after_the_cluster_has_changed(story: Story) -> None:
    """It has missed two new keys, a new node, a removed one and a new timeout."""
    s = cluster(story, also=("rotate", "add", "remove", "token"))
    asleep(s, 3)
    for _ in range(2):
        s.rotate_key(1)
        s.run(2.0)
    s.add(4, at=1)
    s.remove(2, at=1)
    s.run(2.0)
    s.set_token(540, at=1)
    s.start(3)
    s.until(lambda: votes(s) == [1, 1, 1], "its vote")


def test_a_sleeping_node_is_removed(story: Story) -> None:
    s = cluster(story, also=("remove",))
    asleep(s, 3, 2)
    s.remove(3, at=1)
    s.start(3)
    awake(s, 2)
    assert s.quorate() == {1, 2}


def test_any_node_may_crash_while_one_falls_asleep(story: Story) -> None:
    s = cluster(story)
    with s.each_crash(sample=8):
        ask_to_sleep(s, 3)
        s.run(0.5)


def test_any_node_may_crash_while_one_wakes(story: Story) -> None:
    s = cluster(story, 2)
    asleep(s, 2)
    with s.each_crash(sample=8):
        s.start(2)
        s.run(1.0)


def test_a_node_proposes_nothing_while_an_operator_recovers_the_cluster(story: Story) -> None:
    """Its change would collide with the removal of the lost nodes, which also gives it a vote."""
    s = cluster(story, also=("set-expected",), **ARBITER)
    asleep(s, 3)
    s.power_off(1, 2)
    s.start(3)
    s.settled([3])
    version = s.version(3)
    assert not s.expected(3, 1, for_good=True) and not s.recover(3)
    s.run(2.0)
    assert s.version(3) == version
    story.play = None  # the lost nodes must not return, so the cluster cannot converge
