"""Tests the vote of a quorum device: valid for one ring, for a limited time, and from one device."""

from __future__ import annotations

import math
from typing import Any

import pytest

from quorum.messages import Flag, NodeInfo, encode
from tests.quorum.world import World, options_of
from transport.errors import Refused
from transport.events import ConfigurationChange
from transport.ids import RingId


def two_with_device() -> World:
    world = World(options_of(2, device=True, device_votes=1, device_timeout=10.0, device_sync_timeout=30.0))
    world.ring(1, 2)
    return world


def cast(world: World, node: int, vote: bool, name: str = "net", master: bool = False) -> None:
    ring_id = world.nodes[node].status().verdict.ring_id
    world.nodes[node].set_device(
        registered=True, alive=True, cast=vote, name=name, ring_id=ring_id, now=world.now, master_wins=master
    )
    world.deliver()


def test_device_vote_is_for_one_ring() -> None:
    """A vote must carry the current ring's id, and a vote for the old ring does not count in the new one."""
    world = two_with_device()
    cast(world, 1, True)
    assert world.numbers(1) == (3, 3, 2, True)
    old = world.last(1).ring_id
    world.ring(1)
    assert not world.quorate(1)
    assert world.last(1).reason == "1 of 3 votes, 2 needed; the quorum device has not voted in this ring yet"
    with pytest.raises(Refused):
        world.nodes[1].set_device(registered=True, alive=True, cast=True, name="net", ring_id=old, now=world.now)
    cast(world, 1, True)
    assert world.quorate(1)


def test_a_verdict_by_the_device_ends_with_its_ring() -> None:
    """The device's vote for the old ring does not keep a verdict alive during the next barrier, because the arbiter may
    have given the vote to other nodes since (Q4)."""
    world = World(options_of(3, device=True, device_votes=2, device_timeout=10.0, device_sync_timeout=30.0))
    world.ring(1, 2, 3)
    cast(world, 1, True)
    core = world.nodes[1]
    core.on_configuration(ConfigurationChange(True, RingId(90, 1, 1), (1, 2, 3), transitional_members=(1,)), world.now)
    assert core.quorate(world.now)  # 3 of 5 with the other members, which have just answered
    core.sync_activate({n: world.nodes[n].sync_state() for n in (1, 2, 3)}, world.now)
    world.ring(1)
    cast(world, 1, True)
    assert world.quorate(1)  # 3 of 5 with the device's two
    core.on_configuration(ConfigurationChange(True, RingId(99, 1, 1), (1,), transitional_members=(1,)), world.now)
    assert not core.quorate(world.now)


def test_silent_device_loses_its_vote() -> None:
    """The device's vote ends after `timeout` without a poll, or after `sync_timeout` if the ring has changed."""
    world = two_with_device()
    cast(world, 1, True)
    world.ring(1)
    assert not world.nodes[1].sync_ready
    cast(world, 1, True)
    assert world.nodes[1].sync_ready
    world.pass_time(9.8)
    assert world.quorate(1)
    world.pass_time(0.4)
    assert not world.quorate(1)
    assert not world.nodes[1].status().device_alive


def test_a_late_device_vote_is_refused() -> None:
    """A vote is refused once its validity has ended, because the arbiter may then give it to other nodes (Q1 with a
    device)."""
    world = two_with_device()
    cast(world, 1, False)
    world.ring(1)
    core, ring = world.nodes[1], world.last(1).ring_id
    with pytest.raises(Refused, match="too late"):
        core.set_device(
            registered=True, alive=True, cast=True, name="net", ring_id=ring, now=world.now, valid_until=world.now
        )
    assert not world.quorate(1)
    assert not core.sync_ready


def test_barrier_waits_no_longer_than_sync_timeout() -> None:
    world = two_with_device()
    cast(world, 1, True)
    world.ring(1)
    world.pass_time(29.8)
    assert not world.nodes[1].sync_ready
    world.pass_time(0.4)
    assert world.nodes[1].sync_ready


def test_first_device_name_wins() -> None:
    """The first registered name is valid for the whole cluster, and no device can register where none is configured."""
    world = two_with_device()
    cast(world, 1, False)
    with pytest.raises(Refused):
        cast(world, 2, False, name="other")
    with pytest.raises(Refused):
        cast(World(options_of(2)), 1, False)


def test_master_wins() -> None:
    """With master_wins, a member with the device's vote makes its component quorate."""
    world = World(options_of(4, device=True, device_votes=1))
    world.ring(1, 2, 3, 4)
    world.ring(1)
    cast(world, 1, True, master=True)
    assert world.quorate(1)
    assert world.last(1).reason == "2 of 5 votes, 3 needed, but the quorum device has chosen this partition"


