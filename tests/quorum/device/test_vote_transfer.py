"""Tests that a witness gives its vote to other nodes only when nobody can count the previous one (rule W6)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorum.device.arbiter import Arbiter
from quorum.device.cluster import MAX_HOLD
from quorum.device.events import SaveRecord
from quorum.device.grants import GrantedVote
from quorum.device.records import SAVE_AGAIN, ClusterRecord
from quorum.device.types import Vote, WitnessOffer
from quorum.device.wire import Message, MessageKind
from quorum.device.witness import judge
from tests.quorum.device.desk import ORIGIN, Desk, WitnessedNode, recorded, stores_of
from tests.quorum.device.test_witnessed import nodes_of, record_of, ring
from transport.checksum import append_checksum, strip_checksum
from transport.core import SilentLog
from transport.errors import WireError
from transport.witness import Reason, RecoveryClaim, Stores, WitnessAnswer, WitnessRecord

ACK, NACK, WAIT = Vote.ACK, Vote.NACK, Vote.WAIT_FOR_REPLY
RECOVERY = RecoveryClaim(1, ring(39), 1)


def rivals() -> tuple[WitnessedNode, WitnessedNode]:
    """Return node 1, which has the vote for a ring with the unconnected node 2, and node 3, which could have it too.

    A vote lasts 2 s after a node's last message. Of these, the other members need 0.5 s to learn of its end.
    """
    outdated = ClusterRecord(ORIGIN, WitnessRecord(1, ring(4)), 2.0, 0, ())  # its replacement causes a VOTE_INFO
    desk = Desk({"test": outdated.encode()})
    node, rival = WitnessedNode(desk, 1), WitnessedNode(desk, 3)
    assert node.join(8, {1: (0, 4), 2: (0, 4)}).vote == ACK
    assert rival.join(8, {3: (0, 4)}, 1).answer == recorded(Reason.NOT_CHOSEN, record_of(desk))
    return node, rival


def seconds_until_vote(node: WitnessedNode, *alive: WitnessedNode) -> float:
    start = node.desk.now
    while node.vote != ACK and node.desk.now < start + 10:
        node.desk.pass_time(0.125, node, *alive)
    return node.desk.now - start


def test_each_answered_message_prolongs_the_vote() -> None:
    node, rival = rivals()
    node.option(keep_active_partition=True)
    node.desk.pass_time(5.0, node, rival)
    node.leave()
    assert seconds_until_vote(rival) == 2.0


def test_a_better_ring_does_not_take_the_vote_away() -> None:
    node, rival = rivals()
    node.heuristics(False)
    assert (node.vote, rival.vote) == (ACK, NACK)


def test_a_new_connection_prolongs_the_vote() -> None:
    node, rival = rivals()
    node.leave()
    node.desk.pass_time(1.0, rival)
    WitnessedNode(node.desk, 1).leave()
    assert seconds_until_vote(rival) == 2.0


@pytest.mark.parametrize(("announced", "seconds"), [(0.1, 6.0), (1e6, MAX_HOLD)])
def test_an_announced_hold_counts_only_within_its_limits(announced: float, seconds: float) -> None:
    """It is at least 1.5 heartbeats, and no node can block the vote for days."""
    node, _ = rivals()
    node.option(heartbeat_ms=4000, witness=WitnessOffer(1, announced))
    node.leave()
    assert node.desk.arbiter.status().clusters[0].waiting_until == node.desk.now + seconds


def test_a_shorter_heartbeat_does_not_shorten_a_vote_that_was_given() -> None:
    node, rival = rivals()
    node.option(heartbeat_ms=4000, witness=WitnessOffer(1, 6.5))
    node.option(heartbeat_ms=1000, witness=WitnessOffer(1, 2.0))
    node.leave()
    assert seconds_until_vote(rival) == 6.5


@pytest.mark.parametrize("asks", [False, True], ids=["notified", "in a reply"])
@pytest.mark.parametrize(("confirmed", "seconds"), [("refusal", 0.5), ("earlier vote", 2.0)])
def test_a_refused_ring_keeps_the_vote_until_all_its_members_know(asks: bool, confirmed: str, seconds: float) -> None:
    """Only the confirmation of the refusal shortens the wait, and never to less than the other members need."""
    node, rival = rivals()
    node.read()
    node.answers, earlier = False, node.infos[-1]
    if asks:
        node.join(8, {1: (0, 4), 2: None}, 3)
    else:
        rival.config(3)
    assert node.vote == NACK
    node.confirm(node.infos[-1] if confirmed == "refusal" else earlier)
    node.leave()
    assert seconds_until_vote(rival) == seconds


def test_the_confirmation_of_a_vote_does_not_end_it() -> None:
    node, rival = rivals()
    node.read()
    node.confirm(node.infos[-1])
    node.leave()
    assert seconds_until_vote(rival) == 2.0


def test_a_reply_that_changes_no_vote_leaves_the_last_one_in_force() -> None:
    node, _ = rivals()
    node.quorum(1, 2)
    assert node.request(Message(MessageKind.ASK_FOR_VOTE))[-1].vote == ACK


def test_a_released_vote_counts_until_the_other_members_know() -> None:
    node, rival = rivals()
    node.option(heartbeat_ms=2000, witness=WitnessOffer(1, 4.0))
    node.request(Message(MessageKind.ECHO_REQUEST, release=True))
    assert seconds_until_vote(rival, node) == 4.0 - 1.5 * 2


def test_a_member_that_reports_a_ring_speaks_for_all_whose_stores_it_has() -> None:
    """Node 2 has installed the ring of node 3, so it has excluded node 1."""
    node, rival = rivals()
    node.leave()
    assert rival.join(12, {2: (0, 8), 3: (0, 8)}, 3).vote == ACK


@pytest.mark.parametrize(
    ("seq", "members", "installed", "is_blocked"),
    [
        (12, {2}, {2}, False),  # node 2 has excluded node 1
        (12, {1, 2, 3}, {3}, False),  # all who count the vote are in the new ring
        (12, {1, 2}, set(), False),
        (12, {2, 3}, {3}, True),  # node 2 may still be in the old ring with node 1
        (8, {2}, {2}, True),  # not a later ring
        (4, {1, 2}, {2}, True),  # a delayed report
    ],
)
def test_only_a_later_ring_of_its_members_ends_a_vote_early(
    seq: int, members: set[int], installed: set[int], is_blocked: bool
) -> None:
    granted = GrantedVote()
    granted.give(ring(8), (1, 2))
    granted.deliver(1, until=5.0)
    granted.on_ring(seq, members, installed)
    assert granted.blocked_until(ring(seq, 2), members, now=0.0) == (5.0 if is_blocked else None)


@pytest.mark.parametrize("ends", [(5.0, 9.0), (9.0, 5.0)])
def test_another_ring_waits_for_the_last_holder_of_the_vote(ends: tuple[float, float]) -> None:
    granted = GrantedVote()
    granted.give(ring(8), (1, 2))
    for node, until in enumerate(ends, 1):
        granted.deliver(node, until)
    assert [granted.blocked_until(ring(12, 3), {3}, now) for now in (0.0, 6.0, 9.0)] == [9.0, 9.0, None]


def test_messages_of_a_node_without_the_vote_do_not_prolong_it() -> None:
    granted = GrantedVote()
    granted.give(ring(8), (1, 2))
    granted.deliver(1, until=5.0)
    granted.extend(2, until=9.0)
    assert not granted.revoke(2, until=9.0)
    assert granted.blocked_until(ring(12, 3), {3}, now=0.0) == 5.0


@pytest.mark.parametrize(("seq", "holders"), [(8, (1, 2)), (12, (1, 3))], ids=["other ring", "without the sender"])
def test_stores_that_are_not_those_of_the_reported_ring_get_no_vote(seq: int, holders: tuple[int, ...]) -> None:
    node = WitnessedNode(Desk(), 2)
    assert node.membership(12, 1, 2, stores=stores_of(seq, dict.fromkeys(holders, (0, 4)))).vote == WAIT
    assert node.desk.records == {}


@pytest.mark.parametrize("stores", [None, stores_of(12, {2: (0, 8)})], ids=["stores unknown", "stores known"])
def test_a_node_that_asks_gets_no_vote_of_its_previous_ring(stores: Stores | None) -> None:
    node = nodes_of()[2]
    node.membership(12, 2, stores=stores)
    assert node.request(Message(MessageKind.ASK_FOR_VOTE))[-1].vote == WAIT


def test_a_delay_is_explained_with_its_length_and_the_record() -> None:
    node = nodes_of()[2]
    assert node.join(12, {2: (0, 8)}).answer == recorded(Reason.WAITING, record_of(node.desk), 0.5)


@pytest.mark.parametrize(("arguments", "seconds"), [({}, 2.0), ({"restarted": False}, 0.0)])
def test_an_arbiter_assumes_by_default_that_it_has_voted_before(arguments: dict[str, bool], seconds: float) -> None:
    """clusterd-qnetd relies on this default."""
    desk = Desk()
    desk.arbiter = Arbiter(nodes_of()[1].desk.records, desk.now, SilentLog(), **arguments)
    node = WitnessedNode(desk, 2)
    node.join(12, {2: (0, 8)})
    assert seconds_until_vote(node) == seconds


def test_the_stored_hold_never_shrinks() -> None:
    """A node that has left may still count its longer vote when the arbiter restarts."""
    nodes = nodes_of()
    nodes[1].option(heartbeat_ms=6000, witness=WitnessOffer(1, 10.0))
    nodes[1].leave()
    assert ClusterRecord.decode(nodes[2].desk.records["test"]).hold >= 10.0


def awaiting_write() -> tuple[WitnessedNode, SaveRecord]:
    """Return node 2, whose vote for half of the data waits for the returned write."""
    nodes = nodes_of()
    desk = nodes[2].desk
    desk.saves = False
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    (write,) = desk.others
    assert isinstance(write, SaveRecord)
    return nodes[2], write


def test_a_lost_store_does_not_make_a_majority_that_need_not_wait_for_the_disk() -> None:
    node = nodes_of()[2]
    node.desk.saves = False
    node.join(12, {1: None, 2: (0, 8)})
    assert node.vote is None


def test_the_receipt_of_another_write_does_not_release_the_vote_for_half() -> None:
    """All clusters receive all receipts. Here, it is that of the previous write."""
    node, write = awaiting_write()
    assert write.receipt > 1
    node.desk.save(replace(write, receipt=write.receipt - 1, cluster="other"))
    assert node.vote is None


def test_a_write_that_ends_after_a_long_pause_gives_no_vote_to_a_silent_node() -> None:
    node, write = awaiting_write()
    node.desk.now += 20
    node.desk.save(write)
    assert node.vote is None and node.desk.arbiter.status().connections == 0


def test_a_failed_write_is_repeated_without_further_messages() -> None:
    node, write = awaiting_write()
    desk = node.desk
    desk.arbiter.on_saved(write.receipt, "full", desk.now)
    desk.saves = True
    desk.pass_time(SAVE_AGAIN)
    assert node.vote == ACK


def test_a_record_of_a_later_version_is_not_misread() -> None:
    data = strip_checksum(nodes_of()[1].desk.records["test"])
    with pytest.raises(WireError):
        ClusterRecord.decode(append_checksum(b"\x02" + data[1:]))


def test_the_record_of_a_missed_recovery_comes_from_a_good_store_of_its_era() -> None:
    """Otherwise, no member could prove an epoch as new as the record, and no half could continue."""
    stores = stores_of(20, {1: (1, 11), 2: (0, 15)})
    assert judge(WitnessRecord(0, ring(9), (2,)), stores).record == WitnessRecord(1, ring(11))


def outvoted() -> WitnessedNode:
    """Return node 1, after node 2 has written alone and was lost."""
    nodes = nodes_of()
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    nodes[2].leave()
    return WitnessedNode(nodes[1].desk, 1)


@pytest.mark.parametrize("has_record", [True, False])
def test_a_recovery_that_cannot_be_written_gets_no_receipt(has_record: bool) -> None:
    node = outvoted() if has_record else WitnessedNode(Desk(), 1)
    expected = WitnessAnswer(Reason.DISK_FAILED, can_write=False, has_record=False)
    if has_record:
        expected = recorded(Reason.DISK_FAILED, record_of(node.desk), can_write=False)
    node.desk.disk_error = "full"
    for _ in range(2):  # the second attempt falls into the pause after the failure
        assert node.join(40, {1: (0, 8)}, confirmation=RECOVERY).answer == expected


def test_a_recovery_records_the_configuration_of_its_node() -> None:
    """After a restart, an older configuration must not admit a removed node again."""
    node = outvoted()
    node.config(1, version=5)
    node.join(40, {1: (0, 8)}, 3, confirmation=RECOVERY)
    stored = ClusterRecord.decode(node.desk.records["test"])
    assert (stored.witness, stored.config_version, stored.nodes) == (RECOVERY.record, 5, (1,))


def queued_recovery() -> dict[int, WitnessedNode]:
    """Return two nodes. The recovery of node 1 waits for an earlier write, which is the last of the other events."""
    nodes = nodes_of()
    desk, node = nodes[1].desk, nodes[1]
    desk.saves = False
    node.config(1, 2, initial=False, version=2)
    stores = stores_of(40, {1: (0, 8)})
    with pytest.raises(StopIteration):  # no reply yet
        node.membership(40, 1, stores=stores, confirmation=RECOVERY)
    desk.saves = True
    return nodes


def test_a_queued_recovery_ends_with_the_connection_of_its_node() -> None:
    """Its operator got no receipt. The other node can still continue alone."""
    nodes = queued_recovery()
    desk = nodes[1].desk
    nodes[1].leave()
    desk.save(desk.others.pop())
    nodes[2].join(44, {2: (0, 8)})
    assert nodes[2].vote == ACK and record_of(desk).era == 0


def test_a_queued_recovery_is_written_after_the_earlier_write() -> None:
    node = queued_recovery()[1]
    node.desk.save(node.desk.others.pop())
    (receipt,) = [each.answer for each in node.read() if each.kind == MessageKind.NODE_LIST_REPLY]
    assert receipt == recorded(Reason.WAITING, RECOVERY.record)


@pytest.mark.parametrize(
    "fields",
    [{"confirmation": RECOVERY}, {"confirmation": replace(RECOVERY, era=0), "stores": stores_of(40, {1: (0, 8)})}],
    ids=["without stores", "old era"],
)
def test_an_invalid_recovery_changes_nothing(fields: dict[str, object]) -> None:
    node = outvoted()
    before = record_of(node.desk)
    assert node.membership(40, 1, **fields).vote != ACK
    assert record_of(node.desk) == before
