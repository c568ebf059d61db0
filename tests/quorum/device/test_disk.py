"""Tests that the arbiter probes its disk, and that all its nodes know the result and its record."""

from __future__ import annotations

import pytest

from quorum.device.disk import PROBE_AGAIN, PROBE_INTERVAL, WRITE_TIMEOUT
from quorum.device.events import ProbeDisk
from quorum.device.records import ClusterRecord
from quorum.device.types import Vote
from tests.quorum.device.desk import ORIGIN, Desk, Lines, WitnessedNode
from tests.quorum.device.test_witnessed import nodes_of
from transport.ids import NO_RING, RingId
from transport.witness import Reason, WitnessAnswer, WitnessRecord


def known_to(node: WitnessedNode) -> WitnessAnswer:
    node.read()
    return node.explanations[-1]


def test_a_probe_every_30_seconds_changes_no_record_and_sends_nothing() -> None:
    nodes = nodes_of()
    desk, sent = nodes[1].desk, len(nodes[1].infos)
    desk.saves = False
    desk.pass_time(2 * PROBE_INTERVAL, *nodes.values())
    assert (len(desk.probes), desk.others, len(nodes[1].infos)) == (3, [], sent)
    assert known_to(nodes[1]).can_write is True


@pytest.mark.parametrize(
    ("error", "hangs", "shown"),
    [("Read-only file system", False, "Read-only file system"), (None, True, "a write takes more than 5 s")],
)
def test_all_nodes_learn_of_a_failed_disk_and_its_recovery(error: str | None, hangs: bool, shown: str) -> None:
    """They keep their vote. The log has one line for each change."""
    log = Lines()
    desk = Desk(log=log)
    nodes = nodes_of(desk=desk).values()
    desk.disk_error, desk.hangs = error, hangs
    desk.pass_time(PROBE_INTERVAL + WRITE_TIMEOUT, *nodes)
    assert [(known_to(node).can_write, node.vote) for node in nodes] == [(False, Vote.ACK)] * 2
    assert desk.arbiter.status().disk_error == shown
    desk.disk_error, desk.hangs = None, False
    desk.arbiter.on_saved(desk.probes[-1].receipt, None, desk.now)
    desk.pass_time(PROBE_AGAIN, *nodes)
    assert [known_to(node).can_write for node in nodes] == [True] * 2
    assert [line for line in log.lines if "disk" in line] == [
        "arbiter: cannot write to the disk, so a partition with only half of a cluster's nodes cannot get the vote: "
        f"{shown}",
        "arbiter: the disk works again",
    ]


def test_a_slow_disk_never_counts_as_working() -> None:
    """A probe that hangs is not followed by others, and its late success proves nothing."""
    nodes = nodes_of()
    desk = nodes[1].desk
    desk.hangs = True
    desk.pass_time(3 * PROBE_INTERVAL, *nodes.values())
    (_, late) = desk.probes
    desk.arbiter.on_saved(late.receipt, None, desk.now)
    desk.pump()
    assert known_to(nodes[1]).can_write is False


def test_a_node_that_waits_for_a_hanging_record_learns_why() -> None:
    nodes = nodes_of()
    desk = nodes[2].desk
    desk.hangs = True
    nodes[1].leave()
    nodes[2].join(12, {2: (0, 8)})
    desk.pass_time(WRITE_TIMEOUT, nodes[2])
    answer = known_to(nodes[2])
    assert (nodes[2].vote, answer.reason, answer.can_write) == (None, Reason.DISK_FAILED, False)


def test_a_probe_does_not_hide_a_record_that_cannot_be_written() -> None:
    desk = Desk()
    desk.saves = False
    nodes = nodes_of(desk=desk).values()
    for _ in range(3):
        desk.arbiter.on_saved(desk.others.pop().receipt, "Is a directory", desk.now)  # type: ignore[union-attr]
        desk.pass_time(PROBE_AGAIN / 2, *nodes)
    for node in nodes:
        assert [each.can_write for each in node.explanations[-2:]] == [True, False]
    assert len(desk.probes) == 2


def test_the_disk_is_unknown_until_the_first_probe_has_ended() -> None:
    desk = Desk(hangs=True)
    node = WitnessedNode(desk, 1)
    node.join(8, {1: (0, 4), 2: (0, 4)})
    assert known_to(node).can_write is None
    assert desk.probes == [ProbeDisk(1)]


@pytest.mark.parametrize("other", [NO_RING, RingId(1, 1, 1)])
def test_the_nodes_learn_when_the_record_of_their_history_is_on_disk(other: RingId) -> None:
    """Before, there is none, or that of an earlier cluster with this name."""
    desk = Desk({"test": ClusterRecord(other, WitnessRecord()).encode()} if other != NO_RING else {})
    desk.saves = False
    nodes = nodes_of(desk=desk).values()
    assert {(known_to(node).has_record, known_to(node).origin) for node in nodes} == {(False, other)}
    desk.save(desk.others.pop())  # type: ignore[arg-type]
    assert {(known_to(node).has_record, known_to(node).origin) for node in nodes} == {(True, ORIGIN)}
