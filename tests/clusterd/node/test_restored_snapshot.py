"""Detection of a virtual machine that was restored with its memory (clusterd/node/restored_snapshot.py)."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from clusterd.node.restored_snapshot import REPORT_DELAY, SnapshotDetector, SnapshotRestored
from tests.clusterd.memory import MemoryCluster
from transport.ids import NodeId

ONE_EACH = {1: 1, 2: 1, 3: 1}


def restore_events(memory: MemoryCluster, n: int) -> list[SnapshotRestored]:
    return [event for event in memory.hosts[n].events if isinstance(event, SnapshotRestored)]


def restore_snapshot(memory: MemoryCluster, n: int) -> None:
    """Make this node forget the last packets that it has sent."""
    for path in memory.hosts[n].node.endpoint.links._paths.values():
        path.restore_detector.highest_sent -= 15


def report_falsely(memory: MemoryCluster, liar: NodeId, victim: NodeId) -> None:
    """Make one node report that it has received far more packets from another node than that node has sent."""
    for (peer, _), path in memory.hosts[liar].node.endpoint.links._paths.items():
        if peer == victim:
            path.restore_detector._their_top = 1_000_000


def verdicts(memory: MemoryCluster, nodes: Iterable[NodeId]) -> list[bool]:
    return [memory.hosts[n].node.quorate(memory.now) for n in nodes]


@pytest.mark.parametrize(
    ("votes", "needed", "reporting", "reached", "waited", "accepted"),
    [
        (ONE_EACH, 2, {2, 3}, {2, 3}, 0.0, True),  # all other nodes
        (ONE_EACH, 2, {2}, {2, 3}, 99.0, False),  # one report from three nodes is not enough
        (ONE_EACH, 2, {2}, {2}, REPORT_DELAY / 2, False),  # the third node may still connect
        (
            ONE_EACH,
            2,
            {2},
            {2},
            REPORT_DELAY,
            True,
        ),  # it is absent, so the only possible answer is the reporting node's
        ({1: 1, 2: 1}, 2, {2}, {2}, 0.0, True),  # each of two nodes can deny the other its quorum
        ({1: 1, 2: 1}, 1, {2}, {2}, 0.0, False),  # two_node
        ({1: 1, 2: 1}, 1, {2}, {2}, REPORT_DELAY, True),
        (dict.fromkeys(range(1, 6), 1), 3, {2, 3}, {2, 3, 4, 5}, 99.0, False),
        (dict.fromkeys(range(1, 6), 1), 3, {2, 3, 4}, {2, 3, 4, 5}, 0.0, True),
        ({1: 1, 2: 3, 3: 1}, 3, {2}, {2, 3}, 0.0, True),  # no node is quorate without node 2
        (ONE_EACH, 2, {4}, {2, 3}, 99.0, False),  # not listed any more, so its report does not count
    ],
)
def test_reports_are_accepted_from_nodes_that_could_deny_quorum(
    votes: dict[NodeId, int], needed: int, reporting: set[NodeId], reached: set[NodeId], waited: float, accepted: bool
) -> None:
    """A node accepts reports of a restore from peers that could deny it quorum anyway."""
    past = SnapshotDetector(1)
    for peer in sorted(reporting):
        assert past.add_report(peer, 10.0) and not past.add_report(peer, 10.0)
    assert past.is_restored(votes, reached, lambda count: count >= needed, 10.0 + waited) is accepted


def test_a_restored_node_stops_sending() -> None:
    """A restored node detects the restore from the other nodes' reports and sends nothing more."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    restore_snapshot(memory, 1)
    memory.cut = {(1, 2), (1, 3)}  # its packets repeat old counters and would be dropped anyway
    memory.run(0.8)
    assert restore_events(memory, 1) == [SnapshotRestored((2, 3))]
    memory.run(2 * REPORT_DELAY)  # its process still runs, but sends nothing and repeats no event
    assert restore_events(memory, 1) == [SnapshotRestored((2, 3))]
    assert memory.hosts[1].node.poll_transmit(memory.now) is None
    memory.hosts[1].alive = False
    memory.run(2.0)
    assert verdicts(memory, (2, 3)) == [True, True]
    assert not restore_events(memory, 2) and not restore_events(memory, 3)


def test_a_single_false_reporter_stops_no_node() -> None:
    """Two nodes continue and stay quorate if the third one falsely reports that both were restored."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    for victim in (1, 3):
        report_falsely(memory, 2, victim)
    memory.run(4 * REPORT_DELAY)
    assert not restore_events(memory, 1) and not restore_events(memory, 3)
    assert (
        memory.hosts[1].node.parts.snapshot_detector.reporters
        == {2}
        == memory.hosts[3].node.parts.snapshot_detector.reporters
    )
    assert verdicts(memory, (1, 2, 3)) == [True, True, True]


def test_answers_of_a_reporting_node_do_not_count_for_a_verdict() -> None:
    """A node whose only reachable peer reports a restore is not quorate."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    report_falsely(memory, 2, 1)
    memory.run(1.0)
    memory.cut = {(1, 3), (3, 1)}
    memory.run(0.6)
    assert verdicts(memory, (1,)) == [False]


def test_a_restarted_node_gets_no_report() -> None:
    """The others do not mistake a restarted node for a restored one."""
    memory = MemoryCluster(3)
    memory.run(3.0)
    memory.hosts[1].alive = False
    memory.run(2.0)
    memory.boot(1, ring_seq=10_000)
    memory.run(3.0)
    assert verdicts(memory, (1, 2, 3)) == [True, True, True]
    assert not memory.hosts[1].node.parts.snapshot_detector.reporters
