"""Tests the log in memory (cfs/log/log.py)."""

from __future__ import annotations

import pytest

from cfs.log.log import ReplicatedLog
from cfs.log.records import EpochKind, EpochRecord, Lineage, LogRecord, RecordKind, VoterSet
from transport.errors import WireError
from transport.ids import NO_RING, RingId

A, B, C = RingId(10, 1), RingId(20, 1), RingId(30, 1)


def add(log: ReplicatedLog, epoch: RingId, count: int = 1) -> None:
    for _ in range(count):
        log.append(LogRecord.after(log.end, epoch, RecordKind.OPERATION, b"op"))


def open_epoch(log: ReplicatedLog, ring: RingId, kind: EpochKind = EpochKind.MAJORITY, voter_set: int = 1) -> None:
    record = EpochRecord(ring, log.end.epoch, log.end.index + 1, voter_set, kind, 0, (1, 2))
    log.append(LogRecord.after(log.end, ring, RecordKind.EPOCH, record.encode()))


def append_voter_set(log: ReplicatedLog, voter_set: VoterSet) -> int:
    log.append(LogRecord.after(log.end, log.end.epoch, RecordKind.VOTER_SET, voter_set.encode()))
    return log.end.index


def two_logs(first: int, second: int) -> tuple[ReplicatedLog, ReplicatedLog]:
    """Return two logs that share the start of epoch A, and then continue in epochs B and C."""
    logs = ReplicatedLog(), ReplicatedLog()
    for log, count, ring in zip(logs, (first, second), (B, C), strict=True):
        open_epoch(log, A)
        add(log, A, count)
        open_epoch(log, ring)
        add(log, ring, 3)
    return logs


def test_record_must_follow_its_predecessor():
    """A record whose chain does not match its predecessor is rejected."""
    log = ReplicatedLog()
    open_epoch(log, A)
    stranger = LogRecord(2, A, RecordKind.OPERATION, b"op", bytes(32))
    with pytest.raises(WireError):
        log.append(stranger)
    assert log.end.index == 1


def test_last_common_index_is_in_the_last_common_epoch():
    """Two logs are equal up to the point where their last common epoch ends in either of them."""
    one, other = two_logs(5, 9)
    assert one.last_common_index(other.recent_epochs(), other.end.index) == 6
    assert other.last_common_index(one.recent_epochs(), one.end.index) == 6
    assert one.last_common_index((), 0) == 0


def test_unrelated_logs_have_no_common_index():
    """Logs without a common epoch have no known common index."""
    log, other = ReplicatedLog(), ReplicatedLog()
    open_epoch(log, A)
    open_epoch(other, B)
    add(other, B, 3)
    assert log.last_common_index(other.recent_epochs()[1:] or other.recent_epochs(), 4) in (None, 0)


def test_truncation_reverts_epochs_and_voter_sets():
    """Dropping a tail also removes the epochs and voter sets in it."""
    log = ReplicatedLog(lineage=Lineage((), VoterSet(1, {1: 1})))
    open_epoch(log, A)
    add(log, A)
    append_voter_set(log, VoterSet(2, {1: 1, 2: 1}))
    open_epoch(log, B)
    assert [record.index for record in log.truncate(2)] == [3, 4]
    assert log.voter_sets(2) == (VoterSet(1, {1: 1}), None)
    assert [epoch.ring_id for epoch in log.epochs] == [A]


def test_change_of_the_voter_set_is_pending_until_committed():
    """A voter set change becomes active once it is committed."""
    log = ReplicatedLog(lineage=Lineage((), VoterSet(1, {1: 1})))
    open_epoch(log, A)
    new = VoterSet(2, {1: 1, 2: 1})
    index = append_voter_set(log, new)
    assert log.voter_sets(index - 1) == (VoterSet(1, {1: 1}), (index, new))
    assert log.voter_sets(index) == (new, None)


def test_narrow_epoch_cancels_a_pending_change():
    """A narrow epoch cancels a pending voter set change."""
    log = ReplicatedLog(lineage=Lineage((), VoterSet(1, {1: 1})))
    open_epoch(log, A)
    append_voter_set(log, VoterSet(2, {1: 1, 2: 1}))
    open_epoch(log, B, EpochKind.NARROW, voter_set=1)
    assert log.voter_sets(log.end.index) == (VoterSet(1, {1: 1}), None)
    assert log.lineage(log.end.index).voter_set.version == 1


def test_rank_has_the_last_majority_epoch():
    """The rank contains the last majority epoch and its last index; a later narrow epoch does not change them."""
    log = ReplicatedLog()
    open_epoch(log, A)
    add(log, A, 4)
    open_epoch(log, B, EpochKind.NARROW)
    add(log, B, 2)
    assert log.rank().majority == (A, 5)
    assert log.rank().last == (B, 8)


def test_compaction_keeps_epochs_and_voter_set():
    """After a compaction, the epochs and the voter set are still available."""
    log = ReplicatedLog(lineage=Lineage((), VoterSet(1, {1: 1})))
    open_epoch(log, A)
    append_voter_set(log, VoterSet(2, {1: 2}))
    add(log, A, 5)
    before = log.rank()
    log.compact(4)
    assert log.base.index == 4
    assert log.position_at(3) is None
    assert log.rank() == before
    assert log.voter_sets(7)[0] == VoterSet(2, {1: 2})
    assert [record.index for record in log.slice(4, 6)] == [5, 6]
    assert log.epoch_at(5) == A
    assert ReplicatedLog().epoch_at(0) == NO_RING


def test_voter_sets_follow_every_change_of_the_log():
    """The active voter set is correct after every change to the log, although it is cached."""
    first, second, third = VoterSet(1, {1: 1}), VoterSet(2, {1: 1, 2: 1}), VoterSet(3, {2: 1})
    log = ReplicatedLog(lineage=Lineage((), first))
    open_epoch(log, A)
    assert log.voter_sets(log.end.index) == (first, None)
    index = append_voter_set(log, second)
    assert log.voter_sets(index) == (second, None)
    log.truncate(index - 1)
    assert log.voter_sets(index) == (first, None)
    append_voter_set(log, second)
    assert log.voter_sets(index - 1) == (first, (index, second))
    open_epoch(log, B, EpochKind.NARROW, voter_set=1)
    assert log.voter_sets(log.end.index) == (first, None)
    append_voter_set(log, third)
    assert log.voter_sets(index) == (first, (index + 2, third))
    log.compact(index + 2)
    assert log.voter_sets(log.end.index) == (third, None)
