"""Runs the arbiter's core with abstract nodes through random failures.

`python -m tests.quorum.device.chaos SEED 1 --trace` replays a seed.
"""

from __future__ import annotations

import pytest

from tests.quorum.device.chaos import failure, failures


@pytest.mark.slow
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("count", [100, pytest.param(100_000, marks=[pytest.mark.full, pytest.mark.alone])])
def test_random_failures(count: int, run_seed: int | None) -> None:
    first = run_seed or 1
    assert failures(range(first, first + count)) == []


def test_a_paused_node_does_not_give_an_arbiter_its_first_record() -> None:
    """Node 2 writes alone and dies, the arbiter loses its record, and node 1 resumes with the ring of both."""
    assert failure(1069308871) == ""
