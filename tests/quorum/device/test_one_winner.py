"""Tests that the algorithms for corosync nodes vote for one part only, whatever the order of the reports."""

from __future__ import annotations

import pytest

from quorum.device.types import Algorithm, TieBreaker, TieMode
from tests.quorum.device.desk import Node
from tests.quorum.device.test_algorithms import ACK, NACK, WAIT, nodes_of, settled, split, votes


def test_ffsplit_waits_for_the_last_loser() -> None:
    nodes = nodes_of(4)
    nodes[4].answers = False
    split(nodes, (1, 2), (3, 4))
    assert votes(nodes) == [None, None, NACK, NACK]
    nodes[4].confirm(nodes[4].infos[-1])
    assert votes(nodes) == [ACK, ACK, NACK, NACK]


@pytest.mark.parametrize(("seq", "members"), [(12, (1, 2)), (8, (1,))], ids=["other ring", "other members"])
def test_ffsplit_waits_while_the_members_of_a_ring_disagree(seq: int, members: tuple[int, ...]) -> None:
    assert nodes_of(2)[1].membership(seq, *members).vote == WAIT


def test_ffsplit_does_not_complete_a_decision_that_a_later_report_contradicts() -> None:
    nodes = nodes_of(2)
    nodes[2].answers = False
    split(nodes, (1,), (2,))
    assert votes(nodes) == [None, NACK]
    nodes[2].membership(16, 1, 2)
    nodes[2].confirm(nodes[2].infos[-1])
    assert nodes[1].vote is None


def test_lms_forgets_a_node_that_leaves_while_it_waits() -> None:
    nodes = nodes_of(2, algorithm=Algorithm.LMS)
    assert nodes[1].membership(12, 1).vote == WAIT
    nodes[1].leave()
    nodes[2].desk.pass_time(3, nodes[2])
    assert nodes[2].membership(12, 2).vote == ACK


def test_ffsplit_gives_no_vote_to_less_than_half() -> None:
    nodes = nodes_of(5)
    split(nodes, (1, 2), (3, 4), (5,))
    assert votes(nodes) == [NACK] * 5


def test_lms_keeps_out_a_newcomer_that_would_win_the_tie() -> None:
    nodes = nodes_of(2, algorithm=Algorithm.LMS)
    nodes[1].leave()
    assert nodes[2].membership(12, 2).vote == ACK
    nodes[1] = Node(nodes[2].desk, 1, algorithm=Algorithm.LMS)
    assert [nodes[1].membership(16, 1).vote, nodes[1].quorum(1).vote] == [NACK, NACK]


def test_lms_lets_a_newcomer_join_the_part_with_the_vote() -> None:
    nodes = nodes_of(3, algorithm=Algorithm.LMS)
    assert settled(nodes, (1, 2), (3,)) == [ACK, ACK, NACK]
    nodes[2].leave()
    nodes[2] = Node(nodes[1].desk, 2, algorithm=Algorithm.LMS)
    assert nodes[2].membership(12, 1, 2).vote == ACK


def test_lms_prefers_the_part_of_the_tie_breaker_even_if_that_node_is_not_connected() -> None:
    nodes = nodes_of(3, without=(3,), algorithm=Algorithm.LMS, tie_breaker=TieBreaker(TieMode.NODE, 3))
    assert settled(nodes, (1,), (2, 3)) == [NACK, ACK]
