"""Tests the store with random faults (guarantees S1 to S6). `python -m tests.cfs.swarm` runs more seeds."""

from __future__ import annotations

import pytest

from tests.cfs.swarm import PROFILES, run
from tests.harness.tiers import first_are_fast

ONCE_FAILED = [  # each of these seeds once found a bug
    (3, "majority"),  # records logged while the first store was being made were lost
    (1, "majority"),  # a verdict on the last ring opened a primary in the next one
    (4, "disks"),  # a rolled-back disk showed an older tree while it caught up
    (15, "narrow"),  # two parts of an interrupted first start had different origins
    (18, "narrow"),
    (209, "majority"),
    (2061, "disks"),
    (2107, "disks"),
    (5048, "disks"),  # a rolled-back disk counted again after a ring without a primary
    (4096, "disks"),  # a rolled-back disk that no present member could detect: not covered, no longer simulated
    (7073, "window"),  # a late retry while the first request was pending got two answers; the test expected one
]


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "profile"), ONCE_FAILED)
def test_seed_that_once_failed(seed: int, profile: str):
    """Every seed that once failed is run first."""
    run(seed, profile)


@pytest.mark.slow
@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize("seed", first_are_fast(1, range(1000, 1006)))
def test_seed(seed: int, profile: str):
    """Random partitions, crashes, disk failures, merges and membership changes break no promise."""
    counts = run(seed, profile, seconds=4.0)
    assert counts.keys() & {"acknowledged", "operator needed"}  # lost disks may close the store for good
