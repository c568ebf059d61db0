"""Tests the algorithms for real corosync nodes: each case is one that corosync-qnetd 3.0.3 was seen to decide so."""

from __future__ import annotations

import pytest

from quorum.device.types import Algorithm, TieBreaker, TieMode, Vote
from quorum.device.wire import ErrorCode, ListedNode, ListType, Message, MessageKind
from tests.quorum.device.desk import Desk, Node
from transport.ids import NodeId, RingId

ACK, NACK, WAIT, LATER, SAME = Vote.ACK, Vote.NACK, Vote.WAIT_FOR_REPLY, Vote.ASK_LATER, Vote.NO_CHANGE
HIGHEST = TieBreaker(TieMode.HIGHEST)


def nodes_of(count: int, keep_active: bool = True, without: tuple[NodeId, ...] = (), **init: object) -> dict[int, Node]:
    """Return nodes that are together in ring 8, all connected except `without`."""
    desk = Desk()
    everyone = range(1, count + 1)
    nodes = {node: Node(desk, node, **init) for node in everyone if node not in without}
    for node in nodes.values():
        node.option(keep_active_partition=keep_active)
        node.config(*everyone)
    for node in nodes.values():
        node.membership(8, *everyone)
    return nodes


def split(nodes: dict[int, Node], *parts: tuple[NodeId, ...], seq: int = 12) -> None:
    for part in parts:
        for node in part:
            if node in nodes:
                nodes[node].membership(seq, *part)


def votes(nodes: dict[int, Node]) -> list[Vote | None]:
    for _ in range(2):  # the ACKs follow the answers to the NACKs
        for node in nodes.values():
            node.read()
    return [node.vote for node in nodes.values()]


def test_ffsplit_votes_for_all_nodes_of_one_ring() -> None:
    nodes = nodes_of(2)
    assert votes(nodes) == [ACK, ACK]


@pytest.mark.parametrize(
    ("tie_breaker", "expected"),
    [(TieBreaker(), [ACK, NACK]), (HIGHEST, [NACK, ACK]), (TieBreaker(TieMode.NODE, 2), [NACK, ACK])],
)
def test_ffsplit_breaks_a_tie_of_two_nodes(tie_breaker: TieBreaker, expected: list[Vote]) -> None:
    nodes = nodes_of(2, tie_breaker=tie_breaker)
    split(nodes, (1,), (2,))
    assert votes(nodes) == expected


@pytest.mark.parametrize(("keep", "expected"), [(True, [NACK, ACK]), (False, [ACK, NACK])])
def test_ffsplit_keeps_the_active_part(keep: bool, expected: list[Vote]) -> None:
    """Node 1 dies, node 2 gets the vote, and node 1 returns without reaching node 2."""
    nodes = nodes_of(2, keep)
    nodes[1].leave()
    nodes[2].membership(12, 2)
    assert nodes[2].vote == ACK
    nodes[1] = Node(nodes[2].desk, 1)
    nodes[1].option(keep_active_partition=keep)
    nodes[1].config(1, 2)
    nodes[1].membership(16, 1)
    assert votes(nodes) == expected


def test_ffsplit_prefers_the_node_whose_heuristics_pass() -> None:
    nodes = nodes_of(2)
    nodes[1].membership(12, 1, heuristics=False)
    nodes[2].membership(12, 2, heuristics=True)
    assert votes(nodes) == [NACK, ACK]
    nodes[1].heuristics(True)
    assert votes(nodes) == [NACK, ACK]
    nodes[2].heuristics(False)
    assert votes(nodes) == [ACK, NACK]


@pytest.mark.parametrize(
    ("count", "parts", "init", "without", "expected"),
    [
        (4, [(1, 2), (3, 4)], {}, (), [ACK, ACK, NACK, NACK]),
        (4, [(1, 2), (3, 4)], {"tie_breaker": HIGHEST}, (), [NACK, NACK, ACK, ACK]),
        (4, [(1, 2), (3, 4)], {}, (1,), [NACK, ACK, ACK]),
        (4, [(1,), (2, 3, 4)], {}, (), [NACK, ACK, ACK, ACK]),
        (3, [(1,), (2, 3)], {}, (), [NACK, ACK, ACK]),
        (3, [(1,), (2,), (3,)], {}, (), [NACK, NACK, NACK]),
    ],
)
def test_ffsplit_votes_for_one_part_with_at_least_half(
    count: int,
    parts: list[tuple[NodeId, ...]],
    init: dict[str, object],
    without: tuple[NodeId, ...],
    expected: list[Vote],
) -> None:
    nodes = nodes_of(count, without=without, **init)
    split(nodes, *parts)
    assert votes(nodes) == expected


