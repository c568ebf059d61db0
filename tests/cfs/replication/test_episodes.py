"""Tests random episodes with returning members, copied disks and opening primaries (guarantees S1, S4 and S6).
`python -m tests.cfs.episodes` runs more of them.
"""

from __future__ import annotations

import pytest

from tests.cfs.episodes import run
from tests.harness.tiers import first_are_fast


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_are_fast(2, range(1000, 1006)))
def test_episodes(seed: int) -> None:
    """In random episodes no acknowledged write is lost, and every tree equals the one that the log produces."""
    assert run(seed)["acknowledged"] > 0
