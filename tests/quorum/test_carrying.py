"""Tests how long the old verdict lasts while the members of a new ring synchronize (Q4, L9)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorum.votequorum import Votequorum
from tests.quorum.test_device import cast, two_with_device
from tests.quorum.world import World, options_of
from transport.events import ConfigurationChange
from transport.ids import NodeId, RingId

TOKEN, LEASE = 0.6, 0.48
NEXT = RingId(99, 1, 1)


def with_vote(world: World, *members: NodeId) -> Votequorum:
    """Return node 1, with the device's vote for a ring of `members`."""
    world.ring(*members)
    cast(world, 1, True)
    assert world.quorate(1)
    return world.nodes[1]


def install(core: Votequorum, *members: NodeId, at: float = 0.0, exclusion: float = TOKEN) -> None:
    core.on_configuration(ConfigurationChange(True, NEXT, members, answered_at=at, exclusion=exclusion), at)


@pytest.mark.parametrize("exclusion, until", [(TOKEN, LEASE), (3.0, LEASE), (0.1, 0.08), (0.0, 0.0)])
def test_a_node_that_joins_replaces_the_devices_vote_for_the_shortest_lease(exclusion: float, until: float) -> None:
    core = with_vote(two_with_device(), 1)
    install(core, 1, 2, exclusion=exclusion)
    assert core.lease_until(0.0) == pytest.approx(until)


def test_a_ring_that_still_needs_the_device_carries_nothing() -> None:
    """The arbiter may give its vote to the other two nodes."""
    core = with_vote(World(options_of(4, device=True, device_votes=3)), 1)
    install(core, 1, 2)
    assert not core.quorate(0.0)


def test_votes_that_a_node_has_lost_while_it_was_away_do_not_count() -> None:
    world = World(options_of(3, votes={1: 1, 2: 1, 3: 1}, device=True, device_votes=1))
    world.ring(1, 2, 3)
    with_vote(world, 1, 3)
    world.reconfigure(replace(world.options, votes={1: 1, 2: 0, 3: 1}), 1, 3)
    core = with_vote(world, 1)
    install(core, 1, 2)
    assert not core.quorate(0.0)


def test_a_ring_that_lacks_a_member_does_not_extend_the_verdict() -> None:
    core = with_vote(World(options_of(4, device=True, device_votes=1)), 1, 2)
    install(core, 1, 3, 4)
    assert not core.quorate(0.0)


def test_a_new_ring_does_not_revive_an_expired_verdict() -> None:
    core = with_vote(two_with_device(), 1)
    install(core, 1, 2, at=20.0)
    assert not core.quorate(20.0)


def test_a_promise_counts_from_the_time_of_the_question() -> None:
    world = two_with_device()
    core, ring = world.nodes[1], world.last(1).ring_id
    install(core, 1)
    core.on_promise(2, ring, 0.2, 0.4)
    assert core.lease_until(0.4) == pytest.approx(0.2 + LEASE)


def test_a_promise_for_another_ring_does_not_count() -> None:
    core = two_with_device().nodes[1]
    install(core, 1)
    core.on_promise(2, NEXT, 0.4, 0.4)
    assert core.lease_until(0.4) == pytest.approx(LEASE)


def test_a_late_promise_does_not_revive_the_verdict() -> None:
    world = two_with_device()
    core, ring = world.nodes[1], world.last(1).ring_id
    install(core, 1)
    core.on_promise(2, ring, 0.4, 0.5)
    assert not core.quorate(0.5)


def test_a_promise_does_not_extend_a_verdict_that_needs_the_device() -> None:
    """The vote may have come through the node that has left, which cannot report its end any more."""
    world = World(options_of(4, device=True, device_votes=1))
    core = with_vote(world, 1, 2)
    core.on_promise(2, world.last(1).ring_id, 0.4, 0.4)
    assert core.lease_until(0.4) == pytest.approx(LEASE)


@pytest.mark.parametrize("exclusion, until", [(TOKEN, 0.3 + LEASE), (0.1, LEASE)])
def test_a_member_that_stays_must_answer_too(exclusion: float, until: float) -> None:
    """Its answers count only as long as the T_excl that it has in the new ring."""
    world = World(options_of(4, device=True, device_votes=1))
    core = with_vote(world, 1, 2, 3)
    ring = world.last(1).ring_id
    install(core, 1, 2, exclusion=exclusion)
    core.on_promise(3, ring, 0.2, 0.2)
    assert core.lease_until(0.2) == pytest.approx(LEASE)
    core.beat((2,), 0.3, 0.3)
    core.on_promise(3, ring, 0.4, 0.4)
    assert core.lease_until(0.4) == pytest.approx(until)


@pytest.mark.parametrize(
    "members, answers, until",
    [((1, 2, 3), (2, 3), 0.3 + LEASE), ((1, 2, 3), (2,), LEASE), ((1, 2), (2,), LEASE)],
    ids=["all answer", "one is silent", "the device is needed"],
)
def test_a_majority_renews_the_verdict_after_a_departure(
    members: tuple[NodeId, ...], answers: tuple[NodeId, ...], until: float
) -> None:
    core = with_vote(World(options_of(4, device=True, device_votes=1)), 1, 2, 3, 4)
    install(core, *members)
    core.keep_carrying(0.0)
    core.beat(answers, 0.3, 0.3)
    assert core.lease_until(0.3) == pytest.approx(until)


@pytest.mark.parametrize(
    "answers, until", [((0.4, 0.8), 2 * LEASE), ((0.5,), LEASE)], ids=["for one more lease", "never after its end"]
)
def test_the_renewal_during_a_barrier_is_limited(answers: tuple[float, ...], until: float) -> None:
    core = with_vote(World(options_of(4, device=True, device_votes=1)), 1, 2, 3, 4)
    install(core, 1, 2, 3)
    core.keep_carrying(0.0)
    for at in answers:
        core.beat((2, 3), at, at)
    assert core.lease_until(answers[-1]) == pytest.approx(until)


def test_the_first_lease_of_a_ring_ends_with_the_shortest_timeout_of_its_members() -> None:
    world = World(options_of(2))
    core = world.nodes[1]
    world.form(1, 2, beats=False)
    install(core, 1, 2, exclusion=0.1)
    world.beats(1, 2)
    world.activate(1, 2)
    assert core.lease_until(0.0) == pytest.approx(0.08)


def test_a_lower_timeout_shortens_the_lease_at_once() -> None:
    world = World(options_of(2))
    world.ring(1, 2)
    world.nodes[1].set_exclusion(0.1, 0.0)
    assert world.nodes[1].lease_until(0.0) == pytest.approx(0.08)
