"""Tests the timeouts that a cluster chooses for its network if totem.token is not set (L10, Q4)."""

from __future__ import annotations

import re

import pytest

from clusterd.records.timeout_choice import Cause, TimeoutChoice
from tests.sim.stories.language import StoryCluster
from tests.sim.stories.story import Story

pytestmark = pytest.mark.timeout(600)  # enough for a busy machine

QUIET = 600.0  # seconds, as in the product


def stall_and_recover(s: StoryCluster, seconds: float = 1.0, *nodes: int, loses: bool = False) -> None:
    """Let the network stall, and run until the running nodes have a ring again and have judged the stall."""
    s.stall(seconds, *nodes, loses=loses)
    s.run(2.0)
    s.until(lambda: len(s.rings()) == 1, "one ring")


def raised(s: StoryCluster) -> float:
    """Form the cluster, let it stall twice, and return the token timeout that all nodes then use."""
    s.formed()
    s.run(1.0)
    stall_and_recover(s)
    s.stall(1.0)
    s.until(lambda: min(s.tokens()) > 2.0, "longer timeouts")
    s.formed()
    s.run(1.5)
    (token,) = s.tokens()
    return token


def restart_hard(s: StoryCluster, *nodes: int) -> None:
    """Cut the power of nodes and start them again at once, so that they know only what was on their disks."""
    s.power_off(*nodes)
    s.hang_disk(*nodes, hung=False)
    s.start(*nodes)


# -- distance ------------------------------------------------------------------------------------------------------


@pytest.mark.full
def test_five_sites_at_300_ms_are_built_and_stay(story: Story) -> None:
    build_five_sites(story, 0.3)


@pytest.mark.full
def test_five_sites_at_150_ms_are_built_and_stay(story: Story) -> None:
    build_five_sites(story, 0.15)


def build_five_sites(story: Story, round_trip: float) -> None:
    """The members raise their timeouts before each far host joins, so none of them loses its quorum."""
    s = story(3, quiet=20.0, administered=("add",))
    s.set_round_trip(round_trip)
    s.start(1, 2, 3)
    s.until(lambda: s.quorate() == {1, 2, 3} and s.writable(1), "three sites", within=20.0)
    s.run(5.0)
    lapses = s.lapses()
    for node in (4, 5):
        s.expect_host(1, round_trip)
        assert min(s.tokens()) > 12 * round_trip
        s.add(node, at=1, joins=False)
        s.until(lambda node=node: node in s.quorate() and s.writable(node), (f"node {node}"), within=30.0)  # type: ignore[misc]
        s.run(5.0)
    ring = s.ring_id(1)
    s.run(60.0)
    s.acked(5, "x")
    assert (s.lapses(), s.ring_id(1), s.quorate()) == (lapses, ring, {1, 2, 3, 4, 5})
    assert "the token needs at least" in s.token_reason(3)


@pytest.mark.slow
@pytest.mark.parametrize(
    "nodes, round_trip",
    [(3, 0.3), *(pytest.param(*one, marks=pytest.mark.full) for one in ((5, 0.3), (9, 0.14), (3, 0.9)))],
)
def test_a_ring_forms_where_the_default_timeouts_allow_none(story: Story, nodes: int, round_trip: float) -> None:
    """Without any ring, each node raises its own timeouts: for late pongs, or for a token that does not return."""
    s = story(nodes, quiet=QUIET)
    s.set_round_trip(round_trip)
    s.start(*range(1, nodes + 1))
    s.until(lambda: len(s.ring(1)) == len(s.quorate()) == nodes and s.writable(1), "one ring", within=60.0)
    s.run(8.0)
    ring, lapses = s.ring_id(1), s.lapses()
    s.run(8.0)
    assert (s.ring_id(1), s.lapses(), len(s.tokens())) == (ring, lapses, 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "nodes, round_trip, figures",
    [
        (3, 0.4, r"a round trip takes 40\d ms, and the ping timeout is 300 ms"),
        pytest.param(5, 0.26, r"rotation takes 65\d ms, and the token timeout is 600 ms", marks=pytest.mark.full),
    ],
)
def test_each_node_says_that_its_timeouts_are_too_short(
    story: Story, nodes: int, round_trip: float, figures: str
) -> None:
    """A value of totem.token is never replaced, so no ring forms."""
    s = story(nodes)
    s.set_round_trip(round_trip)
    s.start(*range(1, nodes + 1))
    s.run(6.0)
    said = [s.too_slow(node) for node in range(1, nodes + 1)]
    assert all(re.search(figures, text) for text in said), said
    assert s.tokens() == {0.6}


