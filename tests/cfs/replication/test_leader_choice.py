"""Tests the election of a leader from the members' reports, and the names of forced epochs
(cfs/replication/leader_choice.py).
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from cfs.log.log import NO_MARK, EpochSpan, LogRank, Mark
from cfs.log.records import EpochKind, LogPosition, VoterSet
from cfs.replication.leader_choice import LeaderChoice, choose_leader, local_mode_ring
from cfs.replication.messages import Health, Report
from transport.ids import NO_RING, RingId

G, A, B, C = RingId(1, 1), RingId(10, 1), RingId(20, 1), RingId(30, 1)
NOW = RingId(100, 1)
M, N, W = EpochKind.MAJORITY, EpochKind.NARROW, EpochKind.WITNESSED
THREE = VoterSet(1, {1: 1, 2: 1, 3: 1})
FOUR = VoterSet(1, {1: 1, 2: 1, 3: 1, 4: 1})
TOP = (1 << 32) - 1
ALONE = RingId(7, 3, 0x9ABCDEF0)  # the configuration of node 3 with itself
EMPTY = RingId(0, 3, 5)


def make_report(
    epochs: list[tuple[RingId, int, EpochKind]], end: int, voter_set: VoterSet = THREE, **more: Any
) -> Report:
    """Return the report of a good store with these epochs (ring, first index, kind) and its last record at `end`."""
    chain = [EpochSpan(G, 0, M), *(EpochSpan(*epoch) for epoch in epochs)]
    last = chain[-1].ring_id if epochs else NO_RING
    majority: Mark = (NO_RING, 0)
    upto = end
    for span in reversed(chain):
        if span.kind is not N:
            majority = (span.ring_id, upto)
            break
        upto = span.first_index - 1
    made = Report(
        health=Health.GOOD,
        nodes=dict(voter_set.votes),
        rank=LogRank(0, majority, (last, end)),
        end=LogPosition(end, last, bytes([last.seq]) * 32 if end else bytes(32)),
        origin=G,
        tail=tuple(chain),
        voter_set=voter_set,
    )
    for name, value in more.items():
        setattr(made, name, value)
    return made


def decide(*members: tuple[int, Report]) -> LeaderChoice:
    return choose_leader(NOW, tuple(n for n, _ in members), dict(members))


def test_longer_log_leads():
    """If one log contains another, the longer one leads."""
    choice = decide(
        (1, make_report([(A, 1, M)], 5)),
        (2, make_report([(A, 1, M)], 9)),
        (3, make_report([(A, 1, M), (B, 10, M)], 10)),
    )
    assert (choice.leader, choice.base.index, choice.kind) == (3, 10, M)


def test_majority_epoch_after_the_fork_beats_a_later_narrow_one():
    """A majority epoch after the fork wins over a later narrow one, regardless of their indexes."""
    lead = make_report([(A, 1, M), (B, 6, M)], 7)
    narrow = make_report([(A, 1, M), (C, 6, N)], 50)
    assert decide((1, lead), (2, lead), (3, narrow)).leader == 1


def test_later_majority_epoch_beats_an_earlier_one():
    """Of two majority epochs the later one wins, because it contains everything that the earlier one committed."""
    early = make_report([(A, 1, M), (B, 6, M)], 40)
    late = make_report([(A, 1, M), (C, 6, M)], 6)
    assert decide((1, early), (2, late), (3, late)).leader == 2


def test_unused_majority_epoch_loses_to_a_narrow_one():
    """A majority epoch that only one data member has cannot have committed anything, and loses to a narrow one."""
    opened = make_report([(A, 1, M), (C, 6, M)], 6, FOUR)
    narrow = make_report([(A, 1, M), (B, 6, N)], 9, FOUR)
    before = make_report([(A, 1, M)], 5, FOUR)
    assert decide((1, narrow), (2, narrow), (3, opened), (4, before)).leader == 3  # later epoch, possibly used
    early = make_report([(A, 1, M), (RingId(15, 1), 6, M)], 6, FOUR)
    assert decide((1, narrow), (2, narrow), (3, early), (4, before)).leader == 1


def test_witnessed_epoch_beats_a_majoritys_tail():
    """Half of the data can commit writes with the arbiter's vote. They win over older writes of a majority epoch."""
    committed = make_report([(A, 1, M), (B, 6, W)], 9, FOUR)
    tail = make_report([(A, 1, M)], 12, FOUR)
    assert decide((1, committed), (3, tail), (4, tail)).leader == 1
    narrow = make_report([(A, 1, M), (B, 6, N)], 9, FOUR)
    assert decide((1, narrow), (3, tail), (4, tail)).leader == 3