def test_ffsplit_half_is_enough_and_keeps_the_vote() -> None:
    nodes = nodes_of(4)
    split(nodes, (1,), (2, 3, 4))
    split(nodes, (2,), (3, 4), seq=16)
    assert votes(nodes) == [NACK, NACK, ACK, ACK]
    split(nodes, (1, 2), seq=20)
    assert votes(nodes) == [NACK, NACK, ACK, ACK]


@pytest.mark.parametrize(("without", "expected"), [((), [ACK, ACK, NACK, NACK]), ((2,), [NACK, ACK, ACK])])
def test_ffsplit_compares_heuristics_and_connections_first(without: tuple[NodeId, ...], expected: list[Vote]) -> None:
    """One passed check outweighs the tie breaker. One unconnected node outweighs the passed check."""
    nodes = nodes_of(4, without=without, tie_breaker=HIGHEST)
    nodes[1].membership(12, 1, 2, heuristics=True)
    if 2 in nodes:
        nodes[2].membership(12, 1, 2)
    split(nodes, (3, 4))
    assert votes(nodes) == expected


def test_ffsplit_sends_acks_after_all_nacks_are_answered() -> None:
    nodes = nodes_of(2)
    nodes[2].answers = False
    split(nodes, (1,), (2,))
    assert votes(nodes) == [None, NACK]
    nodes[1].desk.pass_time(12, nodes[1])
    assert nodes[1].vote == ACK  # node 2 was disconnected


def test_ffsplit_ignores_answers_to_earlier_votes() -> None:
    nodes = nodes_of(2)
    nodes[2].answers = False
    split(nodes, (1,), (2,))
    nodes[1].membership(16, 1)
    assert votes(nodes) == [None, NACK]
    nodes[2].confirm(nodes[2].infos[-2])
    assert nodes[1].vote is None
    nodes[2].confirm(nodes[2].infos[-1])
    assert nodes[1].vote == ACK


def test_ffsplit_waits_for_matching_reports() -> None:
    """The configuration grows from two to three nodes, which report it one after the other."""
    nodes = nodes_of(2)
    assert nodes[1].config(1, 2, 3, initial=False).vote == WAIT
    assert nodes[2].config(1, 2, 3, initial=False).vote == SAME
    assert votes(nodes) == [ACK, ACK]


def test_ffsplit_replies_before_all_lists_are_known() -> None:
    desk = Desk()
    node, other = Node(desk, 1), Node(desk, 2)
    assert node.heuristics(True).vote == LATER
    assert node.membership(8, 1, 2).vote == LATER
    other.leave()  # corosync-qnetd 3.0.3 crashes here
    assert node.config(1, 2).vote == LATER
    assert node.quorum(1, 2).vote == SAME
    assert node.vote == NACK


@pytest.mark.parametrize("nodes", [(), (2, 3)])
def test_ffsplit_refuses_lists_without_the_sender(nodes: tuple[NodeId, ...]) -> None:
    node = Node(Desk(), 1)
    assert node.config(*nodes).error == ErrorCode.INVALID_CONFIG_LIST
    assert node.request(ring_report(nodes))[0].error == ErrorCode.INVALID_MEMBERSHIP_LIST
    assert node.request(Message(MessageKind.ASK_FOR_VOTE))[0].error == ErrorCode.UNSUPPORTED_FOR_ALGORITHM


def ring_report(nodes: tuple[NodeId, ...]) -> Message:
    listed = tuple(map(ListedNode, nodes))
    return Message(MessageKind.NODE_LIST, list_type=ListType.MEMBERSHIP, ring=RingId(8, 1), nodes=listed)


def test_lms_votes_for_all_nodes_of_one_ring() -> None:
    nodes = nodes_of(3, algorithm=Algorithm.LMS)
    assert [nodes[node].quorum(1, 2, 3).vote for node in nodes] == [ACK] * 3


def settled(nodes: dict[int, Node], *parts: tuple[NodeId, ...]) -> list[Vote | None]:
    """Split the nodes and return their votes after the next retry."""
    split(nodes, *parts)
    desk = next(iter(nodes.values())).desk
    desk.pass_time(2, *nodes.values())
    return votes(nodes)


