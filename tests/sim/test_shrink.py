"""Tests the reduction of a failure to a small plan with the same failure."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from clusterd.node.node import Node
from tests.sim import describe, shrink, stored_plan
from tests.sim.fault_plan import WARM, Fault
from tests.sim.history import Violation
from tests.sim.plan import Plan, draw
from tests.sim.reductions import LINKS_IN_OTHER, LINKS_IN_WHERE, PASSES, sound
from tests.sim.report import Report
from tests.sim.run import run_plan
from tests.sim.shrink import kind_of

Needs = Callable[[Plan], bool]


def small_of(plan: Plan, needs: Needs, promise: str = "S3") -> shrink.Reduced:
    """Return the reduced plan, where a run breaks `promise` if and only if `needs` returns True for its plan."""

    def run(candidate: Plan) -> Report:
        assert sound(candidate)
        failure = Violation(candidate.faults_end, promise, "broken") if needs(candidate) else None
        return Report(candidate.seed, len(candidate.nodes), failure)

    return shrink.shrink(plan, run(plan), run, lambda: False)


def with_fault(kind: str, at_least: int = 5) -> Plan:
    """Return a drawn plan with a fault of this kind and at least three others."""
    plans = (draw(seed)[0] for seed in range(3000))
    return next(
        plan
        for plan in plans
        if len(plan.nodes) >= at_least and len(plan.faults) > 3 and kind in [fault.kind for fault in plan.faults]
    )


def test_only_the_relevant_fault_remains() -> None:
    """Of many faults, actions, nodes and settings, only the pause that causes the failure remains."""
    plan = replace(with_fault("pause"), retire_after=0.5)
    small = small_of(plan, lambda plan: any(fault.kind == "pause" for fault in plan.faults))
    assert small.whole
    assert [fault.kind for fault in small.plan.faults] == ["pause"]
    assert small.plan.nodes == (1,) and small.plan.actions == () and len(small.plan.links) == 1
    assert small.plan.rate == 1.0 and small.plan.keys == 1 and small.plan.conditions.loss == 0.0
    assert small.plan.settings.quorum.votes == {1: 1} and small.plan.settings.totem == {}
    assert small.plan.retire_after == 30.0
    fault = small.plan.faults[0]
    assert fault.at == pytest.approx(WARM) and fault.until - fault.at < 0.1
    assert small.plan.faults_end < fault.until + 2.0


def test_parts_that_fail_only_together_remain() -> None:
    """If a failure needs two faults, three nodes and some load, none of them is removed."""
    plan = with_fault("partition")
    plan = replace(plan, faults=(*plan.faults, Fault("kill", 8.0, 9.0, (2,), number=50)), rate=40.0)

    def needs(plan: Plan) -> bool:
        return {"partition", "kill"} <= {f.kind for f in plan.faults} and len(plan.nodes) >= 3 and plan.rate > 9

    small = small_of(plan, needs)
    assert sorted(fault.kind for fault in small.plan.faults) == ["kill", "partition"]
    assert len(small.plan.nodes) == 3 and 9 < small.plan.rate < 20


def test_a_failure_is_always_reduced_to_the_same_plan() -> None:
    """A failure is always reduced to the same plan, because the attempts depend only on the plan."""

    def needs(plan: Plan) -> bool:
        return plan.luck % 3 == 2 or len(plan.faults) > 5

    plan = with_fault("clog")
    assert repr(small_of(plan, needs)) == repr(small_of(plan, needs))


def test_another_failure_is_not_accepted() -> None:
    """A smaller plan must break the same promise; an exception must come from the same function."""
    plan = with_fault("kill")

    def run(candidate: Plan) -> Report:
        return Report(candidate.seed, 1, Violation(1.0, "S3" if candidate == plan else "E7", "broken"))

    small = shrink.shrink(plan, run(plan), run, lambda: False)
    assert small.plan == plan and small.kept == 0 and small.runs > 20
    ours = '  File "a.py", line 1, in one\n  File "b.py", line 2, in two\nKeyError: 5'
    theirs = ours.replace("two", "three")
    failure = Violation(1.0, "no exception", "KeyError: 5")
    assert kind_of(Report(1, 1, failure, ours)) == ("no exception", "KeyError", "two")
    assert kind_of(Report(1, 1, failure, ours)) != kind_of(Report(1, 1, failure, theirs))


def test_the_time_is_limited() -> None:
    """When the time is up, the result is the smallest plan found so far."""
    plan, left = with_fault("pause"), 5

    def over() -> bool:
        nonlocal left
        left -= 1
        return left < 0

    def run(candidate: Plan) -> Report:
        return Report(candidate.seed, 1, Violation(20.0, "S3", "broken"))

    small = shrink.shrink(plan, run(plan), run, over)
    assert not small.whole and 0 < small.runs <= 6 and len(repr(small.plan)) < len(repr(plan))


@pytest.mark.slow
def test_every_smaller_plan_could_have_been_drawn() -> None:
    """Faults affect existing nodes and links, nodes are numbered from 1, and each has votes and a clock."""
    for seed in range(100):
        plan = draw(seed)[0]
        for candidate in (smaller for step in PASSES for smaller in step(plan) if sound(smaller)):
            nodes = set(candidate.nodes)
            assert sorted(nodes) == list(range(1, len(nodes) + 1))
            assert set(candidate.votes) == set(candidate.settings.quorum.votes) == nodes
            assert {*nodes, *candidate.spares} <= set(candidate.skew)
            for fault in candidate.faults:
                assert {*fault.where} <= (set(candidate.links) if fault.kind in LINKS_IN_WHERE else nodes), fault
                assert {*fault.other} <= (set(candidate.links) if fault.kind in LINKS_IN_OTHER else nodes), fault
                assert WARM <= fault.at < fault.until <= candidate.faults_end


@pytest.mark.full
def test_a_failure_of_real_nodes_is_reduced_printed_and_stored(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """If a clean leave raises an exception, the stored plan contains a single clean leave."""

    def raises(node: Node, now: float) -> None:
        raise KeyError("nobody")

    monkeypatch.setattr(Node, "leave", raises)
    faults = (
        Fault("pause", 2.6, 2.8, (1,)),
        Fault("leave", 2.9, 3.4, (1, 2), number=1),
        Fault("kill", 3.5, 4.0, (2,), number=2),
    )
    plan = replace(draw(0x1000, 2)[0], faults=faults, faults_end=4.5, actions=())
    report = run_plan(plan)
    file = shrink.reduce_and_store(plan, report, report.name, 60.0, tmp_path)
    kept = stored_plan.load(file)
    assert [fault.kind for fault in kept.plan.faults] == ["leave"]
    assert kept.plan.nodes == (1,) and kept.plan.faults[0].where == (1,)
    assert file.name == "no-exception-001000.json" and kept.found == "no exception: KeyError: 'nobody'"
    assert shrink.reduce_and_store(kept.plan, report, file.stem, 0.0, tmp_path) == file
    again = run_plan(kept.plan)
    assert kind_of(again) == kind_of(report) == ("no exception", "KeyError", "raises")
    story = capsys.readouterr().out
    assert "nothing smaller fails" in story
    assert "node 1: the process leaves cleanly, and restarts at the end" in story
    assert "BROKEN no exception: KeyError: 'nobody'" in story


def test_faults_are_described_in_words() -> None:
    """The description states nodes and values. A kind of fault without a description is shown by its name."""
    for plan, _ in map(draw, range(100)):
        assert all(describe.describe_fault(fault) for fault in plan.faults)
    assert describe.describe_fault(Fault("one-way", 1.0, 2.0, (1,), (3,))) == "packets from node 1 do not reach node 3"
    assert describe.describe_fault(Fault("address-gone", 1.0, 2.0, (2,), (1,))) == "node 2 loses its address on link 1"
    assert describe.describe_fault(Fault("power", 1.0, 2.0, (1, 2, 3))).startswith("nodes 1, 2 and 3: power failure")
    assert describe.describe_fault(Fault("eclipse", 1.0, 2.0, (1, 2))) == "eclipse [1, 2]"
