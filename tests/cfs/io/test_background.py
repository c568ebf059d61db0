"""Tests that long work on helper threads leaves room for the event loop (cfs/io/background.py)."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from cfs.io import background
from cfs.io.background import PAUSE, SLICE, lower_priority, paced
from cfs.io.database import Database
from cfs.io.history_database import HistoryBatch, HistoryDatabase
from cfs.limits import INLINE_BYTES
from cfs.log.records import START, Lineage
from cfs.tree.chunked_bytes import ChunkedBytes, Content
from cfs.tree.digest import make_entry
from cfs.tree.entries import FILE, Entry, StateImage

LARGE = bytes(range(251)) * (5 * INLINE_BYTES // 251)


class Clock:
    """Replaces the module `time`. Each reading takes `step` seconds."""

    def __init__(self) -> None:
        self.now = self.step = self.slept = 0.0
        self.pauses: list[float] = []

    def monotonic(self) -> float:
        self.now += self.step
        return self.now

    def thread_time(self) -> float:
        return self.now - self.slept

    def sleep(self, seconds: float) -> None:
        self.pauses.append(self.now)
        self.now += seconds
        self.slept += seconds


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    made = Clock()
    monkeypatch.setattr(background, "time", made)
    return made


def file(number: int, data: Content) -> Entry:
    return make_entry(f"f{number}", FILE, data, revision=number, created=number, mtime=0, writer=1)


def test_a_pause_follows_each_slice_of_work(clock: Clock) -> None:
    """The time that the caller spends on the items counts."""
    seen = []
    for item in paced(range(7)):
        seen.append(item)
        clock.now += 0.4 * SLICE
    assert seen == list(range(7))
    assert clock.pauses == pytest.approx([1.2 * SLICE, 2.4 * SLICE + PAUSE])


def test_a_new_database_can_pause_after_each_entry(tmp_path: Path, clock: Clock) -> None:
    """This applies to all three passes: the digest, the order and the rows."""
    clock.step = 1.0
    image = StateImage(0, 50, entries={f"f{number}": file(number, b"x") for number in range(1, 51)})
    database = Database.create(tmp_path / "tree.db", image, START, Lineage())
    assert len(clock.pauses) == 3 * 50
    assert database.load().state == image
    database.close()


@pytest.mark.parametrize("data", [LARGE, ChunkedBytes([LARGE[:1000], LARGE[1000:]])], ids=["bytes", "chunks"])
def test_a_large_version_is_recorded_in_parts(tmp_path: Path, clock: Clock, data: Content) -> None:
    """It replaces the row of an interrupted attempt, and is read back unchanged."""
    clock.step = 1.0
    history = HistoryDatabase(tmp_path / "history")
    history.resume(1)
    history._write_versions([(2, file(1, data))], 0)
    clock.pauses.clear()
    history.write(HistoryBatch(2, 2, [(2, file(1, data))]), 0)
    assert len(clock.pauses) >= 5
    history.latest = 2
    assert [one.data for one in history.at("f1", 1, [])[0]] == [LARGE]
    history.close()


@pytest.mark.parametrize(
    ("policy", "before", "during"),
    [pytest.param(os.SCHED_RR, 3, 2, marks=[pytest.mark.system, pytest.mark.needs("root")]), (os.SCHED_OTHER, 0, 0)],
)
def test_the_priority_is_lower_only_within_the_block(policy: int, before: int, during: int) -> None:
    """A thread with ordinary priority keeps it."""

    def priorities() -> tuple[int, int]:
        os.sched_setscheduler(0, policy, os.sched_param(before))
        with lower_priority():
            inside = os.sched_getparam(0).sched_priority
        return inside, os.sched_getparam(0).sched_priority

    with ThreadPoolExecutor(1) as thread:
        assert thread.submit(priorities).result() == (during, before)


@pytest.mark.parametrize(("versions", "rests"), [(500, True), (5000, False)])
def test_the_history_leaves_the_processor_to_programs(clock: Clock, tmp_path: Path, versions: int, rests: bool) -> None:
    """The changes of a second are recorded with long rests, but the removal of a large directory is not."""
    clock.step = SLICE / 4
    database = HistoryDatabase(tmp_path / "history.db")
    replaced = [(versions + 1, file(number, b"old")) for number in range(1, versions + 1)]
    database.write(HistoryBatch(1, versions + 1, replaced), 0)
    database.close()
    assert (clock.slept > clock.thread_time() / 2) == rests