def test_witnessed_epoch_beats_a_later_narrow_one():
    """Like a majority's, writes that half of the data committed with the arbiter's vote win over later narrow ones."""
    committed = make_report([(A, 1, M), (B, 6, W)], 9, FOUR)
    narrow = make_report([(A, 1, M), (C, 6, N)], 12, FOUR)
    assert decide((1, committed), (3, narrow), (4, narrow)).leader == 1


def with_device(report: Report) -> Report:
    return replace(report, device=True)


def test_half_of_the_data_with_a_device():
    """Where a quorum device is configured, half of the data can open a witnessed epoch, and less can open none."""
    good, lost = with_device(make_report([(A, 1, M)], 5, FOUR)), Report(health=Health.LOST, nodes=dict(FOUR.votes))
    half = decide((1, good), (2, good))
    assert (half.kind, half.half, half.witnessed) == (W, True, True)
    more = decide((1, good), (2, good), (3, lost))
    assert (more.kind, more.half) == (M, True)
    whole = decide((1, good), (2, good), (3, good))
    assert (whole.kind, whole.half) == (M, False)
    assert "too few usable stores" in decide((1, good)).reason


def test_possibly_used_majority_epoch_beats_a_narrow_one():
    """A majority epoch wins over a narrow one if an absent member may have it too."""
    early = make_report([(A, 1, M), (RingId(15, 1), 6, M)], 6)
    narrow = make_report([(A, 1, M), (B, 6, N)], 9)
    assert decide((1, narrow), (3, early)).leader == 3


def test_of_two_narrow_branches_the_higher_epoch_leads():
    """Of two narrow branches, the one with the later epoch leads; if the epochs are equal, the longer log leads."""
    one = make_report([(A, 1, M), (B, 6, N)], 90)
    other = make_report([(A, 1, M), (C, 6, N)], 7)
    assert decide((1, one), (2, other)).leader == 2
    assert decide((1, one), (2, make_report([(A, 1, M), (B, 6, N)], 91))).leader == 2


def test_higher_era_leads():
    """A higher era leads, regardless of what the logs contain."""
    recovered = make_report([(A, 1, M)], 3, rank=LogRank(1, (A, 3), (A, 3)))
    assert decide((1, make_report([(A, 1, M), (B, 4, M)], 9)), (2, recovered), (3, recovered)).leader == 2


def test_two_majority_branches_with_committed_writes_raise_an_alarm():
    """Two majority branches with committed writes are not merged; an operator must decide."""
    one = make_report([(A, 1, M), (B, 6, M)], 9, committed=(B, 8))
    other = make_report([(A, 1, M), (C, 6, M)], 9, committed=(C, 8))
    choice = decide((1, one), (2, other), (3, other))
    assert choice.leader is None
    assert choice.alarm
    assert "1" in choice.reason


def test_committed_narrow_writes_that_lose_raise_no_alarm():
    """Committed writes of a losing narrow branch are quarantined without an alarm."""
    lead = make_report([(A, 1, M), (C, 6, M)], 9, committed=(C, 8))
    narrow = make_report([(A, 1, M), (B, 6, N)], 9, committed=(B, 8))
    assert decide((1, lead), (2, lead), (3, narrow)).leader == 1


def test_reports_of_a_data_majority_are_needed():
    """Members whose stores are lost count as present, but not as having a good store."""
    lost = Report(health=Health.LOST, nodes=dict(THREE.votes))
    choice = decide((1, make_report([(A, 1, M)], 5)), (2, lost))
    assert choice.leader is None
    assert choice.reason == "too few usable stores: only on node 1; voters: 1, 2, 3; lost: 2; absent: 3"
    choice = decide((1, make_report([(A, 1, M)], 5)), (2, make_report([(A, 1, M)], 5)), (3, lost))
    assert (choice.leader, choice.lost) == (1, {3})


