"""Tests the rule that majorities of two successive configurations must share a node."""

from __future__ import annotations

from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.options import QuorumOptions
from quorum.overlap import DEVICE, DEVICE_FIRST, MOST_SUMS, TOO_MUCH, VotingNodes, must_meet, objection


def electors(*nodes: int, newcomer: int = 0, **votes: int) -> VotingNodes:
    """Return nodes with one vote each. A keyword such as n4=3 gives a node a different number of votes."""
    counts = {node: votes.get(f"n{node}", 1) for node in nodes}
    return of(counts, newcomer)


def of(counts: dict[int, int], newcomer: int = 0) -> VotingNodes:
    total = sum(counts.values())
    return VotingNodes(counts, total, newcomer, total - counts.get(newcomer, 0))


TABLE = [
    ("two of five away are removed", electors(1, 2, 3, 4, 5), electors(1, 2, 3), False),
    ("one of five", electors(1, 2, 3, 4, 5), electors(1, 2, 3, 4), True),
    ("then one of four", electors(1, 2, 3, 4), electors(1, 2, 3), True),
    ("two of four", electors(1, 2, 3, 4), electors(1, 2), True),
    ("two added to three", electors(1, 2, 3), electors(1, 2, 3, 4, 5), False),
    ("two added to four", electors(1, 2, 3, 4), electors(1, 2, 3, 4, 5, 6), True),
    ("one added", electors(1, 2, 3), electors(1, 2, 3, 4, newcomer=4), True),
    ("one more, the first not joined yet", electors(1, 2, 3, 4, newcomer=4), electors(1, 2, 3, 4, 5), False),
    ("one more, the first joined", electors(1, 2, 3, 4), electors(1, 2, 3, 4, 5, newcomer=5), True),
    ("one that has not joined is removed", electors(1, 2, 3, 4, newcomer=4), electors(1, 2, 3), True),
    ("one for another, of three", electors(1, 2, 3), electors(1, 2, 4), False),
    ("one for another, of four", electors(1, 2, 3, 4), electors(1, 2, 3, 5), True),
    ("three votes for one", electors(1, 2, 3), electors(1, 2, 3, n3=3), False),
    ("two votes for one", electors(1, 2, 3), electors(1, 2, 3, n3=2), True),
    ("a node with two votes is removed", electors(1, 2, 3, 4, n4=2), electors(1, 2, 3), False),
    ("all change", electors(1, 2, 3), electors(4, 5, 6), False),
    ("nothing changes", electors(1, 2, 3), electors(1, 2, 3), True),
    (
        "half of four is enough",
        VotingNodes(electors(1, 2, 3, 4).votes, 2),
        VotingNodes(electors(1, 2, 3, 4).votes, 3),
        False,
    ),
]


@pytest.mark.parametrize(("old", "new", "meet"), [row[1:] for row in TABLE], ids=[row[0] for row in TABLE])
def test_which_configuration_may_follow(old: VotingNodes, new: VotingNodes, meet: bool) -> None:
    """A node that is cut off during a change keeps the old configuration, so the old and new majorities must share a
    node (Q1)."""
    assert must_meet(old, new) is meet
    assert must_meet(new, old) is meet


@st.composite
def drawn(draw: st.DrawFn) -> VotingNodes:
    counts = draw(st.dictionaries(st.integers(1, 6), st.integers(0, 4), min_size=1))
    newcomer = draw(st.sampled_from([0, *(node for node, votes in counts.items() if votes == 1)]))
    made = of(counts, newcomer)
    expected = draw(st.one_of(st.none(), st.integers(1, 12)))
    return made if expected is None else VotingNodes(counts, expected)


def quorate(electors: VotingNodes, part: set[int]) -> bool:
    present = sum(votes for node, votes in electors.votes.items() if node in part)
    missing = electors.newcomer and electors.newcomer not in part
    return present >= (electors.expected_without if missing else electors.expected) // 2 + 1


@pytest.mark.slow
@given(drawn(), drawn())
def test_must_meet_matches_a_search_of_all_splits(old: VotingNodes, new: VotingNodes) -> None:
    """`must_meet` agrees with trying every way to split the nodes in two."""
    nodes = sorted(old.votes.keys() | new.votes.keys())
    parted = any(
        quorate(old, {n for n, side in zip(nodes, sides, strict=True) if side})
        and quorate(new, {n for n, side in zip(nodes, sides, strict=True) if not side})
        for sides in product((True, False), repeat=len(nodes))
    )
    assert must_meet(old, new) is not parted


@pytest.mark.slow
@given(st.dictionaries(st.integers(1, 9), st.integers(0, 500_000), min_size=1), st.integers(1, 9), st.booleans())
def test_a_vote_more_or_less_may_always_follow(counts: dict[int, int], node: int, more: bool) -> None:
    """A change of one vote is always allowed, so any configuration can be reached from any other."""
    other = {**counts, node: max(0, counts.get(node, 0) + (1 if more else -1))}
    assert must_meet(of(counts), of(other)) and must_meet(of(other), of(counts))