def formed_far_apart(s: StoryCluster, round_trip: float) -> None:
    s.set_round_trip(round_trip)
    s.start(*s.stage.plan.nodes)
    s.until(lambda: s.quorate() == set(s.stage.plan.nodes) and s.writable(1), "one ring", within=60.0)
    s.run(12.0)


@pytest.mark.full
@pytest.mark.parametrize("sites", [3, 5])
def test_a_restart_at_a_far_site_costs_no_verdict(story: Story, sites: int) -> None:
    """The node is back before the ring without it has passed its barrier, so two rings form without a new verdict."""
    s = story(sites, quiet=QUIET)
    formed_far_apart(s, 0.3)
    others = range(2, sites + 1)
    lapses = [s.lapses(node) for node in others]
    s.stopped(1)
    s.run(0.5)
    s.start(1)
    s.until(lambda: len(s.ring(1)) == sites and s.writable(1), "node 1", within=20.0)
    assert [s.lapses(node) for node in others] == lapses


@pytest.mark.full
@pytest.mark.parametrize(
    "sites, round_trip, down, arbiter",
    [(3, 0.15, 0.5, False), (3, 0.3, 0.5, False), (5, 0.3, 0.5, False), (4, 0.3, 0.5, True), (3, 0.9, 3.0, False)],
)
def test_a_restart_between_far_sites_fails_no_write(
    story: Story, sites: int, round_trip: float, down: float, arbiter: bool
) -> None:
    """Two rings form in a row. A write waits for both, and so does one that finds the store closed."""
    s = story(sites, quiet=QUIET, device=arbiter, device_votes=int(arbiter))
    formed_far_apart(s, round_trip)
    with s.unnoticed_by(*range(2, sites + 1)):
        s.stopped(1)
        s.run(down)
        s.start(1)
        s.until(lambda: len(s.ring(1)) == sites and s.writable(1), "node 1", within=40.0)


@pytest.mark.full
def test_a_write_ends_after_three_token_timeouts(story: Story) -> None:
    """The deadline follows a change of totem.token, is read at a start, and is never longer than 30 s."""
    s = story(2, administered=("token",))
    s.formed()
    for token, deadline, restarts in ((3000, 9.0, False), (20000, 30.0, False), (2500, 7.5, True), (600, 5.0, False)):
        s.set_token(token, at=1)
        if restarts:
            s.kill(1)
            s.start(1)
            s.until(lambda: s.writable(1), "node 1", within=60.0)
        assert s.stage.hosts[1].node is not None and s.stage.hosts[1].node.replica.deadline == deadline


@pytest.mark.full
def test_the_timeouts_stay_long_enough_for_a_far_node_that_is_off(story: Story) -> None:
    s = story(2, quiet=6.0, device=True, device_votes=1)
    formed_far_apart(s, 0.25)
    s.stopped(2)
    s.run(45.0)
    with s.unnoticed_by(1):
        s.formed(2)
        s.run(5.0)


# -- stalls --------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    "seconds, loses, stalls",
    [
        (1.0, False, 3),
        *(
            pytest.param(*one, 30, marks=pytest.mark.full)
            for one in ((1.0, False), (1.0, True), (0.4, False), (0.4, True), (1.4, True))
        ),
    ],
)
def test_regular_stalls_cost_the_quorum_at_most_twice(story: Story, seconds: float, loses: bool, stalls: int) -> None:
    """Stalls that the timeouts survive keep them from being lowered too far, also after many quiet periods."""
    s = story(3, quiet=40.0)
    s.set_round_trip(0.03)
    s.formed()
    for _ in range(stalls):
        s.run(4.0)
        s.stall(seconds, loses=loses)
    s.run(4.0)
    assert 1 <= max(s.lapses(node) for node in (1, 2, 3)) <= 2
    assert "has stalled for" in s.token_reason(1)