def test_a_verdict_that_needs_the_device_needs_all_members() -> None:
    """With the device's votes, a verdict lasts only while all members answer. Only then does a member's ring without
    this node prove that this node no longer counts these votes."""
    world = World(options_of(4, device=True, device_votes=1))
    world.ring(1, 2, 3, 4)
    world.ring(1, 2)
    cast(world, 1, True)
    assert world.numbers(1) == (5, 3, 3, True)
    core = world.nodes[1]
    core.beat((2,), 0.2, 0.2)
    assert core.lease_until(0.2) == pytest.approx(0.68)
    world.pass_time(0.7, beating=False)
    assert not world.quorate(1)


def test_the_nodes_own_majority_does_not_need_all_members() -> None:
    """A majority of nodes stays quorate although one member is silent and the device's vote ends."""
    world = World(options_of(4, device=True, device_votes=1))
    world.ring(1, 2, 3, 4)
    cast(world, 1, True)
    core = world.nodes[1]
    core.beat((2, 3), 0.4, 0.4)
    cast(world, 1, False)
    core.handle_timeout(0.6)
    assert core.quorate(0.6) and all(verdict.quorate for verdict in world.verdicts[1])


def share(world: World, node: int, ring_id: RingId | None = None, valid_until: float = math.inf) -> None:
    core = world.nodes[node]
    ring = core.status().verdict.ring_id if ring_id is None else ring_id
    report: dict[str, Any] = {"registered": True, "alive": True, "cast": True, "name": "arbiter", "ring_id": ring}
    core.set_device(**report, now=world.now, valid_until=valid_until, shared=True)
    world.deliver()


def test_a_shared_vote_counts_for_the_whole_ring() -> None:
    """A member without a connection to the arbiter counts the vote of another member, until that one withdraws it or
    the ring ends (S4)."""
    world = World(options_of(4, device=True, device_votes=1))
    world.ring(1, 2, 3, 4)
    world.ring(1, 2)
    share(world, 1, valid_until=5.0)
    assert world.numbers(2) == (5, 3, 3, True)
    assert not world.nodes[2].status().device_casts
    world.pass_time(4.9)
    assert world.quorate(2)
    world.pass_time(0.2)
    assert not world.quorate(1) and not world.quorate(2)
    share(world, 1)
    assert world.quorate(2)
    world.ring(2)
    assert not world.quorate(2)


def test_a_shared_vote_for_an_earlier_ring_does_not_count() -> None:
    """A report may wait for the token until the next ring has formed. The vote in it does not count there."""
    world = World(options_of(4, device=True, device_votes=1))
    world.ring(1, 2, 3, 4)
    world.ring(1, 2)
    ring = world.last(1).ring_id
    late = encode(NodeInfo(1, 5, Flag.DEVICE_CAST | Flag.DEVICE_SHARED, 0, 1, "arbiter", ring))
    world.nodes[2].receive(1, late, world.now)
    assert world.quorate(2)
    world.ring(1, 2)
    world.nodes[2].receive(1, late, world.now)
    assert not world.quorate(2)


def test_the_barrier_does_not_wait_if_the_nodes_have_a_majority() -> None:
    """A silent arbiter does not delay a ring that is quorate without it."""
    world = World(options_of(4, device=True, device_votes=1))
    world.ring(1, 2, 3, 4)
    cast(world, 1, True)
    world.form(1, 2, 3)
    assert world.nodes[1].sync_ready
    world.form(1, 2)
    assert not world.nodes[1].sync_ready


def test_waiting_for_all_nodes_does_not_include_the_device() -> None:
    """With wait_for_all, two nodes that are both present need no device."""
    world = World(options_of(2, device=True, device_votes=1, wait_for_all=True))
    world.ring(1, 2)
    assert world.numbers(1) == (3, 2, 2, True)


def test_a_new_ring_ends_a_shared_vote_without_a_report() -> None:
    """All members know that the vote for the old ring has ended, so nobody has to announce it."""
    world = two_with_device()
    share(world, 1)
    world.ring(1)
    world.nodes[1].set_device(
        registered=True, alive=True, cast=False, name="arbiter", ring_id=world.last(1).ring_id, now=world.now
    )
    assert world.nodes[1].next_event() is None


def test_an_arbiter_ends_wait_for_all_in_a_running_cluster() -> None:
    """A new arbiter replaces wait_for_all at once, although this option is otherwise read only at startup."""
    world = World(options_of(2, wait_for_all=True))
    world.ring(1, 2)
    world.reconfigure(options_of(2, wait_for_all=False, device=True, device_votes=1), 1, 2)
    world.ring(1)
    cast(world, 1, True)
    assert world.quorate(1)
