"""Tests the check that epochs form a single sequence (Q5)."""

from __future__ import annotations

from cfs.log.records import EpochKind, EpochRecord
from cfs.replication.manual_recovery import recovery_ring
from tests.sim.checkers import one_line
from tests.sim.histories import RINGS, VOTES, broken_promise, history_of, ident
from tests.sim.history import (
    Acknowledgement,
)
from transport.ids import NO_RING


def test_a_minority_epoch_that_claims_a_majority_is_caught() -> None:
    """An epoch is a majority epoch only if a majority held the state when it opened."""
    history = history_of()
    history.voter_sets = {1: {tuple(VOTES.items())}}
    history.durable = [Acknowledgement(1.0, ident(1), 1, (1, 2), VOTES, RINGS[0])]
    history.epochs[RINGS[0]] = EpochRecord(RINGS[0], NO_RING, 1, 1, EpochKind.MAJORITY, 0, (1, 2))
    assert one_line.check(history) == 1
    history.epochs[RINGS[0]] = EpochRecord(RINGS[0], NO_RING, 1, 1, EpochKind.MAJORITY, 0, (1,))
    assert broken_promise(one_line.check, history) == "Q5"


def test_a_manual_recovery_starts_a_new_line() -> None:
    """Two unrelated majority epochs are a violation, unless an operator chose one of them."""
    history = history_of()
    first, theirs, ours = (Acknowledgement(1.0 + n, ident(n), 1, (1, 2), VOTES, RINGS[n]) for n in range(3))
    history.durable = [first, theirs, ours]
    for ring, parent in ((RINGS[0], NO_RING), (RINGS[1], RINGS[0]), (RINGS[2], RINGS[0])):
        history.epochs[ring] = EpochRecord(ring, parent, 1, 1, EpochKind.MAJORITY, 0, (1, 2))
    assert broken_promise(one_line.check, history) == "Q5"
    word = recovery_ring(RINGS[2], 1)
    history.epochs[word] = EpochRecord(word, RINGS[0], 1, 1, EpochKind.FORCED, 1, (1,))
    history.epochs[RINGS[2]] = EpochRecord(RINGS[2], word, 1, 1, EpochKind.MAJORITY, 1, (1, 2))
    assert one_line.check(history) == 3