def test_many_unequal_votes_cost_little() -> None:
    """If there are more sums of votes than the limit, `must_meet` quickly returns the safe answer."""
    counts = {node: 1 << node % 14 | node for node in range(1, 65)}
    assert sum(counts.values()) > MOST_SUMS
    assert not must_meet(of(counts), of({node: votes + node % 3 * 1000 for node, votes in counts.items()}))


def with_device(*nodes: int, device: int, address: str = "arbiter:5403") -> QuorumOptions:
    return QuorumOptions(votes=dict.fromkeys(nodes, 1), device=True, device_votes=device, device_address=address)


ALONE = QuorumOptions(votes={1: 1, 2: 1})
STEPS = [
    ("a third node while the device votes", with_device(1, 2, device=1), with_device(1, 2, 3, device=1), DEVICE_FIRST),
    ("a third node for the device's vote", with_device(1, 2, device=1), with_device(1, 2, 3, device=0), TOO_MUCH),
    ("the device loses its vote", with_device(1, 2, device=1), with_device(1, 2, device=0), ""),
    ("then a third node", with_device(1, 2, device=0), with_device(1, 2, 3, device=0), ""),
    ("a node leaves", with_device(1, 2, 3, device=0), with_device(1, 2, device=0), ""),
    ("the device votes again", with_device(1, 2, device=0), with_device(1, 2, device=1), ""),
    ("a node leaves for the device", with_device(1, 2, 3, device=0), with_device(1, 2, device=1), TOO_MUCH),
    ("another arbiter at once", with_device(1, 2, device=1), with_device(1, 2, device=1, address="new:5403"), TOO_MUCH),
    ("another arbiter, no vote", with_device(1, 2, device=0), with_device(1, 2, device=0, address="new:5403"), ""),
    ("the device is added", ALONE, with_device(1, 2, device=1), ""),
    ("the device is removed", with_device(1, 2, device=1), ALONE, ""),
    ("two votes at once", with_device(1, 2, 3, device=0), with_device(1, 2, 3, device=2), TOO_MUCH),
]


@pytest.mark.parametrize(("old", "new", "text"), [row[1:] for row in STEPS], ids=[row[0] for row in STEPS])
def test_the_device_is_a_voter(old: QuorumOptions, new: QuorumOptions, text: str) -> None:
    """The old and the new majorities share a node, or the device with the same arbiter (Q1)."""
    assert objection(old, 0, new, 0, [1, 2, 3, DEVICE]) == text


def test_the_last_node_removes_a_dead_one() -> None:
    """After node 2 has failed, node 1 is quorate only by the device's vote, so the device must keep it until node 2 is
    removed. Two remaining nodes of four could disagree about the removal."""
    assert objection(with_device(1, 2, device=1), 0, with_device(1, device=1), 0, [1, DEVICE]) == ""
    assert objection(with_device(1, device=1), 0, with_device(1, device=0), 0, [1, DEVICE]) == ""
    four, three = with_device(1, 2, 3, 4, device=1), with_device(1, 2, 3, device=1)
    assert objection(four, 0, three, 0, [1, 2, DEVICE]) == DEVICE_FIRST


def test_an_operators_override_is_not_judged() -> None:
    """After `clusterctl recover`, the members are quorate without a majority or the device's vote."""
    assert objection(with_device(1, 2, 3, 4, device=1), 0, with_device(1, 2, device=1), 0, [1, 2]) == ""


@st.composite
def device_changes(draw: st.DrawFn) -> tuple[QuorumOptions, QuorumOptions]:
    def one() -> QuorumOptions:
        nodes = draw(st.dictionaries(st.integers(1, 4), st.integers(1, 2), min_size=1))
        return QuorumOptions(votes=nodes, device=True, device_votes=draw(st.integers(0, 3)))

    return one(), one()


@pytest.mark.slow
@given(device_changes())
def test_accepted_changes_keep_one_part_quorate(change: tuple[QuorumOptions, QuorumOptions]) -> None:
    """Whichever nodes miss the change, and whichever part has the device's vote, at most one part is quorate."""
    old, new = change
    everybody = sorted(old.votes.keys() | new.votes.keys())
    if objection(old, 0, new, 0, [*everybody, DEVICE]):
        return
    for sides in product((True, False), repeat=len(everybody) + 1):
        one = {node for node, side in zip([DEVICE, *everybody], sides, strict=True) if side}
        other = {DEVICE, *everybody} - one
        assert not (has_majority(old, one) and has_majority(new, other))


def has_majority(options: QuorumOptions, part: set[int]) -> bool:
    votes = {**options.votes, DEVICE: options.votes_of_device}
    return 2 * sum(votes.get(voter, 0) for voter in part) > sum(votes.values())