def test_one_pulled_cable_does_not_slow_down_failover(story: Story) -> None:
    s = story(3, quiet=QUIET)
    s.formed()
    s.run(1.0)
    stall_and_recover(s, 1.5, 3, loses=True)
    assert (s.lapses(3), s.tokens()) == (1, {0.6})
    s.power_off(2)
    s.until(lambda: s.ring(1) == {1, 3}, "a ring without node 2", within=0.9)


@pytest.mark.full
@pytest.mark.parametrize("loses", [True, False])
@pytest.mark.parametrize("seconds", [0.5, 0.8, 1.5, 4.0])
@pytest.mark.parametrize("nodes", [2, 5])
def test_a_single_stall_raises_nothing(story: Story, nodes: int, seconds: float, loses: bool) -> None:
    """It counts once for all peers. Packets that it holds back do not count as distance either."""
    s = story(nodes, quiet=QUIET)
    s.formed()
    s.run(2.0)
    stall_and_recover(s, seconds, loses=loses)
    s.run(3.0)
    assert s.tokens() == {0.6}


@pytest.mark.slow
def test_repeated_stalls_raise_the_timeout_to_three_seconds_at_most(story: Story) -> None:
    s = story(3, quiet=QUIET)
    s.formed()
    s.run(1.0)
    for _ in range(3):
        stall_and_recover(s, 1.5, 3, loses=True)
    assert (s.lapses(3), s.tokens()) == (2, {3.0})


@pytest.mark.full
def test_distance_gets_more_than_stalls_do(story: Story) -> None:
    s = story(3, quiet=QUIET)
    assert raised(s) == 3.0
    s.set_round_trip(0.9)
    s.until(lambda: min(s.tokens()) > 4 * 0.9, "timeouts for the distance", within=40.0)


@pytest.mark.full
def test_a_longer_timeout_for_stalls_is_followed_and_then_lowered(story: Story) -> None:
    """Version 0.4.0 proposes and stores such a timeout. Stalls that continue keep only 3 s of it."""
    s = story(3, quiet=20.0)
    s.formed()
    host = s.stage.hosts[3]
    assert host.node is not None
    host.node.timeouts.receive(3, b"\x01" + TimeoutChoice(0, 3.3, Cause.STALL, 1.05, 1).encode(), host.now())
    s.run(0.5)
    s.restarted(3)
    s.until(lambda: s.tokens() == {3.3}, "the stored timeout on all nodes")
    for _ in range(16):
        stall_and_recover(s, 1.4)
    assert s.tokens() == {3.0}


def test_a_paused_or_restarted_peer_is_no_stall(story: Story) -> None:
    """Node 1 loses its quorum each time, but the network is not the cause, so detection stays fast."""
    s = story(2, quiet=QUIET)
    s.formed()
    s.run(1.5)
    for _ in range(2):
        s.pause(2, 1.0)
        s.formed()
        s.run(1.5)
    s.power_off(2)
    s.run(1.0)
    s.formed()
    s.run(2.0)
    assert (s.lapses(1), s.tokens()) == (3, {0.6})


@pytest.mark.full
def test_partitions_are_no_stalls(story: Story) -> None:
    """The longest timeout for stalls would not bridge them, so they raise nothing even if they are repeated."""
    s = story(3, quiet=QUIET)
    for seconds in (4.0, 4.0, 2.5):
        s.formed()
        s.run(2.0)
        s.stall(seconds, 3, loses=True)
    s.formed()
    s.run(3.0)
    assert s.tokens() == {0.6}


# -- lowering and restarts -------------------------------------------------------------------------------------------


@pytest.mark.full
def test_timeouts_are_lowered_slowly_and_without_a_lapse(story: Story) -> None:
    s = story(3, quiet=10.0)
    token, ring, lapses = raised(s), s.ring_id(1), s.lapses()
    while token > 0.6:
        s.run(8.0)
        assert s.tokens() == {token}
        s.until(lambda before=token: max(s.tokens()) < before, "the next step", within=15.0)  # type: ignore[misc]
        assert s.token(1) > 0.6 * token
        token = s.token(1)
    assert (s.ring_id(1), s.lapses()) == (ring, lapses)
    s.power_off(3)
    s.until(lambda: s.ring(1) == {1, 2}, "a ring without node 3", within=0.9)


def test_the_choice_survives_a_restart_of_all_nodes(story: Story) -> None:
    s = story(2, quiet=QUIET)
    token = raised(s)
    s.power_off(1, 2)
    s.start(1, 2)
    assert (s.tokens(), s.version(1)) == ({token}, 1)
    assert re.search(r"has stalled for 1[01]\d\d ms", s.token_reason(1))  # as either node has measured it


