"""Tests the check that nobody notices a planned restart (L9)."""

from __future__ import annotations

import pytest

from quorum.events import Verdict
from tests.sim.checkers import planned_work
from tests.sim.histories import RINGS, VOTES
from tests.sim.history import ACKED, REFUSED, UNKNOWN, Call, History, PlannedWork, Process, VerdictReported, Violation
from tests.transport.totem.evs import Trace


def history(lapse: tuple[int, float] = (2, 1.5), outcome: str = ACKED, revoked: tuple[int, ...] = ()) -> History:
    """Return a restart of node 2 from 1 s to 2 s. lapse: the node that loses quorum, and when."""
    process = Process(lapse[0], 1, 0.0, Trace(lapse[0], 0))
    process.events.append(VerdictReported(lapse[1], Verdict(False, RINGS[0], (1,), 3, 3, 1, 2, (), "too few")))
    write = Call(b"id", "put", "x", 1, 1, -1, 1.2, ended=1.3, outcome=outcome)
    return History(dict(VOTES), processes=[process], planned=[PlannedWork((1,), 1.0, 2.0, [write], list(revoked))])


@pytest.mark.parametrize("lapse", [(2, 1.5), (1, 0.5), (1, 2.5)])
def test_only_the_other_nodes_and_only_that_period_count(lapse: tuple[int, float]) -> None:
    assert planned_work.check(history(lapse)) == 1


@pytest.mark.parametrize(
    "wrong, text",
    [
        (history(lapse=(1, 1.5)), "lost quorum"),
        (history(revoked=(1,)), "lost its lease"),
        (history(outcome=REFUSED), "write failed"),
        (history(outcome=UNKNOWN), "write failed"),
        (history(outcome=""), "write failed"),
    ],
)
def test_what_a_client_would_notice_is_caught(wrong: History, text: str) -> None:
    with pytest.raises(Violation, match=text):
        planned_work.check(wrong)
