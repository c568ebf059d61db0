"""Runs the arbiter's core with abstract nodes through random failures.

`python -m tests.quorum.device.chaos SEED 1 --trace` replays a seed.
"""

from __future__ import annotations

import pytest

from tests.quorum.device.chaos import failures


@pytest.mark.timeout(7200)
@pytest.mark.parametrize("count", [100, pytest.param(100_000, marks=[pytest.mark.full, pytest.mark.alone])])
def test_random_failures(count: int, run_seed: int | None) -> None:
    first = run_seed or 1
    assert failures(range(first, first + count)) == []
