"""Tests that plans are reproducible, contain every kind of fault early on, and never have all nodes down for long."""

from __future__ import annotations

from random import Random

from tests.torture.plan import KINDS, TAKES_AWAY, Planner, Step, count
from tests.torture.run import ROUND
from tests.torture.test_run import SECONDS, SEED


def rounds(seed: int, number: int, kinds: frozenset[str] = frozenset(KINDS)) -> list[list[Step]]:
    planner = Planner(Random(seed), [1, 2, 3, 4, 5], 2, kinds)
    return [planner.plan_round(sum(ROUND) / 2) for _ in range(number)]


def test_a_seed_always_has_the_same_plan() -> None:
    """The same seed always gives the same plan."""
    assert rounds(7, 3) == rounds(7, 3) != rounds(8, 3)


def test_all_kinds_appear_before_any_is_frequent() -> None:
    """By the time the first bag is empty, each kind of fault has appeared as often as it was in the bag."""
    steps = [step for steps in rounds(3, 9) for step in steps][: sum(KINDS.values())]
    done = count(steps)
    done["cut"] = min(done["cut"], KINDS["cut"])  # it also replaces faults that are not possible
    assert {kind: number for kind, number in KINDS.items() if done[kind] < number} == {}


def test_a_node_never_has_two_faults_at_once() -> None:
    """The plan schedules no second fault for a node that is still down."""
    for steps in rounds(5, 20):
        down: dict[int, float] = {}
        for step in (step for step in steps if step.kind in TAKES_AWAY):
            assert down.get(step.node, 0.0) <= step.at
            down[step.node] = step.at + step.lasts


def test_only_possible_kinds_are_planned() -> None:
    """Faults that the testbed does not support are not planned."""
    kinds = frozenset(KINDS) - {"loss", "limit"}
    assert {step.kind for steps in rounds(1, 20, kinds) for step in steps} == kinds


def test_the_live_test_contains_every_kind() -> None:
    """The live test includes every kind of fault in the first half of its duration."""
    planner = Planner(Random(SEED), [1, 2, 3, 4, 5], 2, frozenset(KINDS))
    steps, left = [], SECONDS / 2
    while left > 0:
        seconds = planner.draw_duration(ROUND)
        steps += [step for step in planner.plan_round(seconds) if step.at < left]
        left -= seconds
    assert set(count(steps)) == set(KINDS)
