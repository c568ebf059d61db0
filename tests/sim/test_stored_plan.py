"""Tests stored plans: no data is lost, unknown fields are refused, and new fields have defaults."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from tests.sim import stored_plan
from tests.sim.cases import FIRST
from tests.sim.plan import draw
from tests.sim.run import run_plan, run_seed
from tests.sim.stored_plan import InvalidPlan, Stored


@pytest.mark.slow
def test_every_drawn_plan_is_read_back_unchanged() -> None:
    """A stored plan keeps its settings, conditions, faults, actions and clocks, including their types."""
    for seed in range(80):
        kept = Stored(replace(draw(seed)[0], luck=seed % 3), "a sentence", "S3")
        again = stored_plan.read(kept.text())
        assert again == kept
        assert repr(again) == repr(kept)  # 1 is not 1.0


@pytest.mark.full
def test_a_stored_plan_reproduces_the_run_of_its_seed() -> None:
    """A stored plan reproduces the run of its seed byte for byte; a different `luck` gives a different run."""
    plan = draw(FIRST, 1)[0]
    assert plan.faults
    again = stored_plan.read(Stored(plan).text()).plan
    fingerprint = run_seed(FIRST, 1).fingerprint
    assert run_plan(again).fingerprint == fingerprint
    assert run_plan(replace(again, luck=1)).fingerprint != fingerprint


def test_a_new_field_has_its_default() -> None:
    """A plan stored before `luck` existed keeps its meaning."""
    made = json.loads(Stored(draw(5)[0]).text())
    del made["plan"]["luck"]
    assert stored_plan.read(json.dumps(made)).plan == draw(5)[0]


@pytest.mark.parametrize(
    "change, complaint",
    [
        (lambda plan: plan.update(color="red"), "plan: unknown fields color"),
        (lambda plan: plan["settings"].update(color="red"), "plan.settings: unknown fields color"),
        (lambda plan: plan.pop("rate"), "plan: rate is missing"),
        (lambda plan: plan.update(rate="fast"), "plan.rate: float expected, not 'fast'"),
        (lambda plan: plan.update(keys=True), "plan.keys: int expected, not 'True'"),
        (lambda plan: plan.update(nodes=[1, "2"]), "plan.nodes[1]: int expected, not '2'"),
        (lambda plan: plan.update(votes={"a": 1}), "plan.votes: numbers as keys expected"),
        (lambda plan: plan.update(faults={}), "plan.faults: a list expected"),
    ],
)
def test_an_invalid_plan_is_refused_with_the_place(change: object, complaint: str) -> None:
    """A plan with an unknown or missing field or a wrong type is refused, and the error names the field."""
    made = json.loads(Stored(draw(5)[0]).text())
    assert callable(change)
    change(made["plan"])
    with pytest.raises(InvalidPlan) as refused:
        stored_plan.read(json.dumps(made))
    assert complaint in str(refused.value)


def test_invalid_json_is_refused() -> None:
    """A truncated file is refused as invalid JSON."""
    with pytest.raises(InvalidPlan, match="not JSON"):
        stored_plan.read(Stored(draw(5)[0]).text()[:-20])


def test_every_stored_plan_can_be_read() -> None:
    """Stored plans remain readable when the fields of a plan change."""
    for file in stored_plan.stored_plans():
        kept = stored_plan.load(file)
        assert kept.found and kept.promise
