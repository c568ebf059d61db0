"""Runs whole clusters under faults, with the same seeds for every commit. `make sim` draws new ones."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.sim.cases import Case
from tests.sim.run import run_plan
from tests.sim.runs import failure_lines
from transport.ids import MAX_RING_MEMBERS

SEEDS = [
    0x1000,
    0x1001,
    0x1002,
    0x1004,
    0x1005,
    0x1008,
    0x1009,
    0x100A,
    0x100E,
    0x1010,
    0x1011,
    0x1018,
    0x101B,
    0x101D,
    0x1029,
]
"""Clusters of one to five nodes, with and without an arbiter."""

SHORT = {0x1008, 0x1018, 0x101D}
CASES = [pytest.param(Case(seed), marks=() if seed in SHORT else pytest.mark.slow) for seed in SEEDS]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_all_promises_hold(case: Case) -> None:
    report = run_plan(case.plan())
    assert report.failure is None, "\n".join(failure_lines(report, case))


def test_the_seeds_draw_different_clusters() -> None:
    """A change to the plans can make these seeds alike. Choose other ones then."""
    plans = [Case(seed).plan() for seed in SEEDS]
    assert {len(plan.nodes) for plan in plans} >= {1, 2, 3, 4, 5}
    assert 3 <= sum(bool(plan.settings.quorum.device) for plan in plans) <= len(plans) - 3
    assert len({fault.kind for plan in plans for fault in plan.faults}) >= 20


@pytest.mark.full
@pytest.mark.timeout(1200)  # it takes three minutes
def test_all_promises_hold_in_the_largest_cluster() -> None:
    """A stored run with a partition, a node that keeps crashing, and one that leaves."""
    case = Case(file=Path(__file__).with_name("largest.json"))
    plan = case.plan()
    assert len(plan.nodes) == MAX_RING_MEMBERS
    report = run_plan(plan)
    assert report.failure is None, "\n".join(failure_lines(report, case))