@pytest.mark.full
def test_a_node_that_missed_the_lowering_raises_nothing(story: Story) -> None:
    s = story(3, quiet=3.0)
    token = raised(s)
    s.leave(3)
    s.until(lambda: s.token(1) == 0.6, "the default", within=40.0)
    s.start(3)
    assert s.token(3) == token
    s.formed()
    s.run(2.5)
    assert s.tokens() == {0.6}


@pytest.mark.full
def test_a_node_that_missed_the_raise_takes_it(story: Story) -> None:
    s = story(3, quiet=QUIET)
    s.formed()
    s.leave(3)
    s.run(1.0)
    stall_and_recover(s)
    s.stall(1.0)
    s.until(lambda: min(s.tokens()) > 2.0, "longer timeouts")
    s.formed()
    s.run(0.5)
    assert min(s.tokens()) > 2.0


@pytest.mark.full
def test_the_last_node_keeps_the_arbiters_vote_through_each_step(story: Story) -> None:
    s = story(2, quiet=4.0, device=True, device_votes=1)
    raised(s)
    s.leave(2)
    s.until(lambda: s.ring(1) == {1} and s.writable(1), "node 1 alone")
    lapses = s.lapses(1)
    s.until(lambda: s.token(1) == 0.6 or not s.writable(1), "the default", within=40.0)
    assert (s.lapses(1), s.token(1)) == (lapses, 0.6)


# -- leases (the checker of Q4 watches every story) --------------------------------------------------------------------


@pytest.mark.full
def test_members_that_cannot_store_a_longer_timeout_keep_leases_short(story: Story) -> None:
    """After a restart they would wait only as long as before, while node 3 still had its lease."""
    s = story(3, quiet=QUIET)
    s.formed()
    s.run(1.0)
    stall_and_recover(s)
    s.hang_disk(1, 2)
    s.stall(1.0)
    s.until(lambda: s.token(3) > 2.0 and s.quorate() == {1, 2, 3}, "a longer timeout at node 3")
    s.run(0.3)
    assert s.token_reason(3).endswith("until n1 has saved it to its disk")
    s.split([1, 2], [3])
    restart_hard(s, 1, 2)
    s.settled([1, 2], [3])


@pytest.mark.full
def test_a_longer_timeout_waits_for_the_arbiter(story: Story) -> None:
    """Others may count this node's vote for as long as a lease. So the arbiter must know, or the vote be gone."""
    s = story(2, quiet=QUIET, device=True, device_votes=1)
    s.formed()
    s.until(lambda: s.has_arbiters_vote(1), "the arbiter's vote", within=30.0)
    s.arbiter.pause()
    s.stage.hosts[1].node.timeouts.expect_host([1.0], s.stage.hosts[1].now())  # type: ignore[union-attr]
    s.until(lambda: s.token(1) > 0.6, "a longer timeout")
    assert not s.has_arbiters_vote(1)


def miss_lowering(s: StoryCluster) -> None:
    """Let nodes 1 and 2 lower their timeouts, and then cut off node 3, which has a fresh lease of the old length."""
    token = raised(s)
    rule = s.lose(lambda m: m.receiver == 3 and m.kind == "multicast" and s.lowerings(1) > 0, times=None)
    s.until(lambda: max(s.token(1), s.token(2)) < token, "the first step", within=30.0)
    s.split([1, 2], [3])
    rule.left = 0
    assert s.token(3) == token and 3 in s.quorate()


@pytest.mark.full
def test_a_partition_during_a_lowering(story: Story) -> None:
    """Nodes 1 and 2 take the step, but node 3 never receives it. They wait for its longer lease."""
    s = story(3, quiet=6.0)
    miss_lowering(s)
    s.until(lambda: s.ring(1) == {1, 2}, "a ring without node 3", within=15.0)


@pytest.mark.full
def test_a_restart_during_a_lowering(story: Story) -> None:
    """They also wait for that lease if they restart with the lower timeout on their disks."""
    s = story(3, quiet=6.0)
    miss_lowering(s)
    restart_hard(s, 1, 2)
    s.until(lambda: s.ring(1) == {1, 2}, "a ring without node 3", within=15.0)