def test_half_of_the_stores_suffices_with_a_majority_present():
    """Good stores with half of the votes suffice, because every majority includes at least one of them."""
    lost = Report(health=Health.LOST, nodes={1: 1, 2: 1})
    two = VoterSet(1, {1: 1, 2: 1})
    assert decide((1, make_report([(A, 1, M)], 5, two)), (2, lost)).leader == 1


def test_component_without_a_data_majority_can_only_be_narrow():
    """Without a data majority only a narrow primary can open."""
    assert decide((1, make_report([(A, 1, M)], 5))).kind is N


def test_rolled_back_store_does_not_count():
    """A store that lacks writes which others saw on its disk does not count."""
    seen = make_report([(A, 1, M)], 9, known={3: (A, 9)})
    choice = decide((1, seen), (2, seen), (3, make_report([(A, 1, M)], 7)))
    assert (choice.good, choice.lost) == ({1, 2}, {3})
    alone = decide((1, seen), (3, make_report([(A, 1, M)], 7)))
    assert alone.leader is None
    assert alone.rolled_back == {3}


def test_store_with_a_different_tree_does_not_count():
    """Of stores with the same log and applied index, one with a different digest does not count."""
    one = make_report([(A, 1, M)], 9, applied=9)
    choice = decide((1, make_report([(A, 1, M)], 9, applied=9, digest=b"x" * 32)), (2, one), (3, one))
    assert (choice.leader, choice.lost) == (2, {1})


def test_lower_ring_number_opens_no_primary():
    """If the ring's number is lower than that of an epoch in the store, no primary opens."""
    newer = make_report([(A, 1, M), (RingId(200, 1), 6, M)], 9)
    choice = decide((1, newer), (2, newer))
    assert choice.leader is None
    assert "ring numbers have decreased" in choice.reason


def test_stores_of_two_clusters_are_not_merged():
    """Stores with different origins are not merged."""
    other = make_report([(A, 1, M)], 5, origin=RingId(2, 2))
    choice = decide((1, make_report([(A, 1, M)], 5)), (2, other))
    assert choice.alarm
    assert choice.reason == "the stores belong to different clusters: node 1 versus node 2"


def test_pending_change_needs_a_majority_of_both_sets():
    """While a change of the voter set is pending, a majority of both the old and the new set is needed."""
    new = VoterSet(2, {1: 1, 2: 1, 3: 1, 4: 3})
    one = make_report([(A, 1, M)], 5, pending=(5, new))
    assert decide((1, one), (2, one)).kind is N
    assert decide((1, one), (2, one), (4, one)).kind is M
    known = make_report([(A, 1, M)], 5, pending=(5, new), committed=(A, 5))
    assert decide((1, known), (4, one)).voter_set == new


def test_first_start_needs_every_configured_node_and_equal_lists():
    """The first store is created only if all configured nodes are present with equal nodelists."""
    fresh = Report(nodes={1: 1, 2: 1})
    assert decide((1, fresh), (2, fresh)).first_start
    assert decide((1, fresh)).reason == "no store yet: the first start needs every configured node (missing: 2)"
    assert decide((1, fresh), (2, Report(nodes={1: 1}))).leader is None
    assert decide((1, fresh), (2, Report(health=Health.LOST, nodes={1: 1, 2: 1}))).leader is None


def test_new_node_waits_for_the_existing_store():
    """A member without a store does not count until it has received the existing one."""
    fresh = Report(nodes={1: 1, 2: 1, 3: 1, 4: 1})
    lead = make_report([(A, 1, M)], 5)
    choice = decide((1, lead), (2, lead), (4, fresh))
    assert (choice.leader, choice.good) == (1, {1, 2})


def test_damaged_store_is_not_a_first_start():
    """If the only present store is damaged, the reason says so and does not mention a first start."""
    choice = decide((2, Report(health=Health.LOST, nodes={1: 1, 2: 1, 3: 1})))
    assert choice.leader is None
    assert choice.reason == "no member has a store with data, and the stores on node 2 are lost or damaged"


@pytest.mark.parametrize("last", [RingId(10, 1, 0), RingId(10, 2, 0x80000000), RingId(10, 1, TOP - 300)])
def test_forced_epoch_is_between_its_parent_and_later_rings(last: RingId):
    """The name of a forced epoch sorts after its parent and before every later ring, even one with the same number."""
    made = local_mode_ring(last, 3, ALONE)
    assert last < made < RingId(last.seq, last.rep + 1, 0) < RingId(last.seq + 1, 1, 0)


