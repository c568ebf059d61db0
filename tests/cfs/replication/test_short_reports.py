"""Tests the short reports of large rings (cfs/replication/short_reports.py)."""

from __future__ import annotations

import sys
from dataclasses import replace
from random import Random

import pytest

from cfs.log.log import NO_MARK, Mark
from cfs.log.records import VoterSet
from cfs.replication import messages as wire
from cfs.replication import short_reports
from cfs.replication.leader_choice import choose_leader
from cfs.replication.messages import Health, Report
from cfs.replication.primary import Primary
from cfs.replication.short_reports import read_marks, shorten
from tests.cfs.cluster import Cluster
from tests.cfs.replication.test_leader_choice import NOW, A, M, make_report
from tests.cfs.scenes import ring_messages, settled, write
from tests.cfs.swarm import PROFILES, run
from tests.harness.tiers import first_are_fast

LARGE = short_reports.FEW_MEMBERS + 1


def full_reports(count: int) -> dict[int, Report]:
    """Return the reports of a ring that ended during writes: all logs end at different places."""
    voter_set = VoterSet(1, dict.fromkeys(range(1, count + 1), 1))
    claims = {node: (A, 5 + node) for node in voter_set.votes}
    return {node: make_report([(A, 1, M)], 10 + node, voter_set, known=claims) for node in voter_set.votes}


def send(reports: dict[int, Report], shown: dict[int, Mark]) -> dict[int, bytes]:
    """Return the messages of the members, of which the first one is not shortened."""
    primary = Primary(NOW, tuple(reports))
    primary.on_report(1, reports[1])
    return {n: wire.encode(NOW, report if n == 1 else shorten(report, shown, primary)) for n, report in reports.items()}


def receive(messages: dict[int, bytes]) -> Primary:
    primary = Primary(NOW, tuple(messages))
    for node, payload in messages.items():
        report = wire.decode(payload)[1]
        assert isinstance(report, Report)
        primary.on_report(node, report)
    return primary


def lines_to_choose(count: int) -> int:
    """Return the number of Python lines that one member runs to read all reports and choose the leader."""
    reports = full_reports(count)
    messages = send(reports, {node: report.rank.majority for node, report in reports.items()})
    lines = 0

    def trace(*_: object) -> object:
        nonlocal lines
        lines += 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)  # type: ignore[arg-type]
    try:
        primary = receive(messages)
    finally:
        sys.settrace(before)
    assert primary.choice is not None and primary.choice.leader == count
    return lines


def sent_reports(cluster: Cluster) -> dict[int, tuple[int, Report]]:
    """Return the size and the content of each member's last report on the ring of node 1."""
    decoded = [(m, wire.decode(m.payload)[1]) for m in ring_messages(cluster) if m.payload[0] == wire.VERSION]
    return {sent.sender: (len(sent.payload), message) for sent, message in decoded if isinstance(message, Report)}


def test_the_size_of_a_report_does_not_depend_on_the_number_of_nodes():
    """A short report of 64 members is as long as one of 8 members."""
    sizes = set()
    for count in (8, 64):
        reports = full_reports(count)
        messages = send(reports, {node: report.rank.majority for node, report in reports.items()})
        sizes |= {len(messages[node]) for node in range(2, count + 1)}
    assert len(sizes) == 1


def test_the_work_for_a_report_does_not_grow_with_the_number_of_nodes():
    """Eight times the members cost a member at most eight times the work, including the choice of the leader."""
    assert lines_to_choose(64) <= 8 * lines_to_choose(8)


@pytest.mark.parametrize("seed", range(40))
def test_short_reports_choose_like_full_ones(seed: int):
    """The choice is the same with rolled-back and lost stores, different lists, and members that show no mark."""
    random, reports = Random(seed), full_reports(7)
    for node, report in reports.items():
        known = {other: (A, 10 + other + (random.random() < 0.04)) for other in range(1, 9) if other != node}
        reports[node] = replace(report, known=known, health=Health.LOST if random.random() < 0.1 else Health.GOOD)
        if random.random() < 0.3:
            reports[node].pending = (9, VoterSet(2, dict.fromkeys(range(1, 7), 1)))
        if random.random() < 0.2:
            reports[node].nodes = {1: 1, node: 2}
    shown = {node: report.rank.majority for node, report in reports.items() if random.random() < 0.95}
    primary = receive(send(reports, shown))
    assert primary.choice == choose_leader(NOW, tuple(reports), reports)
    assert all(primary.reports[node].has_lists_of(report) for node, report in reports.items())


def test_a_large_ring_sends_short_reports():
    """After a failure, only the lowest member sends the lists, and writes continue."""
    cluster = settled(LARGE + 1)
    write(cluster, 1, 2)
    cluster.crash(4)
    cluster.run(0.5)
    sent = sent_reports(cluster)
    assert len(sent) == LARGE and not sent[1][1].same_lists
    assert all(report.same_lists and not report.known for node, (_, report) in sent.items() if node != 1)
    attempt = cluster.put(2, "late")
    cluster.run(0.1)
    assert attempt.result is not None


def test_a_member_without_a_mark_gets_the_lists():
    """If a member shows no mark, the lists and all marks about that member are sent."""
    cluster = Cluster(1, LARGE, start=False)
    cluster.earlier_version = {3}
    for node in cluster.nodes:
        cluster.start(node)
    assert cluster.run_until(cluster.settled, 5.0)
    write(cluster, 1, 2)
    cluster.crash(4)
    cluster.start(4)
    cluster.run(0.5)
    sent = sent_reports(cluster)
    assert not any(report.same_lists for _, report in sent.values())
    assert sent[2][1].known.keys() == {3}


def test_a_short_report_proves_a_rollback():
    """The lowest member has restarted and forgotten the claims, so only short reports can show the rollback."""
    cluster = settled(LARGE)
    write(cluster, 1, 3)
    saved = cluster.nodes[3].disk.backup()
    write(cluster, 1, 5, "late")
    cluster.run(0.05)
    for node in (1, 3):
        cluster.crash(node)
    cluster.nodes[3].disk.restore(saved)
    cluster.nodes[3].shown = 0
    for node in (1, 3):
        cluster.start(node)
    cluster.run(0.5)
    choice = cluster.replica(2)._primary.choice
    assert choice is not None and choice.rolled_back == {3}


def test_a_store_that_does_not_count_shows_no_mark():
    """Its report may have another mark than its log has now, so the others must not omit what they know about it."""
    replica = settled().replica(1)
    assert wire.decode_mark(replica.sync_state()) == replica.log.rank().majority != NO_MARK
    replica._store.mark_lost(replica.log.end)
    assert wire.decode_mark(replica.sync_state()) == NO_MARK


def test_a_report_without_lists_cannot_be_the_first():
    primary = Primary(NOW, (1,))
    assert not primary.on_report(1, Report(same_lists=True))
    assert not primary.reports


def test_a_malformed_state_counts_as_none():
    assert read_marks({1: b"", 2: b"\xff" * 24, 3: wire.encode_mark((A, 7)) + b"later field"}) == {3: (A, 7)}


@pytest.mark.slow
@pytest.mark.parametrize("profile", first_are_fast(2, PROFILES))
def test_short_reports_survive_random_faults(profile: str, monkeypatch: pytest.MonkeyPatch):
    """With short reports in every ring, random faults break no promise."""
    monkeypatch.setattr(short_reports, "FEW_MEMBERS", 1)
    run(1000, profile, seconds=4.0)
