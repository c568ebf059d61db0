"""Compares predictions about node failures with the verdicts of cores that actually lose those nodes."""

from __future__ import annotations

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.options import QuorumOptions
from quorum.what_if import ClusterState, QuorumForecast
from tests.quorum.test_model import options
from tests.quorum.world import World, options_of, with_nodes
from transport.ids import NodeId


def standing_of(world: World, node: NodeId) -> ClusterState:
    """Return the state of the cluster as `clusterctl` reads it from one member."""
    view = world.nodes[node].status()
    verdict = view.verdict
    return ClusterState(view.votes, verdict.expected, verdict.quorum, verdict.quorate)


def world_after(chosen: QuorumOptions, *rings: tuple[NodeId, ...]) -> World:
    """Return a world whose nodes have formed these rings, one after another."""
    world = World(chosen)
    for ring in rings:
        world.ring(*ring)
    return world


def outlook(world: World, node: NodeId) -> QuorumForecast:
    return QuorumForecast(world.options, standing_of(world, node), lambda number: f"n{number}")


@pytest.mark.slow
@given(options(special=True), st.sets(st.integers(1, 8)), st.data())
def test_predictions_come_true(chosen: QuorumOptions, absent: set[NodeId], data: st.DataObject):
    """For any options and absent nodes, the remaining nodes reach the predicted verdict."""
    everybody = tuple(sorted(chosen.votes))
    present = tuple(node for node in everybody if node not in absent) or everybody
    looked = outlook(world_after(chosen, everybody, present), present[0])
    lost = data.draw(st.sets(st.sampled_from(present), max_size=len(present) - 1))
    left = tuple(node for node in present if node not in lost)
    then = world_after(chosen, everybody, present, left).nodes[left[0]].status().verdict
    predicted = looked.after_loss(lost)
    assert looked.fits
    assert (predicted.quorate, predicted.votes, predicted.quorum) == (then.quorate, then.total, then.quorum)


@pytest.mark.slow
@given(options(special=True), st.sets(st.integers(1, 8), max_size=3))
def test_may_fail_holds_for_any_nodes(chosen: QuorumOptions, absent: set[NodeId]):
    """Any `tolerated_failures()` members can fail without loss of quorum, but one more failure can cause it."""
    everybody = tuple(sorted(chosen.votes))
    present = tuple(node for node in everybody if node not in absent) or everybody
    looked = outlook(world_after(chosen, everybody, present), present[0])
    count = looked.tolerated_failures()
    if not looked.standing.quorate:
        assert count == 0
        return
    assert all(looked.after_loss(lost).quorate for lost in combinations(present, count))
    assert count + 1 >= len(present) or not all(
        looked.after_loss(lost).quorate for lost in combinations(present, count + 1)
    )


@pytest.mark.parametrize(
    "chosen, rings, at_once, in_turn",
    [
        (options_of(3), [(1, 2, 3)], 1, 1),
        (options_of(4), [(1, 2, 3, 4)], 1, 1),
        (options_of(5), [(1, 2, 3, 4, 5), (1, 2, 3, 4)], 1, 1),  # one is absent already
        (options_of(2), [(1, 2)], 0, 0),
        (options_of(2, two_node=True), [(1, 2)], 1, 1),
        (options_of(8, last_man_standing=True), [tuple(range(1, 9))], 3, 6),
        (options_of(3), [(1,)], 0, 0),  # not quorate: nothing to lose
    ],
)
def test_how_many_may_fail(chosen: QuorumOptions, rings: list[tuple[NodeId, ...]], at_once: int, in_turn: int):
    """The predictions match the tables of docs/reference/quorum.md."""
    looked = outlook(world_after(chosen, *rings), rings[-1][0])
    assert (looked.tolerated_failures(), looked.tolerated_failures_in_turn()) == (at_once, in_turn)


