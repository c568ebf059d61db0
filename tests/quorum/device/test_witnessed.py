"""Tests the votes for nodes with the witness extension: who gets them, when, and what must be on disk before."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorum.device.events import SaveRecord
from quorum.device.records import ClusterRecord
from quorum.device.types import Algorithm, TieBreaker, TieMode, Vote, WitnessOffer
from quorum.device.wire import ErrorCode, ListedNode, ListType, Message, MessageKind
from tests.quorum.device.desk import ORIGIN, Desk, Lines, WitnessedNode, recorded, stores_of
from transport.errors import WireError
from transport.ids import NodeId, RingId
from transport.witness import Reason, RecoveryClaim, WitnessAnswer, WitnessRecord

ACK, NACK, WAIT = Vote.ACK, Vote.NACK, Vote.WAIT_FOR_REPLY


def ring(seq: int, rep: NodeId = 1) -> RingId:
    return RingId(seq, rep, 7)


def nodes_of(count: int = 2, desk: Desk | None = None, **init: object) -> dict[int, WitnessedNode]:
    """Return connected nodes that are together in ring 8 and have the vote."""
    desk = desk or Desk()
    everyone = range(1, count + 1)
    nodes = {node: WitnessedNode(desk, node, **init) for node in everyone}
    for node in nodes.values():
        node.config(*everyone)
    for node in nodes.values():
        node.join(8, dict.fromkeys(everyone, (0, 4)), count)
    assert [node.vote for node in nodes.values()] == [ACK] * count
    return nodes


def record_of(desk: Desk) -> WitnessRecord:
    return ClusterRecord.decode(desk.records["test"]).witness


def test_a_data_majority_gets_the_vote_at_once() -> None:
    """The record is written, but the vote does not wait for it."""
    desk = Desk()
    desk.saves = False
    nodes = nodes_of(desk=desk)
    assert [type(event) for event in desk.others] == [SaveRecord]
    assert nodes[1].join(8, {1: (0, 4), 2: (0, 4)}).vote == ACK


def test_a_new_cluster_gets_the_vote_of_a_forgotten_one() -> None:
    """Its node has an id that had the vote, and a lower ring number."""
    desk = Desk()
    for node in nodes_of(desk=desk).values():
        node.leave()
    desk.arbiter.restart("test", desk.now)
    new = WitnessedNode(desk, 1)
    new.config(1)
    new.membership(2, 1, stores=replace(stores_of(2, {1: (0, 2)}, 1), origin=RingId(1, 1, 99)))
    desk.pass_time(10.0, new)
    assert new.vote == ACK


def test_the_vote_for_a_ring_is_logged_once() -> None:
    """Not again for each member, nor when the record changes."""
    log = Lines()
    nodes_of(3, Desk(log=log))
    assert sum("has the vote" in line for line in log.lines) == 1


def test_the_survivor_gets_the_vote_within_half_a_heartbeat() -> None:
    """Node 1 dies. Its connection is still open, so the arbiter waits for its report, but not for long."""
    nodes = nodes_of()
    desk = nodes[2].desk
    reply = nodes[2].join(12, {2: (0, 8)})
    assert (reply.vote, reply.answer and reply.answer.reason) == (WAIT, Reason.WAITING)
    desk.pass_time(0.5, nodes[2])
    assert nodes[2].vote == ACK
    assert record_of(desk) == WitnessRecord(0, ring(12, 2), (2,))


def test_a_closed_connection_ends_the_waiting() -> None:
    nodes = nodes_of()
    nodes[1].leave()
    assert nodes[2].join(12, {2: (0, 8)}).vote == WAIT  # the record must be written first
    assert nodes[2].vote == ACK


def test_the_record_is_on_disk_before_the_vote_for_half() -> None:
    nodes = nodes_of()
    desk = nodes[2].desk
    desk.saves = False
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    assert nodes[2].vote is None
    (event,) = desk.others
    assert isinstance(event, SaveRecord)
    desk.save(event)
    assert nodes[2].vote == ACK


def test_the_holder_keeps_the_other_half_out() -> None:
    """Node 2 wrote alone and died. Node 1 returns and must wait for it, also after a restart of the arbiter."""
    nodes = nodes_of()
    desk = nodes[2].desk
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    nodes[2].leave()
    for restarted in (desk, Desk(desk.records, restarted=True)):
        late = WitnessedNode(restarted, 1)
        late.config(1, 2)
        reply = late.join(40, {1: (0, 8)})
        assert (reply.vote, reply.answer) == (
            NACK,
            recorded(Reason.NO_HOLDER, WitnessRecord(0, ring(12, 2), (2,))),
        )


@pytest.mark.parametrize(
    ("tie_breaker", "heuristics", "winner"),
    [
        (TieBreaker(), None, 1),
        (TieBreaker(TieMode.HIGHEST), None, 2),
        (TieBreaker(TieMode.NODE, 2), None, 2),
        (TieBreaker(), False, 2),
    ],
)
@pytest.mark.parametrize("first", [1, 2])
def test_heuristics_then_the_tie_breaker_choose_one_of_two(
    tie_breaker: TieBreaker, heuristics: bool | None, winner: int, first: int
) -> None:
    """The order of the reports does not matter."""
    nodes = nodes_of(tie_breaker=tie_breaker)
    passed = {1: heuristics, 2: None}
    for node in (first, 3 - first):
        nodes[node].join(12, {node: (0, 8)}, heuristics=passed[node])
    assert [nodes[winner].vote, nodes[3 - winner].vote] == [ACK, NACK]
    nodes[winner].heuristics(False)  # the other half no longer has the newest writes
    assert [nodes[winner].vote, nodes[3 - winner].vote] == [ACK, NACK]


def test_the_part_that_had_the_vote_keeps_it() -> None:
    nodes = nodes_of(4)
    for node in nodes.values():
        node.option(keep_active_partition=True)
    for node in (2, 3, 4):
        nodes[node].join(12, {2: (0, 8), 3: (0, 8), 4: (0, 8)}, 4)
    for node in (1, 2):  # node 1 has caught up with node 2, but was not in the part that had the vote
        nodes[node].join(16, {1: (0, 12), 2: (0, 12)}, 4)
    for node in (3, 4):
        nodes[node].join(16, {3: (0, 12), 4: (0, 12)}, 4)
    assert [node.vote for node in nodes.values()] == [NACK, NACK, ACK, ACK]


def test_less_than_half_gets_no_vote_with_any_algorithm() -> None:
    for algorithm in Algorithm:
        if algorithm != Algorithm.TWO_NODE_LMS:
            nodes = nodes_of(3, algorithm=algorithm)
            assert nodes[1].join(12, {1: (0, 8)}, 3).vote == NACK


def test_a_member_without_a_connection_may_count_the_vote() -> None:
    """Nodes 1 to 3 have the vote, and only node 1 is connected. Node 4 must not get it while node 3 may count it.

    The data is the same, but the votes of the nodes differ between the parts, as during a change of the voter set.
    """
    desk = Desk()
    node, other = WitnessedNode(desk, 1), WitnessedNode(desk, 4)
    node.join(8, {1: (0, 4), 2: (0, 4), 3: (0, 4)}, 4)
    assert node.vote == ACK
    assert other.join(12, {4: (0, 8)}, 1).vote == NACK
    node.leave()
    desk.pass_time(1.9, other)
    assert other.vote == NACK
    desk.pass_time(0.3, other)
    assert other.vote == ACK


def test_a_vote_lasts_as_long_as_the_newest_heartbeat_allows() -> None:
    """The arbiter confirms a longer heartbeat to node 1 and loses the connection at once."""
    desk = Desk()
    node, other = WitnessedNode(desk, 1), WitnessedNode(desk, 2)
    assert node.join(8, {1: (0, 4)}, 1).vote == ACK
    assert other.join(8, {2: (0, 4)}, 1).vote == NACK
    node.option(heartbeat_ms=4000, witness=WitnessOffer(1, 6.5))
    node.leave()
    desk.pass_time(6.4, other)
    assert other.vote == NACK
    desk.pass_time(0.2, other)
    assert other.vote == ACK


def test_a_later_ring_of_a_member_ends_the_vote_of_the_others() -> None:
    """Node 2 has excluded node 1, which therefore has lost its verdict. The vote need not wait for a timeout."""
    nodes = nodes_of()
    assert nodes[2].join(12, {2: (0, 8)}).vote == WAIT
    assert nodes[2].desk.arbiter.status().clusters[0].waiting_until == 100.5


@pytest.mark.parametrize("release", [True, False])
def test_a_released_vote_can_be_given_at_once(release: bool) -> None:
    desk = Desk()
    node, other = WitnessedNode(desk, 1), WitnessedNode(desk, 2)
    assert node.join(8, {1: (0, 4)}, 1).vote == ACK
    assert other.join(8, {2: (0, 4)}, 1).vote == NACK
    node.request(Message(MessageKind.ECHO_REQUEST, release=release or None))
    node.leave()
    assert other.vote == (ACK if release else NACK)


def test_a_node_that_returns_to_its_ring_counts_the_vote_again() -> None:
    """The device was removed from corosync.conf and added again, while the ring stayed the same."""
    desk = Desk()
    node, other = WitnessedNode(desk, 1), WitnessedNode(desk, 2)
    node.join(8, {1: (0, 4)}, 1)
    node.request(Message(MessageKind.ECHO_REQUEST, release=True))
    node.leave()
    node = WitnessedNode(desk, 1)
    assert node.join(8, {1: (0, 4)}, 1).vote == ACK
    node.leave()
    assert other.join(12, {2: (0, 4)}, 1).vote == WAIT
    desk.pass_time(2.0, other)
    assert other.vote == ACK


def test_the_survivor_of_a_clean_leave_need_not_wait() -> None:
    """Node 1 has released its vote, and its connection is still open."""
    nodes = nodes_of()
    nodes[1].request(Message(MessageKind.ECHO_REQUEST, release=True))
    nodes[2].join(12, {2: (0, 8)})
    assert nodes[2].vote == ACK


def test_a_recovery_is_confirmed_once_it_is_on_disk() -> None:
    """Node 2 has the newest writes and is lost. The receipt follows once the record is on disk."""
    nodes = nodes_of()
    desk = nodes[1].desk
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    nodes[2].leave()
    node = WitnessedNode(desk, 1)
    assert node.join(40, {1: (0, 8)}).vote == NACK
    desk.saves = False
    recovery = RecoveryClaim(1, ring(39), 1)
    node.seq += 1
    report = replace(_membership(node, 40, recovery), seq=node.seq)
    assert desk.send(1, report) == []
    (event,) = desk.others
    assert isinstance(event, SaveRecord)
    desk.saves = True
    desk.save(event)
    receipt = desk.take(1)[0]
    assert (receipt.seq, receipt.answer and receipt.answer.record) == (node.seq, WitnessRecord(1, ring(39), (1,)))
    assert node.join(40, {1: (1, 39)}).vote == WAIT  # node 2 may still be alive and count its vote
    desk.pass_time(2.0, node)
    assert node.vote == ACK
    (late,) = [each.answer for each in desk.send(1, report) if each.kind == MessageKind.NODE_LIST_REPLY]
    assert late is not None and late.record == record_of(desk) == WitnessRecord(1, ring(40), (1,))


def _membership(node: WitnessedNode, seq: int, recovery: RecoveryClaim) -> Message:
    return Message(
        MessageKind.NODE_LIST,
        list_type=ListType.MEMBERSHIP,
        ring=RingId(seq, node.node),
        nodes=(ListedNode(node.node),),
        stores=stores_of(seq, {node.node: (0, 8)}),
        confirmation=recovery,
    )


def test_a_recovery_is_recorded_after_the_disk_was_repaired() -> None:
    """The last write failed, and no other has followed, because the remaining node gets no vote."""
    nodes = nodes_of()
    desk = nodes[1].desk
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    desk.disk_error = "full"
    nodes[2].config(1, 2, initial=False, version=2)
    nodes[2].leave()
    desk.disk_error = None
    node = WitnessedNode(desk, 1)
    assert node.join(40, {1: (0, 8)}).vote == NACK
    desk.pass_time(2.0, node)
    reply = node.request(_membership(node, 40, RecoveryClaim(1, ring(39), 1)))[0]
    assert reply.answer is not None and reply.answer.record == record_of(desk) == WitnessRecord(1, ring(39), (1,))


def test_a_recovery_takes_the_vote_from_the_node_that_has_it() -> None:
    """The operator was wrong: node 2 is alive and has the vote. Node 1 gets it only after node 2 has given it up."""
    nodes = nodes_of()
    desk = nodes[1].desk
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    assert nodes[2].vote == ACK
    nodes[2].answers = False
    node = WitnessedNode(desk, 1)
    desk.send(1, replace(_membership(node, 40, RecoveryClaim(1, ring(39), 1)), seq=3))
    node.join(40, {1: (1, 39)})
    assert (node.vote, nodes[2].vote) == (None, NACK)
    nodes[2].confirm(nodes[2].infos[-1])
    assert node.vote == ACK


def test_an_old_report_does_not_hide_who_has_the_vote() -> None:
    """Node 2 has the vote alone, and loses its connection. The arbiter must not forget it for the ring of both nodes,
    which node 1 still reports. Otherwise, a recovery on node 1 would give the vote to both nodes."""
    nodes = nodes_of()
    desk, node = nodes[1].desk, nodes[1]
    nodes[2].join(12, {2: (0, 8)})
    desk.pass_time(0.5, *nodes.values())
    assert nodes[2].vote == ACK
    nodes[2].leave()
    node.join(16, {1: (0, 8)})
    node.request(_membership(node, 16, RecoveryClaim(1, ring(15), 1)))
    node.join(20, {1: (1, 19)})
    desk.pass_time(1.9, node)
    assert node.vote != ACK
    desk.pass_time(0.2, node)
    assert node.vote == ACK


def test_a_failing_disk_allows_only_votes_for_a_majority() -> None:
    nodes = nodes_of()
    desk = nodes[1].desk
    desk.disk_error = "no space left on device"
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    reply = nodes[2].join(12, {2: (0, 8)})
    assert (reply.vote, reply.answer and reply.answer.reason) == (NACK, Reason.DISK_FAILED)
    assert desk.arbiter.status().clusters[0].disk_error == "no space left on device"
    back = WitnessedNode(desk, 1)
    back.join(16, {1: (0, 8), 2: (0, 8)})
    nodes[2].join(16, {1: (0, 8), 2: (0, 8)})
    assert (back.vote, nodes[2].vote) == (ACK, ACK)
    nodes[2].join(20, {2: (0, 16)})
    back.leave()
    desk.disk_error = None
    desk.pass_time(6, nodes[2])
    assert nodes[2].vote == ACK


def test_after_a_restart_half_waits_until_older_votes_have_ended() -> None:
    nodes = nodes_of(4)
    records = nodes[1].desk.records
    desk = Desk(records, restarted=True)
    halves = [WitnessedNode(desk, node) for node in (3, 4)]
    for node in halves:
        reply = node.join(12, {3: (0, 8), 4: (0, 8)}, 4)
    assert (reply.vote, reply.answer and reply.answer.reason) == (WAIT, Reason.RESTARTED)
    hold = ClusterRecord.decode(records["test"]).hold
    assert hold == 2.0
    desk.pass_time(hold, *halves)
    assert [node.vote for node in halves] == [ACK, ACK]


def test_after_a_restart_a_majority_and_the_ring_of_the_record_need_not_wait() -> None:
    nodes = nodes_of()
    desk = Desk(nodes[1].desk.records, restarted=True)
    assert WitnessedNode(desk, 2).join(12, {1: (0, 8), 2: (0, 8)}).vote == ACK
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    desk = Desk(nodes[1].desk.records, restarted=True)
    assert WitnessedNode(desk, 2).join(12, {2: (0, 8)}).vote == ACK


def test_a_node_outside_the_newest_configuration_gets_no_vote() -> None:
    """Node 2 was removed while it was away. Its old configuration does not help, also after a restart."""
    nodes = nodes_of()
    nodes[2].leave()
    nodes[1].config(1, initial=False, version=2)
    assert nodes[1].join(12, {1: (0, 8)}, 1).vote == ACK
    for desk in (nodes[1].desk, Desk(nodes[1].desk.records, restarted=True)):
        removed = WitnessedNode(desk, 2)
        removed.config(1, 2)
        reply = removed.join(40, {2: (0, 8)})
        assert (reply.vote, reply.answer and reply.answer.reason) == (NACK, Reason.NOT_CONFIGURED)


def test_a_removed_node_can_be_recovered() -> None:
    """Node 1 removed node 2 while it was away, and is lost now. An operator decides for the data of node 2."""
    nodes = nodes_of()
    desk = nodes[1].desk
    nodes[2].leave()
    nodes[1].config(1, initial=False, version=2)
    nodes[1].join(12, {1: (0, 8)}, 1)
    nodes[1].leave()
    node = WitnessedNode(desk, 2)
    node.config(1, 2)
    assert node.join(40, {2: (0, 8)}).vote == NACK
    desk.send(2, replace(_membership(node, 40, RecoveryClaim(1, ring(39, 2), 2)), seq=9))
    node.join(41, {2: (1, 39)})
    desk.pass_time(2.0, node)
    assert node.vote == ACK


def test_corosync_nodes_cannot_join_a_cluster_with_witnessed_votes() -> None:
    desk = Desk()
    WitnessedNode(desk, 1)
    assert WitnessedNode(desk, 2, witness=None).init_reply.error == ErrorCode.ALGORITHM_DIFFERS


def test_a_longer_heartbeat_is_stored() -> None:
    """After a restart, the arbiter waits as long as the slowest node counts its vote."""
    nodes = nodes_of()
    nodes[1].option(heartbeat_ms=6000, witness=WitnessOffer(1, 10.0))
    assert ClusterRecord.decode(nodes[1].desk.records["test"]).hold == 16.0


def test_a_damaged_record_counts_as_none() -> None:
    nodes = nodes_of()
    data = nodes[1].desk.records["test"]
    with pytest.raises(WireError):
        ClusterRecord.decode(data[:-1] + b"x")
    desk = Desk({"test": data[:-1] + b"x"}, restarted=True)
    reply = WitnessedNode(desk, 2).join(12, {2: (0, 8)})
    assert reply.answer == WitnessAnswer(Reason.NO_RECORD, can_write=True, has_record=False)


def test_a_record_of_other_data_counts_as_none() -> None:
    """The cluster was created again under the same name."""
    other = ClusterRecord(RingId(1, 1, 1), WitnessRecord(0, ring(4)), 2.0, 9, (7, 8))
    desk = Desk({"test": other.encode()}, restarted=True)
    node = WitnessedNode(desk, 2)
    assert node.join(12, {2: (0, 8)}).answer == WitnessAnswer(
        Reason.NO_RECORD, WitnessRecord(), 0.0, True, False, other.origin
    )
    for each in (node, WitnessedNode(desk, 1)):
        assert each.join(16, {1: (0, 8), 2: (0, 8)}).vote == ACK
    assert ClusterRecord.decode(desk.records["test"]).origin == ORIGIN


@pytest.mark.parametrize(("count", "needed"), [(2, 2), (3, 2), (4, 3)])
def test_the_first_record_needs_reports_from_more_than_half_of_the_data(count: int, needed: int) -> None:
    """Fewer members get the vote for their majority, but their ring may be one that the others have long left."""
    desk, everyone = Desk(), range(1, count + 1)
    for node in everyone:
        assert WitnessedNode(desk, node).join(8, dict.fromkeys(everyone, (0, 4)), count).vote == ACK
        assert ("test" in desk.records) == (node >= needed)


def test_the_first_of_two_clusters_with_one_name_keeps_the_vote() -> None:
    """The first one keeps the vote, and the log names the reason."""
    log = Lines()
    desk = Desk(log=log)
    nodes_of(desk=desk)
    other = WitnessedNode(desk, 3)
    stores = replace(stores_of(40, {3: (0, 8)}, 1), origin=RingId(2, 3, 1))
    assert other.membership(40, 3, stores=stores).vote == NACK
    assert [line for line in log.lines if "two clusters use this name" in line] == [
        "arbiter: nodes 1 and 3 of cluster test have different data: two clusters use this name; create one of them "
        "again with another name"
    ]


def test_the_record_files_format_is_stable() -> None:
    record = ClusterRecord(ORIGIN, WitnessRecord(1, ring(8), (1, 3)), 4.0, 7, (1, 2, 3))
    assert ClusterRecord.decode(record.encode()) == record
    assert record.encode()[:-8].hex() == (
        "01 0000000000000001 00000001 00000009 00000001 0000000000000008 00000001 00000007 0002 0001 0003"
        "00000fa0 0000000000000007 0003 00000001 00000002 00000003"
    ).replace(" ", "")


def test_the_status_names_who_has_the_vote() -> None:
    nodes = nodes_of()
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    (cluster,) = nodes[2].desk.arbiter.status().clusters
    (node,) = cluster.nodes
    assert (cluster.name, cluster.witness, cluster.voted) == ("test", True, ring(12, 2))
    assert cluster.record == WitnessRecord(0, ring(12, 2), (2,))
    assert (node.node, node.address, node.vote, node.reason, node.heartbeat) == (
        2,
        "10.0.0.2:5",
        ACK,
        Reason.VOTED,
        1.0,
    )
