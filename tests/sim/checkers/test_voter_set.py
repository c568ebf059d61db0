"""Tests that the set of data nodes changes one node at a time."""

from __future__ import annotations

from cfs.log.records import EpochKind, EpochRecord
from tests.sim.checkers import voter_set
from tests.sim.histories import RINGS, broken_promise, history_of
from tests.sim.history import History
from transport.ids import NO_RING

Votes = tuple[tuple[int, int], ...]
THREE: Votes = ((1, 1), (2, 1), (3, 1))
FOUR: Votes = (*THREE, (4, 1))
FIVE: Votes = (*FOUR, (5, 1))


def with_sets(sets: dict[int, set[Votes]]) -> History:
    history = history_of()
    history.voter_sets = sets
    return history


def test_a_single_changed_node_passes() -> None:
    """A single change may add a node, remove a node, or change the votes of a node."""
    assert voter_set.check(with_sets({1: {THREE}, 2: {FOUR}, 3: {THREE}, 4: {((1, 2), (2, 1), (3, 1))}})) == 3


def test_two_nodes_at_once_are_caught() -> None:
    """A majority of three nodes and one of five may have no member in common."""
    assert broken_promise(voter_set.check, with_sets({1: {THREE}, 2: {FIVE}})) == "S1"
    assert broken_promise(voter_set.check, with_sets({1: {THREE}, 2: {THREE}})) == "S1"
    assert broken_promise(voter_set.check, with_sets({1: {FOUR}, 2: {(*THREE, (5, 1))}})) == "S1"


def test_a_manual_recovery_may_drop_all_other_nodes() -> None:
    """After a manual recovery, the only data node may be the one whose copy the operator chose."""
    history = with_sets({1: {FIVE}, 2: {((2, 1),)}})
    assert broken_promise(voter_set.check, history) == "S1"
    history.epochs[RINGS[0]] = EpochRecord(RINGS[0], NO_RING, 5, 1, EpochKind.FORCED, 1, (2,))
    assert voter_set.check(history) == 0
    history.epochs[RINGS[0]] = EpochRecord(RINGS[0], NO_RING, 5, 1, EpochKind.FORCED, 1, (1,))
    assert broken_promise(voter_set.check, history) == "S1"


def test_branches_have_their_own_voter_sets() -> None:
    """Branches may use the same version numbers for different voter sets. A set is skipped if its previous version is
    unknown."""
    other: Votes = THREE[:2]
    assert voter_set.check(with_sets({4: {THREE}, 5: {FOUR, other}, 6: {FIVE, THREE}})) == 4
