"""Tests the checker of sleeping nodes with handwritten records."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tests.sim.checkers.sleep import FellAsleep, Woke, check
from tests.sim.history import Violation

ASLEEP = FellAsleep(1.0, 2, True, {1: 0, 2: 0}, {1: 0, 2: 0})
WOKE = Woke(2.0, 2, asked=True, caught_up=True)


def test_a_safe_sleep_and_wake_are_accepted() -> None:
    assert check([ASLEEP], [WOKE]) == {"Z1": 1, "Z2": 1}


@pytest.mark.parametrize("wrong", [{"confirmed": False}, {"files": {1: 1, 2: 0}}, {"logs": {1: 0, 2: 1}}])
def test_an_early_power_off_is_rejected(wrong: Any) -> None:
    with pytest.raises(Violation, match="node 2 powered off"):
        check([replace(ASLEEP, **wrong)], [])


@pytest.mark.parametrize("wrong", [{"asked": False}, {"caught_up": False}])
def test_an_early_vote_is_rejected(wrong: Any) -> None:
    with pytest.raises(Violation, match="node 2 took its vote back"):
        check([], [replace(WOKE, **wrong)])
