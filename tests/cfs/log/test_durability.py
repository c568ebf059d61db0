"""Tests the tracking of disk requests (cfs/log/durability.py)."""

from __future__ import annotations

import pytest

from cfs.log.disk_requests import PROGRESS, AppendLog, DiskRequest, MarkCommit, ReplaceStore, TruncateTail
from cfs.log.durability import STALL_TIMEOUT, DurabilityTracker
from cfs.log.log import ReplicatedLog
from cfs.log.records import START, Lineage, LogRecord, RecordKind
from cfs.tree.entries import StateImage
from transport.ids import RingId

A = RingId(10, 1)


def add(log: ReplicatedLog, count: int = 1, epoch: RingId = A) -> None:
    for _ in range(count):
        log.append(LogRecord.after(log.end, epoch, RecordKind.OPERATION, b"op"))


def requests(journal: DurabilityTracker, log: ReplicatedLog, now: float = 0.0) -> list[DiskRequest]:
    journal.flush(log, now)
    found = []
    while (request := journal.next_request()) is not None:
        found.append(request)
    return found


def answer(journal: DurabilityTracker, *asked: DiskRequest, error: str | None = None) -> None:
    for request in asked:
        if not isinstance(request, MarkCommit):
            journal.on_persisted(request.receipt, error)


def test_records_are_requested_once():
    """Each record is sent to the disk once, and counts as durable only after the disk's answer."""
    journal, log = DurabilityTracker(0, 0, True), ReplicatedLog()
    add(log, 3)
    asked = requests(journal, log)
    assert [type(request) for request in asked] == [AppendLog]
    assert requests(journal, log) == []
    assert journal.on_disk == 0
    answer(journal, *asked)
    assert journal.on_disk == 3


def test_commit_mark_is_sent_with_the_next_append():
    """The commit mark is sent with the next append, or alone if there is none."""
    journal, log = DurabilityTracker(0, 0, True), ReplicatedLog()
    add(log)
    answer(journal, *requests(journal, log))
    journal.mark_committed(1)
    assert requests(journal, log) == [MarkCommit(1)]
    add(log)
    (asked,) = requests(journal, log)
    assert isinstance(asked, AppendLog)
    assert asked.commit_index == 1


def test_late_answer_counts_up_to_the_truncation():
    """A late answer to an append counts only up to the point at which the log has since been truncated."""
    journal, log = DurabilityTracker(0, 0, True), ReplicatedLog()
    add(log, 5)
    first = requests(journal, log)
    log.truncate(2)
    journal.truncate(2, True, "why")
    add(log, 4, RingId(20, 1))
    later = requests(journal, log)
    assert [type(request) for request in later] == [TruncateTail, AppendLog]
    answer(journal, *first)
    assert journal.on_disk == 2
    answer(journal, *later)
    assert journal.on_disk == 6


def test_unanswered_records_are_requested_again():
    """After a failed disk has recovered, everything after its last successful answer is requested again."""
    journal, log = DurabilityTracker(0, 0, True), ReplicatedLog()
    add(log, 2)
    answer(journal, *requests(journal, log))
    log.truncate(1)
    journal.truncate(1, True, "why")
    add(log, 2, RingId(20, 1))
    asked = requests(journal, log)
    journal.on_persisted(0, "full")
    answer(journal, *asked, error="full")
    add(log, 1, RingId(20, 1))
    assert requests(journal, log) == []
    assert journal.failure == "full"
    journal.on_persisted(0, None)
    again = requests(journal, log)
    assert [type(request) for request in again] == [TruncateTail, AppendLog]
    assert isinstance(again[0], TruncateTail)
    assert (again[0].after_index, again[0].quarantine) == (1, True)
    answer(journal, *again)
    assert journal.on_disk == 4


def test_unrequested_records_need_no_truncation():
    """Dropping records that were never sent to the disk needs no truncation there."""
    journal, log = DurabilityTracker(0, 0, True), ReplicatedLog()
    add(log, 3)
    log.truncate(0)
    journal.truncate(0, True, "why")
    assert requests(journal, log) == []


def test_appends_wait_while_the_store_is_replaced():
    """While the store is being replaced, no appends are requested."""
    journal, log = DurabilityTracker(0, 0, True), ReplicatedLog()
    journal.replace_store(ReplaceStore(0, StateImage(), START, Lineage()), 0.0)
    add(log)
    (asked,) = requests(journal, log)
    assert isinstance(asked, ReplaceStore)
    answer(journal, asked)
    journal.on_replaced(0, 0)
    assert [type(request) for request in requests(journal, log)] == [AppendLog]


def test_unanswered_append_is_a_stall():
    """A disk that does not answer an append in time counts as unavailable."""
    journal, log = DurabilityTracker(0, 0, True), ReplicatedLog()
    add(log)
    asked = requests(journal, log, 1.0)
    assert not journal.is_stalled(2.9)
    assert journal.is_stalled(3.0)
    answer(journal, *asked)
    assert not journal.is_stalled(9.0)


def test_a_repair_that_makes_progress_is_no_hang():
    journal = DurabilityTracker(0, 0, True)
    journal.repair_store(ReplaceStore(0, StateImage(), START, Lineage(), repair=True), 0.0)
    for now in range(1, 60):
        assert not journal.is_stalled(now)
        journal.measure(PROGRESS, now)
    assert (journal.silence(60.0), journal.silence(99.0)) == (0.0, 40.0)


def test_one_stall_is_one_slow_write():
    """The appends that have waited together count once."""
    journal, log, asked = DurabilityTracker(0, 0, True), ReplicatedLog(), []
    for now in (1.0, 1.5):
        add(log)
        asked += requests(journal, log, now)
    for request in asked:
        journal.measure(request.receipt, 7.0)
        answer(journal, request)
    assert journal.latencies == (0.0, 6.0)


def test_memory_durability_syncs_epochs_only():
    """With `durability: memory` only epoch records are synced."""
    journal, log = DurabilityTracker(0, 0, False), ReplicatedLog()
    add(log)
    (asked,) = requests(journal, log)
    assert isinstance(asked, AppendLog)
    assert not asked.sync


def test_unknown_receipt_is_ignored():
    """An answer with an unknown receipt is ignored."""
    journal = DurabilityTracker(0, 0, True)
    assert journal.on_persisted(77, None) is None
    assert journal.on_disk == 0


def test_stalled_disk_gets_no_more_requests():
    """A stalled disk gets no more requests until it answers."""
    journal, log = DurabilityTracker(0, 0, True), ReplicatedLog()
    add(log)
    asked = requests(journal, log, 1.0)
    add(log)
    assert requests(journal, log, 1.0 + STALL_TIMEOUT) == []
    answer(journal, *asked)
    assert [request.records[0].index for request in requests(journal, log, 9.0)] == [2]


def test_outstanding_bytes_are_limited(monkeypatch: pytest.MonkeyPatch):
    """The bytes of unanswered appends are limited."""
    monkeypatch.setattr("cfs.log.durability.MAX_BATCH", 4)
    monkeypatch.setattr("cfs.log.durability.MAX_OUTSTANDING", 8)
    journal, log = DurabilityTracker(0, 0, True), ReplicatedLog()
    add(log, 9)
    asked = requests(journal, log)
    assert [len(request.records) for request in asked] == [2, 2]
    answer(journal, asked[0])
    assert [request.records[0].index for request in requests(journal, log)] == [5]
