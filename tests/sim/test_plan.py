"""Tests the plans that seeds draw."""

from __future__ import annotations

from random import Random

import pytest

from quorum.options import QuorumOptions, check
from tests.sim.arbiter.setup import COROSYNC, DEFAULT, LAN, WITNESS
from tests.sim.aspects import pick
from tests.sim.fault_plan import KINDS, draw_faults
from tests.sim.plan import SIZES, draw
from tests.sim.settings import can_be_quorate, draw_quorum
from tests.sim.settings import draw as draw_settings


@pytest.mark.full
def test_every_option_and_size_is_drawn() -> None:
    """Over many seeds every option and size occurs, and the product accepts every combination."""
    seen: set[str] = set()
    sizes: set[int] = set()
    arbiters: set[object] = set()
    common = 0
    for seed in range(2000):
        plan, _ = draw(seed)
        quorum = plan.settings.quorum
        assert not check(quorum) and can_be_quorate(quorum)
        assert all(fault.at < fault.until for fault in plan.faults), f"{seed:x}"
        sizes.add(len(plan.nodes))
        if quorum.device:
            setup = plan.settings.arbiter
            arbiters |= {setup.kind, setup.algorithm, setup.tie_breaker, setup.delay}
            common += len(plan.nodes) == 2 and setup == DEFAULT
        seen |= {name for name in QuorumOptions.__slots__ if getattr(quorum, name)}
        seen |= {str(quorum.auto_tie_breaker) if isinstance(quorum.auto_tie_breaker, str) else "list"}
        seen |= {plan.settings.durability, plan.settings.link_mode}
    options = {"two_node", "wait_for_all", "last_man_standing", "allow_downscale", "expected_votes_tracking"}
    assert seen >= options | {"expected_votes", "device", "master_wins", "lowest", "highest", "list"}
    assert seen >= {"memory", "passive", "active", "rr"}
    assert sizes == set(SIZES)
    assert arbiters >= {WITNESS, COROSYNC, "ffsplit", "lms", "2nodelms", "lowest", "highest", "2", LAN}
    assert common > 80  # the most common cluster: two nodes and an arbiter


def test_every_host_event_is_drawn() -> None:
    """Clock steps, a lost address and dropped large packets occur occasionally, and end before the other faults."""
    kinds = {"clock-jump", "clocks-jump", "address-gone", "too-big", "packet-filter"}
    faults = [(fault, plan.faults_end) for plan, _ in map(draw, range(200)) for fault in plan.faults]
    events = [(fault, end) for fault, end in faults if fault.kind in kinds]
    assert {fault.kind for fault, _ in events} == kinds
    assert all(fault.at < fault.until < end for fault, end in events)


def test_aspects_are_drawn_separately() -> None:
    """The same seed with another cluster size has the same load."""
    three, _ = draw(7, 3)
    five, _ = draw(7, 5)
    assert (three.rate, three.keys, three.conditions) == (five.rate, five.keys, five.conditions)
    assert draw(7)[0] == draw(7)[0]


def test_a_new_kind_leaves_most_faults_unchanged() -> None:
    """Faults that the new kind does not replace keep their kind, time and nodes."""
    nodes, votes, kept, replaced = (1, 2, 3, 4, 5), dict.fromkeys((1, 2, 3, 4, 5), 1), 0, 0
    for seed in range(100):
        before = draw_faults(seed, nodes, votes, (0, 1), 14.0, KINDS)
        after = {fault.number: fault for fault in draw_faults(seed, nodes, votes, (0, 1), 14.0, KINDS | {"new": 3})}
        for fault in before:
            if fault.number in after and after[fault.number].kind == fault.kind:
                kept += 1
                assert after[fault.number] == fault
            else:
                replaced += 1
    assert kept > 10 * replaced > 0


def test_kinds_are_picked_according_to_their_weights() -> None:
    """Kinds are drawn according to their weights, although each candidate draws its own random score."""
    picked = [pick(seed, "x", {"a": 3, "b": 1}) for seed in range(4000)]
    assert 2850 < picked.count("a") < 3150


def test_votes_needed_follow_the_options() -> None:
    """More than half of the votes are needed where one quorate component is guaranteed (Q1)."""
    random = Random(1)
    votes = dict.fromkeys((1, 2, 3, 4), 1)
    for _ in range(300):
        settings = draw_settings(random, random, votes, (0, 1))
        quorum = settings.quorum
        lowered = quorum.two_node or quorum.last_man_standing or quorum.auto_tie_breaker or quorum.device
        if not lowered and quorum.configured_expected >= 4:
            assert settings.votes_needed >= 3 and settings.one_component
        if quorum.auto_tie_breaker or quorum.last_man_standing:
            assert settings.votes_needed <= 2 and not settings.one_component
    assert all(not draw_quorum(random, votes).two_node for _ in range(100))
