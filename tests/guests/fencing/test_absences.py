"""Tests from when a node counts the absence of another one, and what it accepts as a majority."""

from __future__ import annotations

import math

import pytest

from clusterd.client import NoQuorum
from guests.cluster.majority import require_majority
from guests.config.ha_settings import HaSettings
from guests.core.majority import find_quorum_obstacles
from guests.core.planned_work import PlannedWork
from guests.core.timing import MARGIN, Absences, Isolation

ALL, OTHERS = [1, 2, 3], [2, 3]
GUEST = 100, HaSettings(10, 1), PlannedWork()


@pytest.mark.parametrize(
    ("verdicts", "since"),
    [
        ([], math.inf),
        ([(0, ALL, True)], math.inf),
        ([(5, OTHERS, True)], 5),  # the service has just started
        ([(0, ALL, True), (5, OTHERS, True), (9, [2, 3, 4], True)], 5),
        ([(0, OTHERS, True), (5, ALL, True), (9, OTHERS, True)], 9),  # the node was back for a moment
        ([(0, OTHERS, True), (5, [2], False)], math.inf),
        ([(0, OTHERS, True), (5, [2], False), (9, OTHERS, True)], 9),  # it may have had a majority meanwhile
    ],
)
def test_an_absence_counts_only_while_this_node_has_a_majority_without_the_other(verdicts: list, since: float) -> None:
    absences, ring = Absences(), None
    for now, members, majority in verdicts:
        absences.on_verdict(now, ring := str(now), members, majority)
    assert absences.remaining(*GUEST, 20, ring) == since + 10 + MARGIN - 20


def test_the_count_starts_again_after_verdicts_were_missed() -> None:
    absences = Absences()
    absences.on_verdict(0, "ring", OTHERS, True)
    absences.reset()
    assert absences.remaining(*GUEST, 100, "ring") == math.inf
    absences.on_verdict(100, "ring", OTHERS, True)
    assert absences.remaining(*GUEST, 100, "ring") == 10 + MARGIN


def test_the_patience_counts_from_the_start_of_the_guard() -> None:
    isolation = Isolation(5.0)
    isolation.on_answer(6.0, 6.0, False)
    assert isolation.must_kill(1) and not isolation.must_kill(2)


def status(votes: list[int], present: int, arbiter: int = 0, flag: str = "Quorate") -> dict:
    quorum = {"quorate": True, "flags": [flag], "votes": {"total": present}}
    return {"nodes": [{"votes": one} for one in votes], "quorum": quorum, "qdevice": arbiter and {"votes": arbiter}}


@pytest.mark.parametrize(
    ("votes", "arbiter", "needed"), [([1, 1], 0, 2), ([1, 1, 1], 0, 2), ([3, 1, 1], 0, 3), ([1, 1, 1], 2, 3)]
)
def test_a_majority_is_more_than_half_of_all_configured_votes(votes: list[int], arbiter: int, needed: int) -> None:
    require_majority(status(votes, needed, arbiter), "it")
    with pytest.raises(NoQuorum):
        require_majority(status(votes, needed - 1, arbiter), "it")


@pytest.mark.parametrize("flag", ["2Node", "LastManStanding", "AutoTieBreaker", "AllowDownscale"])
def test_an_option_that_lets_a_minority_continue_prevents_protection(flag: str) -> None:
    assert find_quorum_obstacles(status([1, 1, 1], 3, flag=flag))