@pytest.mark.parametrize(
    ("count", "parts", "tie_breaker", "expected"),
    [
        (3, [(1,), (2, 3)], TieBreaker(), [NACK, ACK, ACK]),
        (3, [(1,), (2,), (3,)], TieBreaker(), [ACK, NACK, NACK]),
        (4, [(1, 2), (3, 4)], HIGHEST, [NACK, NACK, ACK, ACK]),
        (4, [(1, 2), (3, 4)], TieBreaker(TieMode.NODE, 2), [ACK, ACK, NACK, NACK]),  # corosync-qnetd: only node 2
    ],
)
def test_lms_votes_for_the_largest_part(
    count: int, parts: list[tuple[NodeId, ...]], tie_breaker: TieBreaker, expected: list[Vote]
) -> None:
    nodes = nodes_of(count, algorithm=Algorithm.LMS, tie_breaker=tie_breaker)
    assert settled(nodes, *parts) == expected


def test_lms_waits_while_reports_contradict_each_other() -> None:
    nodes = nodes_of(2, algorithm=Algorithm.LMS)
    assert nodes[1].membership(12, 1).vote == WAIT
    assert nodes[1].quorum(1).vote == WAIT
    nodes[1].desk.pass_time(11.5, nodes[1])
    assert nodes[1].vote is None
    nodes[1].desk.pass_time(2.5, nodes[1])
    assert nodes[1].vote == ACK  # node 2 was disconnected


def test_lms_prefers_the_part_whose_heuristics_pass() -> None:
    nodes = nodes_of(4, algorithm=Algorithm.LMS)
    nodes[1].heuristics(False)
    nodes[1].membership(12, 1, 2, heuristics=False)
    split(nodes, (2,), (3, 4))
    nodes[2].membership(12, 1, 2)
    assert settled(nodes, (3, 4)) == [NACK, NACK, ACK, ACK]


@pytest.mark.parametrize("algorithm", [Algorithm.LMS, Algorithm.TWO_NODE_LMS])
def test_lms_refuses_a_newcomer(algorithm: Algorithm) -> None:
    """Node 2 returns alone, while node 1 has the vote."""
    nodes = nodes_of(2, algorithm=algorithm)
    nodes[2].leave()
    assert nodes[1].membership(12, 1).vote == ACK
    nodes[2] = Node(nodes[1].desk, 2, algorithm=algorithm)
    nodes[2].config(1, 2)
    assert nodes[2].membership(16, 2).vote == NACK
    asked = nodes[2].request(Message(MessageKind.ASK_FOR_VOTE))[0].vote
    assert asked == (NACK if algorithm == Algorithm.LMS else LATER)


@pytest.mark.parametrize(
    ("tie_breaker", "heuristics", "expected"),
    [
        (TieBreaker(), (None, None), [ACK, NACK]),
        (HIGHEST, (None, None), [NACK, ACK]),
        (TieBreaker(TieMode.NODE, 2), (None, None), [NACK, ACK]),
        (TieBreaker(), (False, True), [NACK, ACK]),
        (TieBreaker(), (None, True), [NACK, ACK]),
    ],
)
def test_2nodelms_votes_for_one_node(
    tie_breaker: TieBreaker, heuristics: tuple[bool | None, bool | None], expected: list[Vote]
) -> None:
    nodes = nodes_of(2, algorithm=Algorithm.TWO_NODE_LMS, tie_breaker=tie_breaker)
    assert votes(nodes) == [ACK, ACK]
    for node, passed in zip((1, 2), heuristics, strict=True):
        if passed is not None:
            nodes[node].heuristics(passed)
    for node, passed in zip((1, 2), heuristics, strict=True):
        nodes[node].membership(12, node, heuristics=passed)
    assert votes(nodes) == expected


def test_2nodelms_needs_two_nodes() -> None:
    node = Node(Desk(), 1, algorithm=Algorithm.TWO_NODE_LMS)
    assert node.config(1, 2, 3).error == ErrorCode.UNSUPPORTED_ALGORITHM


def test_the_algorithm_test_votes_for_all() -> None:
    nodes = nodes_of(2, algorithm=Algorithm.TEST)
    split(nodes, (1,), (2,))
    assert votes(nodes) == [ACK, ACK]
    assert nodes[1].request(Message(MessageKind.ASK_FOR_VOTE))[0].vote == ACK
