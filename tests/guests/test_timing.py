"""Simulates the guard of one node and the restart on another, with the cores that the processes use."""

from __future__ import annotations

import math
import random

import pytest

from guests.cluster.majority import has_majority
from guests.fencing import timing
from guests.fencing.timing import Absences, Action, Isolation, find_quorum_obstacles

OWNER, TICK = 1, 0.1
WATCHDOG, FENCING = 5.0, 18.0
"""Seconds until a guard that hangs is noticed, and from then until the guest has certainly ended (timing.py)."""


def simulate(seed: int) -> tuple[float, float]:
    """Return when the owner's guest has ended, and when another node first may start it; infinity for never.

    The owner is cut off and returns at random, its guard stalls, the other node loses its own majority, and it learns
    of each change late.
    """
    chance = random.Random(seed)
    patience, silence, absences = chance.choice((1, 10, 60)), Isolation(0.0), Absences()
    ring, connected, majority = 0, True, True
    unread = [(0.0, "0", [1, 2, 3], True)]
    ended, asked = math.inf, 0.0
    stalled_until = next_change = 0.0
    for step in range(3000):
        now = step * TICK
        if now >= next_change:
            next_change = now + chance.choice((0.2, 2.0, 9.0, 30.0, 100.0)) * chance.random()
            connected, majority, ring = not connected, chance.random() < 0.9, ring + 1
            late = max(now + chance.choice((0.0, 0.0, 2.5)), unread[-1][0] if unread else 0.0)
            unread.append((late, str(ring), [1, 2, 3] if connected else [2, 3], majority))
        if chance.random() < 0.002:
            stalled_until = max(stalled_until, now + chance.choice((1.0, 4.9, 1000.0)))
        if now >= stalled_until:
            silence.on_answer(asked := now, now, connected and majority)
            if silence.judge(patience) is Action.KILL:
                ended = min(ended, now + chance.choice((0.0, WATCHDOG + FENCING)))
        elif now >= asked + WATCHDOG:
            ended = min(ended, now + FENCING)
        while unread and unread[0][0] <= now:
            absences.on_verdict(now, *unread.pop(0)[1:])
        if majority and absences.remaining(OWNER, patience, now, str(ring)) == 0:
            return ended, now
    return ended, math.inf


def test_a_guest_has_ended_before_it_is_restarted() -> None:
    runs = [simulate(seed) for seed in range(400)]
    assert [seed for seed, (ended, restarted) in enumerate(runs) if restarted < ended] == []
    assert sum(restarted < math.inf for _, restarted in runs) > 100


def test_the_simulation_finds_a_margin_that_is_too_short(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timing, "MARGIN", 20.0)
    assert any(restarted < ended for ended, restarted in map(simulate, range(400)))


def test_a_guest_is_paused_continues_or_is_killed() -> None:
    """A majority that returns after the patience, as after a suspend of the host, does not save it."""
    silence, seen = Isolation(0.0), []
    for now, majority in ((1.0, True), (2.0, False), (10.9, True), (21.0, True)):
        silence.on_answer(now, now, majority)
        seen.append(silence.judge(10))
    assert seen == [Action.RUN, Action.PAUSE, Action.RUN, Action.KILL]


def test_a_ring_that_was_not_seen_prevents_a_restart() -> None:
    absences = Absences()
    absences.on_verdict(0.0, "2.8", [2, 3], True)
    assert [absences.remaining(OWNER, 10, now, "2.8") for now in (5.0, 35.0)] == [30.0, 0.0]
    assert absences.remaining(OWNER, 10, 35.0, "2.c") == math.inf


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
