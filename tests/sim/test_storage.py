"""Tests the disk of a simulated machine: its contents after a crash, and what it reports to the checkers."""

from __future__ import annotations

from random import Random

import pytest

from cfs.log.disk_requests import AppendLog, ReplaceStore, StoreHealth, TruncateTail
from cfs.log.records import START, EpochKind, EpochRecord, Lineage, LogPosition, LogRecord, RecordKind, VoterSet
from cfs.tree.entries import StateImage
from cfs.tree.operations import Kind, Operation
from tests.sim.clock import Clock
from tests.sim.snapshot import restore_and_crash, take_snapshot
from tests.sim.storage import Storage
from transport.events import Persist
from transport.ids import RingId

EPOCH = RingId(4, 1, 7)


def ident(number: int) -> bytes:
    return number.to_bytes(16, "big")


class Bench:
    """A disk with an empty store, and the answers it has given."""

    def __init__(self, seed: int = 1) -> None:
        self.clock = Clock()
        self.answers: list[tuple[float, int, str | None]] = []
        self.disk = Storage(
            self.clock, Random(seed), self._answer, lambda file: self._answer(file.receipt, None), Random(seed)
        )
        self.end: LogPosition = START
        self.disk.request(ReplaceStore(1, StateImage(), START, Lineage()))
        self.wait()
        self.answers.clear()

    def _answer(self, receipt: int, error: str | None) -> None:
        self.answers.append((self.clock.now, receipt, error))

    def wait(self) -> None:
        self.clock.run(self.clock.now + 3.0)

    def records(self, count: int) -> tuple[LogRecord, ...]:
        found = []
        for _ in range(count):
            body = Operation(ident(self.end.index), Kind.PUT, "a").encode()
            record = LogRecord.after(self.end, EPOCH, RecordKind.OPERATION, body)
            self.end = record.position
            found.append(record)
        return tuple(found)


def test_answered_writes_are_on_disk() -> None:
    """The checkers count an operation as stored on this disk only after the fsync."""
    bench = Bench()
    bench.disk.request(AppendLog(2, bench.records(2)))
    assert not bench.disk.holds(ident(1))
    bench.wait()
    assert [answer[1:] for answer in bench.answers] == [(2, None)]
    assert bench.disk.holds(ident(1))


def test_a_hanging_disk_counts_as_failed_after_two_seconds() -> None:
    """A hanging disk counts as failed after two seconds, until all nodes can know that it responds again."""
    bench = Bench()
    start = bench.clock.now
    bench.disk.hang(True)
    bench.disk.request(AppendLog(2, bench.records(1)))
    bench.clock.run(start + 1.9)
    assert not bench.disk.known_bad
    bench.clock.run(start + 2.0)
    assert bench.disk.known_bad
    bench.disk.hang(False)
    bench.clock.run(start + 2.1)
    assert bench.answers and bench.disk.known_bad
    bench.clock.run(start + 2.5)
    assert not bench.disk.known_bad


def test_a_slow_disk_takes_longer() -> None:
    """Once a disk becomes slow, each new request takes many times longer."""
    bench = Bench()
    bench.disk.slow = 1000.0
    before = bench.clock.now
    bench.disk.request(AppendLog(2, bench.records(1)))
    bench.clock.run(before + 10.0)
    assert bench.answers[0][0] - before > 0.2


@pytest.mark.parametrize("seed", range(10))
def test_a_crash_keeps_answered_writes_and_a_prefix_of_the_others(seed: int) -> None:
    """After a crash, the disk gives no further answers, but still contains all answered writes and a prefix of the
    others."""
    bench = Bench(seed)
    bench.disk.request(AppendLog(2, bench.records(2)))
    bench.wait()
    bench.disk.request(AppendLog(3, bench.records(5)))
    bench.disk.crash()
    bench.wait()
    assert [receipt for _, receipt, _ in bench.answers] == [2]
    image = bench.disk.load()
    assert image.health is StoreHealth.OK
    held = [number for number in range(7) if bench.disk.holds(ident(number))]
    assert held == list(range(len(image.tail))) and len(held) >= 2


def test_a_dropped_tail_is_listed_as_discarded() -> None:
    """Quarantined operations are no longer on disk, but are listed as discarded."""
    bench = Bench()
    bench.disk.request(AppendLog(2, bench.records(3)))
    bench.disk.request(TruncateTail(3, 1, True, "the cluster went on without it"))
    bench.wait()
    assert [bench.disk.holds(ident(number)) for number in range(3)] == [True, False, False]
    assert bench.disk.discarded() == {ident(1), ident(2)}


def test_a_wiped_disk_may_keep_its_marker() -> None:
    """A lost store can be distinguished from a node that never had one (S6)."""
    bench = Bench()
    bench.disk.wipe(keep_marker=True)
    assert not bench.disk.load().fresh
    bench.disk.wipe(keep_marker=False)
    assert bench.disk.load().fresh


def test_small_files_are_replaced_whole_and_retried() -> None:
    """On a full disk, writing a small file is retried every second until it succeeds."""
    bench = Bench()
    bench.disk.persist(Persist(9, "ring", b"17"))
    bench.wait()
    bench.disk.store.full = True
    bench.disk.persist(Persist(10, "ring", b"18"))
    bench.wait()
    assert bench.disk.files == {"ring": b"17"}
    bench.disk.store.full = False
    bench.wait()
    assert bench.disk.files == {"ring": b"18"}
    assert [answer[1:] for answer in bench.answers] == [(9, None), (10, None)]


def test_a_restored_machine_has_its_old_disk_and_marker() -> None:
    """A restored machine has its old disk and marker, but the checkers still know what was written after the
    snapshot."""
    bench = Bench()
    bench.disk.request(AppendLog(2, bench.records(2)))
    bench.wait()
    bench.disk.files["votequorum"] = b"3 0"
    saved = take_snapshot(bench.disk, 7.0)
    bench.disk.request(AppendLog(3, bench.records(2)))
    bench.wait()
    bench.disk.files["votequorum"] = b"5 0"
    assert bench.disk.load().end.index == 4
    restore_and_crash(bench.disk, saved)
    image = bench.disk.load()
    assert (image.health, image.end.index, saved.reading) == (StoreHealth.OK, 2, 7.0)
    assert bench.disk.files == {"votequorum": b"3 0"}
    assert not bench.disk.holds(ident(3)) and ident(3) in bench.disk.ever_logged


def test_a_narrow_epoch_reverts_a_change_of_the_data_nodes() -> None:
    """A narrow epoch reverts a change of the data nodes and continues with the previous set (cfs/log/log.py)."""
    bench = Bench()
    three, two = VoterSet(1, {1: 1, 2: 1, 3: 1}), VoterSet(2, {1: 1, 2: 1})
    bench.disk.request(ReplaceStore(2, StateImage(), START, Lineage((), three)))
    bench.wait()
    change = LogRecord.after(bench.end, EPOCH, RecordKind.VOTER_SET, two.encode())
    ring = RingId(8, 1, 7)
    epoch = EpochRecord(ring, EPOCH, change.index + 1, 1, EpochKind.NARROW, 0, (1, 3))
    opening = LogRecord.after(change.position, ring, RecordKind.EPOCH, epoch.encode())
    bench.end = opening.position
    bench.disk.request(AppendLog(3, (change, opening)))
    bench.disk.request(AppendLog(4, bench.records(1)))
    bench.wait()
    assert bench.disk.voter_set_of(ident(2)) == three.votes