def test_expected_votes_set_by_an_operator_count():
    """Two of four nodes are quorate after `expected 2`, but then neither of them may fail."""
    world = world_after(options_of(4), (1, 2, 3, 4), (1, 2))
    assert not world.quorate(1)
    world.nodes[1].set_expected(2)
    world.deliver()
    looked = outlook(world, 1)
    assert (looked.fits, looked.standing.quorate, looked.tolerated_failures()) == (True, True, 0)


def test_a_tie_is_broken_after_the_deciding_node_has_left():
    """Node 1 left while the others stayed quorate, so node 2 now breaks ties, and its half is quorate."""
    chosen = options_of(4, auto_tie_breaker="lowest")
    looked = outlook(world_after(chosen, (1, 2, 3, 4), (2, 3, 4), (2, 3)), 2)
    assert (looked.standing.quorate, looked.fits, looked.breaker) == (True, True, 2)


def test_a_node_that_has_not_joined_yet_is_not_expected():
    """One of three nodes may fail while a fourth is listed but has not joined. Once it has joined, still only one may
    fail."""
    world = world_after(options_of(3), (1, 2, 3))
    world.reconfigure(with_nodes(world.options, 4), 1, 2, 3)
    looked = outlook(world, 1)
    assert (looked.standing.expected, looked.fits, looked.tolerated_failures()) == (3, True, 1)
    assert (looked.complete().standing.expected, looked.complete().tolerated_failures()) == (4, 1)


def test_the_halves_of_a_split():
    """The halves are as equal as votes allow, and each has its own verdict."""
    even = outlook(world_after(options_of(4), (1, 2, 3, 4)), 1)
    assert even.halves() == ((1, 2), (3, 4))
    assert [even.after_membership(half).quorate for half in even.halves()] == [False, False]
    breaker = outlook(world_after(options_of(4, auto_tie_breaker="lowest"), (1, 2, 3, 4)), 1)
    assert [breaker.after_membership(half).breaker for half in breaker.halves()] == [1, 0]
    heavy = outlook(world_after(options_of(5, votes={1: 3, 2: 3, 3: 2, 4: 2, 5: 2}), (1, 2, 3, 4, 5)), 1)
    assert heavy.halves() == ((1, 2), (3, 4, 5))


def test_how_many_nodes_must_return():
    """`nodes_needed_to_return()` is the number of absent nodes needed to regain quorum. With wait_for_all, all are
    needed."""
    assert outlook(world_after(options_of(5), (1,)), 1).nodes_needed_to_return() == 2
    assert outlook(world_after(options_of(5, wait_for_all=True), (1,)), 1).nodes_needed_to_return() == 4
    assert outlook(world_after(options_of(3), (1, 2)), 1).nodes_needed_to_return() == 0


def test_a_device_that_votes_for_this_side_goes_on_doing_so():
    """With two nodes and a device that votes for this side, either node may fail; without its vote, neither may."""
    chosen = QuorumOptions(votes={1: 1, 2: 1}, device=True, device_votes=1)
    with_device = QuorumForecast(chosen, ClusterState({1: 1, 2: 1}, 3, 2, True, device=True), str)
    without = QuorumForecast(chosen, ClusterState({1: 1, 2: 1}, 3, 2, True), str)
    assert (with_device.tolerated_failures(), without.tolerated_failures()) == (1, 0)
    assert [with_device.after_membership([1], device).quorate for device in (True, False)] == [True, False]


def test_an_arbiter_does_not_vote_for_less_than_half():
    """With lms, one node of three and the arbiter would have enough votes, but not enough of the data."""
    chosen = QuorumOptions(
        votes=dict.fromkeys((1, 2, 3), 1), device=True, device_votes=2, device_address="arbiter:5403"
    )
    forecast = QuorumForecast(chosen, ClusterState(dict(chosen.votes), 5, 3, True, device=True), str)
    assert [forecast.after_membership(part).quorate for part in ([1, 2], [1])] == [True, False]
    assert forecast.tolerated_failures() == 1