def test_forced_epoch_without_a_free_incarnation():
    """If no higher incarnation is left, the name still sorts before every ring with a higher number."""
    last = RingId(10, 1, TOP)
    assert last < local_mode_ring(last, 3, ALONE) < RingId(11, 1, 0)


def test_names_suffice_for_thousands_of_sessions():
    """Each session in local mode uses up only a small part of the remaining incarnations."""
    last = RingId(10, 1, 0x80000000)
    for life in range(2000):
        made = local_mode_ring(last, 3, RingId(7, 3, life * 0x9E3779B1 % TOP))
        assert (made.seq, made.rep) == (10, 1)
        assert made > last
        last = made


def test_forced_epochs_of_two_nodes_have_different_names():
    """Two nodes that continue from the same epoch use different names."""
    assert local_mode_ring(A, 1, RingId(7, 1, 111)) != local_mode_ring(A, 2, RingId(7, 2, 222))


def test_forced_epoch_loses_to_a_narrow_primary():
    """Of two nodes, the one that was in local mode loses to the other, even if it has more writes."""
    two = VoterSet(1, {1: 1, 2: 1})
    forced = make_report([(A, 1, M), (local_mode_ring(A, 1, ALONE), 6, N)], 900, two)
    assert decide((1, forced), (2, make_report([(A, 1, M), (B, 6, N)], 7, two))).leader == 2


def test_forced_epoch_leads_if_nobody_else_continued():
    """If the others have written nothing in the meantime, the node that was in local mode leads."""
    before = make_report([(A, 1, M)], 5)
    choice = decide((1, before), (2, before), (3, make_report([(A, 1, M), (local_mode_ring(A, 3, ALONE), 6, N)], 6)))
    assert (choice.leader, choice.kind) == (3, EpochKind.MAJORITY)


def local_mode_store(nodes: dict[int, int], majority: bool = False) -> Report:
    """Return the report of node 3, whose history began with an empty tree in local mode."""
    end = LogPosition(4, B if majority else EMPTY, bytes(32))
    return Report(
        health=Health.GOOD,
        nodes=nodes,
        rank=LogRank(0, (B, 4) if majority else NO_MARK, (end.epoch, 4)),
        end=end,
        origin=EMPTY,
        tail=(EpochSpan(EMPTY, 0, N), *((EpochSpan(B, 3, M),) if majority else ())),
        voter_set=VoterSet(1, {3: 1}),
    )


def test_tree_from_local_mode_loses_to_the_clusters():
    """A tree created in local mode is quarantined without an alarm if the cluster already has a tree."""
    good = make_report([(A, 1, M)], 5)
    choice = decide((1, good), (2, good), (3, local_mode_store({1: 1, 2: 1, 3: 1})))
    assert (choice.leader, choice.good, choice.lost, choice.alarm) == (1, {1, 2}, {3}, False)


def test_adopted_tree_from_local_mode_does_not_lose():
    """Once a majority has adopted a tree from local mode, it belongs to a separate cluster, so meeting another
    cluster's tree raises an alarm."""
    choice = decide((1, make_report([(A, 1, M)], 5)), (3, local_mode_store({1: 1, 3: 1}, majority=True)))
    assert (choice.leader, choice.alarm) == (None, True)


def test_tree_from_local_mode_is_adopted_only_by_all_nodes():
    """A tree from local mode is adopted only if all nodes are present and none has lost a store."""
    nodes = {1: 1, 2: 1, 3: 1}
    fresh, lost = Report(health=Health.FRESH, nodes=nodes), Report(health=Health.LOST, nodes=nodes)
    assert decide((1, fresh), (3, local_mode_store(nodes))).leader is None
    assert decide((1, fresh), (2, lost), (3, local_mode_store(nodes))).leader is None
    assert decide((1, fresh), (2, fresh), (3, local_mode_store(nodes))).leader == 3


def test_only_an_origin_in_local_mode_has_number_zero():
    """Only the origin of a history that began in local mode has the ring number 0."""
    assert local_mode_ring(NO_RING, 3, ALONE) == RingId(0, 3, ALONE.incarnation)
    assert local_mode_ring(RingId(1, 1, 1), 3, ALONE).seq == 1
