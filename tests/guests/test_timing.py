"""Tests the times at which a guest is killed and restarted. The simulator runs these cores under faults."""

from __future__ import annotations

import math

import pytest

from guests.config.ha_settings import HaSettings
from guests.core.majority import find_quorum_obstacles, has_majority
from guests.core.planned_work import PlannedWork
from guests.core.timing import Absences, Isolation

GUEST = 100, HaSettings(10, 1), PlannedWork()


def test_a_guest_runs_until_its_patience_is_over() -> None:
    """A majority that returns after the patience, as after a suspend of the host, does not save it."""
    silence, seen = Isolation(0.0), []
    for now, majority in ((1.0, True), (2.0, False), (10.9, True), (21.0, True)):
        silence.on_answer(now, now, majority)
        seen.append(silence.must_kill(10))
    assert seen == [False, False, False, True]


def test_a_ring_that_was_not_seen_prevents_a_restart() -> None:
    absences = Absences()
    absences.on_verdict(0.0, "2.8", [2, 3], True)
    assert [absences.remaining(*GUEST, now, "2.8") for now in (5.0, 35.0)] == [30.0, 0.0]
    assert absences.remaining(*GUEST, 35.0, "2.c") == math.inf


def status(votes: list[int], total: int, *flags: str, arbiter: bool = False) -> dict:
    quorum = {"quorate": True, "flags": list(flags), "votes": {"total": total}}
    return {"nodes": [{"votes": one} for one in votes], "quorum": quorum, "qdevice": {"votes": 1} if arbiter else None}


def test_a_lowered_quorum_is_not_a_majority() -> None:
    assert has_majority(status([], 2)["quorum"], 3) and not has_majority(status([], 2)["quorum"], 4)


@pytest.mark.parametrize(
    ("cluster", "obstacle"),
    [
        (status([1, 1, 1], 2), ""),
        (status([1, 1], 3, arbiter=True), ""),
        (status([1, 1], 2), "2 of the 3 votes"),
        (status([1, 1], 2, "2Node"), "two_node"),
        (status([1] * 4, 4, "AutoTieBreaker"), "auto_tie_breaker"),
        (status([1] * 5, 5, "LastManStanding"), "last_man_standing"),
        (status([1] * 5, 2), "only 2 of 5"),
    ],
)
def test_protection_needs_three_votes_and_a_plain_majority(cluster: dict, obstacle: str) -> None:
    found = "; ".join(find_quorum_obstacles(cluster))
    assert obstacle in found and bool(found) == bool(obstacle)
