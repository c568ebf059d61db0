"""Tests required sets and the commit index (cfs/replication/primary.py)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cfs.log.records import EpochKind, LogPosition, VoterSet
from cfs.replication import messages as wire
from cfs.replication.catchup import CatchUp
from cfs.replication.leader_choice import LeaderChoice
from cfs.replication.primary import Primary, is_required_set, majority_index
from tests.cfs.scenes import settled
from transport.core import SilentLog
from transport.ids import RingId


@pytest.mark.parametrize(
    ("nodes", "votes", "members", "answer"),
    [
        ({1, 2}, {1: 1, 2: 1, 3: 1}, (1, 2, 3), True),
        ({1}, {1: 1, 2: 1, 3: 1}, (1, 2, 3), False),
        ({1, 2}, {1: 1, 2: 1, 3: 1, 4: 1}, (1, 2, 3, 4), False),  # half is not a majority
        ({1}, {1: 2, 2: 1}, (1, 2), False),  # two members: on both while both are present
        ({1}, {1: 2, 2: 1}, (1,), True),
        ({1, 9}, {1: 1, 2: 1, 3: 1}, (1, 2, 3, 9), False),  # a learner has no data votes
        ({1}, {1: 1}, (1, 2), True),
        ({2}, {1: 1, 2: 0}, (1, 2), False),
        ({1}, {1: 1, 2: 0}, (1, 2), True),  # a node without a vote is not one of two members
        (set(), {}, (1,), False),
    ],
)
def test_data_majority(nodes: set[int], votes: dict[int, int], members: tuple[int, ...], answer: bool):
    """A required set has more than half of the votes, or both nodes of a voter set of two."""
    assert is_required_set(nodes, VoterSet(1, votes), members) is answer


@pytest.mark.parametrize(
    ("claims", "votes", "index"),
    [
        ({1: 9, 2: 7, 3: 5}, {1: 1, 2: 1, 3: 1}, 7),
        ({1: 9}, {1: 1, 2: 1, 3: 1}, 0),
        ({1: 9, 2: 7, 3: 5, 4: 3}, {1: 1, 2: 1, 3: 1, 4: 1}, 5),
        ({1: 9, 2: 7, 3: 5}, {1: 3, 2: 1, 3: 1}, 9),
        ({1: 9, 4: 9}, {1: 1, 2: 1, 3: 1}, 0),
        ({1: 9, 2: 7}, {1: 2, 2: 1}, 7),  # both of two
    ],
)
def test_index_on_disk_on_a_majority(claims: dict[int, int], votes: dict[int, int], index: int):
    """`majority_index` returns the highest index that a required set has on disk."""
    assert majority_index(claims, VoterSet(1, votes), tuple(votes)) == index


def test_records_before_the_opening_are_held_by_all_ready_members() -> None:
    """All ready members are known to have the records from before the opening on disk, even without a claim."""
    primary = Primary(RingId(7, 1, 1), (1, 2, 3))
    assert primary.nodes_holding(4) == set()
    primary.opened, primary.first_index, primary.holders, primary.ready = True, 5, (1, 2), {1, 2, 3}
    assert (primary.nodes_holding(4), primary.nodes_holding(5)) == ({1, 2, 3}, set())
    primary.claims = {1: 6, 2: 4}
    assert (primary.nodes_holding(5), primary.nodes_holding(6)) == ({1}, {1})


def test_narrow_write_is_on_every_reported_disk() -> None:
    """A write in a narrow primary is committed only when every ready member has it, including learners.

    Node 4 has the state but is in no voter set yet. A member that has sent LOST is neither reported nor waited for.
    """
    primary = Primary(RingId(7, 1, 1), (1, 4))
    voter_set = VoterSet(1, {1: 1, 2: 1, 3: 1})
    primary.choice = LeaderChoice(leader=1, kind=EpochKind.NARROW, voter_set=voter_set, good=frozenset({1, 4}))
    primary.opened, primary.first_index, primary.ready = True, 5, {1, 4}
    primary.claims = {1: 9, 4: 7}
    assert primary.commit_index((voter_set, None)) == 7
    primary.on_lost(4)
    assert primary.commit_index((voter_set, None)) == 9
    primary.on_lost(1)
    assert primary.commit_index((voter_set, None)) == 0


@pytest.mark.parametrize(
    ("votes", "accepted"),
    [
        ({1: 1, 2: 1, 3: 1}, True),  # node 4 is removed
        ({1: 1, 2: 1, 3: 1, 4: 1, 5: 1}, False),  # three nodes without the writes would be a majority
        ({1: 1, 2: 1, 3: 3, 4: 1}, False),
    ],
)
def test_witnessed_epoch_keeps_half_of_the_votes(votes: dict[int, int], accepted: bool) -> None:
    """With half of the data, the voter set changes only if the holders keep at least half of its votes."""
    primary = Primary(RingId(7, 1, 1), (1, 2, 5))
    voter_set = VoterSet(1, {1: 1, 2: 1, 3: 1, 4: 1})
    primary.choice = LeaderChoice(leader=1, kind=EpochKind.WITNESSED, voter_set=voter_set, good=frozenset({1, 2}))
    primary.opened, primary.holders, primary.ready = True, (1, 2), {1, 2, 5}
    assert primary.accepts(VoterSet(2, votes)) is accepted
    assert primary.can_commit((voter_set, (9, VoterSet(2, votes)))) is accepted


def test_witnessed_epoch_opens_with_half_of_a_pending_set_too() -> None:
    """Node 2 has died while node 3 was being added. Without node 3 as a holder, nothing could be committed."""
    primary = Primary(RingId(7, 1, 1), (1, 3))
    pending = VoterSet(2, {1: 1, 2: 1, 3: 1})
    primary.choice = LeaderChoice(
        leader=1,
        kind=EpochKind.WITNESSED,
        voter_set=VoterSet(1, {1: 1, 2: 1}),
        pending=(4, pending),
        good=frozenset({1, 3}),
        half=True,
        witnessed=True,
    )
    base = primary.choice.base
    assert not primary.on_ready(1, wire.Ready(0, base.index, base.chain))
    assert primary.on_ready(3, wire.Ready(0, base.index, base.chain))
    assert primary.can_commit((primary.choice.voter_set, primary.choice.pending))


def test_late_chunk_does_not_end_a_new_request() -> None:
    """The last chunk of a transfer for an earlier leader choice does not complete a NEED for the next choice.

    New reports can lead to another choice on the same ring, so a chunk for the earlier choice may arrive after the new
    NEED.
    """
    replica = settled().replica(1)
    primary = Primary(RingId(7, 1, 1), (1, 2))
    need = wire.Need(1, LogPosition(), 0, False, (), bytes(wire.SUM_BYTES))
    primary.on_report(1, wire.Report())
    for attempt in (1, 2):
        primary.on_report(2, wire.Report())
        catchup = CatchUp(1, primary, replica._store, lambda message: None, SilentLog())
        catchup.on_need(2, replace(need, attempt=attempt))
        if attempt == 1:
            catchup.on_start(1, wire.Start(1, 1, 2, 0, None), 0.0)
    catchup.on_chunk(1, wire.Chunk(1, 1, True, b""), 0.0)
    catchup.on_start(1, wire.Start(2, 2, 2, 0, None), 0.0)
    assert (primary.transfer_number, primary.source, primary.target) == (2, 1, 2)
