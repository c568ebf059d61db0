"""Tests that the checks of X1 find each way in which strangers can harm a node."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.sim.checkers.attack import Sample, check_answers, check_only_strangers, check_strangers, check_tables
from tests.sim.history import Violation
from transport.ids import RingId

BEFORE = Sample(2.0, 1, 1, RingId(4, 1, 7), {"replayed": 3, "malformed": 0}, 10)
AFTER = replace(BEFORE, at=12.0, dropped={"replayed": 40, "malformed": 3}, lines=14)


def test_refused_packets_cause_no_violation() -> None:
    check_only_strangers(BEFORE, AFTER, 40)
    check_tables(1.0, 1, [("sessions", 20, 20)])
    check_answers(1.0, [])
    check_strangers(1.0, "another", {1, 2}, (1, 2))


@pytest.mark.parametrize(
    ("after", "arrived", "text"),
    [
        (replace(AFTER, ring=RingId(8, 1, 7)), 0, "re-formed"),
        (replace(AFTER, process=2), 0, "exited"),
        (AFTER, 41, "received 41 packets from strangers, but counted only 40 as refused"),
        (replace(AFTER, lines=18), 40, "logged 8 lines in 10.0 s"),
    ],
)
def test_damage_by_strangers_is_caught(after: Sample, arrived: int, text: str) -> None:
    """The ring does not re-form, every packet from a stranger is refused and counted, and the log stays quiet."""
    with pytest.raises(Violation, match=text) as found:
        check_only_strangers(BEFORE, after, arrived)
    assert found.value.promise == "X1"


def test_a_table_above_its_limit_is_caught() -> None:
    with pytest.raises(Violation, match="node 3 keeps 21 sessions, the limit is 20"):
        check_tables(1.0, 3, [("sender keys", 4, 8), ("sessions", 21, 20)])


def test_an_answer_larger_than_the_request_is_caught() -> None:
    with pytest.raises(Violation, match="sent more bytes to the stranger"):
        check_answers(1.0, [(2, "10.0.66.1")])


def test_our_members_in_another_cluster_are_caught() -> None:
    with pytest.raises(Violation, match=r"our members \[3\]"):
        check_strangers(1.0, "another", {1, 2, 3}, (1, 2))
