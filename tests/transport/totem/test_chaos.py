"""Runs seeds with random faults and checks the traces. `python -m tests.transport.totem.chaos` runs many more."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.harness.tiers import first_are_fast
from tests.transport.totem.chaos import run

# Every seed that has ever failed, with the bug it found, then new seeds.
FAILED = {
    4: "a clique of one formed a ring in the middle of a gather step",
    6055: "a late join brought a dead incarnation back for good",
    6147: "the same",
}


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_are_fast(3, [*FAILED, 1005, 3003, 5001]))
def test_seed(seed: int) -> None:
    """A run respects E1 to E15 and the leases, and ends with one ring of all nodes."""
    run(seed, seconds=8.0)


@pytest.mark.full
def test_the_runs_include_recoveries_and_merges() -> None:
    """The seeds include recoveries and merges, without which the checks would prove nothing."""
    totals: Counter[str] = Counter()
    for seed in range(2010, 2016):
        totals += run(seed, seconds=8.0)[1]
    for what in ("gathers", "merges", "tokens lost", "recoveries with messages", "waits to exclude", "beats"):
        assert totals[what] > 0, f"{what}: {dict(totals)}"
