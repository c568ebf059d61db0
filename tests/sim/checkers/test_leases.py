"""Tests the check that a node's lease ends before the other nodes continue without it (Q4)."""

from __future__ import annotations

import pytest

from tests.sim.checkers import leases
from tests.sim.histories import RINGS, VOTES
from tests.sim.history import Violation
from transport.ids import RingId

Rings = dict[int, tuple[RingId, tuple[int, ...]]]


def judge(answers: dict[int, leases.ReportedVerdict], installed: Rings, exclusive: bool = True) -> leases.Leases:
    return leases.Leases(dict(VOTES), answers.get, installed.get, exclusive)


def test_two_quorate_components_are_caught() -> None:
    """A node that the others exclude stops reporting quorate before they continue."""
    answers = {
        1: leases.ReportedVerdict(True, RINGS[0], (1, 2, 3), 3, 2),
        2: leases.ReportedVerdict(True, RINGS[1], (2, 3), 2, 2),
        3: leases.ReportedVerdict(True, RINGS[0], (1, 2, 3), 3, 2),
    }
    judged = judge(answers, {})
    with pytest.raises(Violation, match="node 1 reports quorate"):
        judged.check(1.0)
    answers[1].quorate = False
    judged.check(1.0)  # node 3 is still in the old ring, but is also a member of the new one


def test_a_verdict_that_relies_on_lost_members_is_caught() -> None:
    """Members that have installed a ring without a node no longer support that node's verdict, whatever the options."""
    answers = {1: leases.ReportedVerdict(True, RINGS[0], (1, 2, 3), 3, 2)}
    installed: Rings = {1: (RINGS[0], (1, 2, 3)), 2: (RINGS[1], (2,)), 3: (RINGS[0], (1, 2, 3))}
    judged = judge(answers, installed, exclusive=False)
    judged.check(1.0)  # with node 3 it still has 2 of 3
    installed[3] = (RINGS[2], (3,))
    with pytest.raises(Violation, match="node 1 reports quorate"):
        judged.check(1.0)
    answers[1].needed = 1  # two_node: it needs no other node, and the others may continue too
    judged.check(1.0)


def test_a_verdict_by_a_special_rule_needs_every_member() -> None:
    """A verdict by tie breaker is valid only while all members answer."""
    answers = {1: leases.ReportedVerdict(True, RINGS[0], (1, 2), 2, 3)}
    installed: Rings = {1: (RINGS[0], (1, 2)), 2: (RINGS[0], (1, 2))}
    judged = judge(answers, installed, exclusive=False)
    judged.check(1.0)
    installed[2] = (RINGS[1], (2, 3))
    with pytest.raises(Violation, match="node 1 reports quorate"):
        judged.check(1.0)


def test_changed_votes_are_counted() -> None:
    """The check uses the votes that the verdict counted."""
    answers = {1: leases.ReportedVerdict(True, RINGS[0], (1, 2, 3), 5, 3, {1: 1, 2: 3, 3: 1})}
    installed: Rings = {1: (RINGS[0], (1, 2, 3)), 2: (RINGS[1], (2,)), 3: (RINGS[0], (1, 2, 3))}
    with pytest.raises(Violation, match="node 1 reports quorate"):
        judge(answers, installed, exclusive=False).check(1.0)


def test_a_quorate_verdict_after_a_long_pause_is_caught() -> None:
    """A process paused for longer than a lease is not quorate when it resumes, even if the others did not continue."""
    answers = {1: leases.ReportedVerdict(True, RINGS[0], (1, 2, 3), 3, 2, dict(VOTES))}
    judged = judge(answers, {}, exclusive=False)
    judged.check_resumed(5.0, 1, 0.3, 0.48)
    with pytest.raises(Violation, match="when it resumes"):
        judged.check_resumed(5.0, 1, 0.6, 0.48)
    answers[1].needed = 1  # it needs no other node
    judged.check_resumed(5.0, 1, 0.6, 0.48)
    answers[1] = leases.ReportedVerdict(False, RINGS[0], (1, 2, 3), 3, 2, dict(VOTES))
    judged.check_resumed(5.0, 1, 0.6, 0.48)
    assert judged.woken == 3


def test_a_carried_verdict_cannot_rely_on_the_device() -> None:
    """Node 1 has left the ring of its verdict, so the arbiter may have voted for node 2."""
    answers = {1: leases.ReportedVerdict(True, RINGS[0], (1, 2), 3, 2)}
    installed: Rings = {1: (RINGS[1], (1,)), 2: (RINGS[0], (1, 2))}
    judged = judge(answers, installed)
    judged.check(1.0)
    installed[2] = (RINGS[2], (2,))
    with pytest.raises(Violation, match="node 1 carries"):
        judged.check(1.0)
