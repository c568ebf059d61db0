"""Tests the checker of V1 with handwritten histories."""

from __future__ import annotations

import pytest

from tests.sim.checkers import guests
from tests.sim.history import GuestRun, History, Violation


def history(*runs: GuestRun) -> History:
    made = History({1: 1, 2: 1, 3: 1}, votes_needed=2)
    made.guest_runs += runs
    return made


def test_a_guest_may_start_when_its_last_run_has_ended() -> None:
    assert guests.check(history(GuestRun(100, 1, 0.0, 2.0), GuestRun(101, 1, 1.0), GuestRun(100, 2, 2.0))) == 1


@pytest.mark.parametrize("first", [GuestRun(100, 1, 0.0, 2.1), GuestRun(100, 1, 0.0), GuestRun(100, 2, 1.0, 9.0)])
def test_a_guest_that_still_runs_may_not_start(first: GuestRun) -> None:
    with pytest.raises(Violation, match="V1: guest 100 starts on node 2"):
        guests.check(history(GuestRun(100, 2, 2.0, 3.0), first))
