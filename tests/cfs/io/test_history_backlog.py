"""Tests that changes wait on disk while the tree is busy, and are recorded later (cfs/io/history_backlog.py)."""

from __future__ import annotations

import random
import sqlite3
import stat
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from cfs.events import TreeReplaced
from cfs.io import history, history_backlog
from cfs.io.history import BUSY_CHANGES, remove_history
from cfs.io.history_backlog import HistoryBacklog
from cfs.io.history_database import HistoryBatch, HistoryDatabase
from cfs.limits import INLINE_BYTES
from cfs.tree.entries import FILE, Entry
from cfs.tree.state import TreeState
from tests.cfs.building import put, run
from tests.cfs.io.test_history import Recorder, random_operation


def waiting(recorder: Recorder) -> list[Path]:
    return sorted(recorder.path.parent.glob("*-backlog/*"))


def recorded(recorder: Recorder) -> int:
    """Return the last revision in the database, without reading through the history."""
    with closing(sqlite3.connect(recorder.path)) as sql:
        return int(sql.execute("SELECT revision FROM meta").fetchone()[0])


def flood(recorder: Recorder, size: int = 10, path: str = "a") -> None:
    """Overwrite a file so often that the tree is busy. Its content is the revision."""
    first = recorder.state.revision + 1
    recorder.do(*(put(path, b"%0*d" % (size, first + number)) for number in range(BUSY_CHANGES + 1)))


def pass_interval(recorder: Recorder) -> None:
    """Run the timer, which must be set, and wait for the worker."""
    own = recorder.history
    own._worker.submit(lambda: None).result()
    assert own._writes is not None
    own._on_timer()
    own._worker.submit(lambda: None).result()


def crash(recorder: Recorder) -> None:
    """End the history after its next write, without recording the backlog."""
    pass_interval(recorder)
    recorder.history.stop()
    recorder.history._worker.submit(recorder.history._close_database)
    recorder.history._worker.shutdown()


@pytest.fixture
async def recorder(tmp_path: Path) -> Recorder:
    return Recorder(tmp_path / "history")


@pytest.fixture(autouse=True)
def closed(recorder: Recorder) -> Iterator[None]:
    yield
    recorder.history.close()


async def test_few_changes_need_no_backlog(recorder: Recorder) -> None:
    recorder.do(put("a", b"1"), put("a", b"2"))
    for _ in range(history.MAX_DELAY):
        pass_interval(recorder)
    assert (recorded(recorder), waiting(recorder), recorder.history._writes) == (2, [], None)


async def test_many_changes_wait_until_the_writers_pause(recorder: Recorder) -> None:
    """Afterwards, no timer wakes the daemon."""
    for _ in range(2):
        flood(recorder)
        pass_interval(recorder)
    assert (recorded(recorder), len(waiting(recorder))) == (0, 2)
    while recorder.history._writes is not None:
        pass_interval(recorder)
    assert (recorded(recorder), waiting(recorder)) == (recorder.state.revision, [])


async def test_only_the_owner_can_read_waiting_changes(recorder: Recorder) -> None:
    flood(recorder)
    pass_interval(recorder)
    (file,) = waiting(recorder)
    assert [stat.S_IMODE(one.stat().st_mode) for one in (file.parent, file)] == [0o700, 0o600]


async def test_later_changes_do_not_overtake_waiting_ones(recorder: Recorder) -> None:
    flood(recorder)
    pass_interval(recorder)
    recorder.do(put("b", b"1"))
    assert await recorder.at("a", 7) == {"a": b"%010d" % 7}
    assert await recorder.gaps() == []


@pytest.mark.parametrize("seed", range(4))
async def test_every_waiting_revision_survives_a_crash(recorder: Recorder, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(2):
        recorder.do(*(random_operation(rng) for _ in range(40)))
        flood(recorder, path="busy")
        recorder.do(*(random_operation(rng) for _ in range(40)))
        crash(recorder)
        assert waiting(recorder)
        recorder.start(recorder.state.revision)
    for revision, content in recorder.past.items():
        if content:
            assert await recorder.at("", revision) == content


@pytest.mark.parametrize("damage", ["truncated", "flipped", "empty", "missing"])
async def test_a_damaged_file_leaves_a_gap(recorder: Recorder, damage: str) -> None:
    """A power failure may leave any of these."""
    for _ in range(3):
        flood(recorder)
        pass_interval(recorder)
    file = waiting(recorder)[1]
    data = file.read_bytes()
    file.unlink()
    if damage != "missing":
        file.write_bytes({"truncated": data[:-9], "flipped": data.replace(b"0150", b"0151"), "empty": b""}[damage])
    assert await recorder.at("a", 7) == {"a": b"%010d" % 7}
    assert await recorder.at("a", 250) == {"a": b"%010d" % 250}
    changes = await recorder.history.log("a", recorder.state.all_entries(), 1000, lambda change: change)
    assert [one.revision for one in changes if one.gap] == [202]


@pytest.mark.parametrize("limit", ["size", "files", "disk"])
async def test_a_full_backlog_loses_nothing(recorder: Recorder, limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if limit == "size":
        monkeypatch.setattr(history_backlog, "MAX_BYTES", 300_000)
    elif limit == "files":
        monkeypatch.setattr(history_backlog, "MAX_FILES", 2)
    else:
        disk = SimpleNamespace(disk_usage=lambda _: SimpleNamespace(free=8 * 270_000))
        monkeypatch.setattr(history_backlog, "shutil", disk)
    for _ in range(5):
        flood(recorder, 1000)
        pass_interval(recorder)
        assert 0 < sum(file.stat().st_size for file in waiting(recorder)) <= 300_000
    monkeypatch.setattr(history_backlog, "MAX_BYTES", 300_000)
    flood(recorder, 4000)  # more than fits
    pass_interval(recorder)
    assert (recorded(recorder), waiting(recorder)) == (recorder.state.revision, [])
    changes = await recorder.history.log("a", recorder.state.all_entries(), 1000, lambda change: change)
    assert len(changes) == recorder.state.revision


async def test_waiting_changes_of_a_replaced_tree_do_not_return(recorder: Recorder) -> None:
    """The new tree uses their revisions for other changes."""
    flood(recorder)
    pass_interval(recorder)
    old, recorder.state = recorder.state, TreeState()
    run(recorder.state, put("a", b"other"))
    recorder.history.on_tree_replaced(
        TreeReplaced("", old.revision, old.copy_entries()), 1, recorder.state.copy_entries()
    )
    recorder.do(put("a", b"2"), put("a", b"3"))
    assert await recorder.at("a", 2) == {"a": b"2"}


async def test_a_disk_error_frees_the_backlog(recorder: Recorder, monkeypatch: pytest.MonkeyPatch) -> None:
    flood(recorder)
    pass_interval(recorder)

    def fail(*_: object) -> None:
        raise OSError("No space left on device")

    with monkeypatch.context() as patched:
        patched.setattr(HistoryDatabase, "write", fail)
        pass_interval(recorder)
    assert waiting(recorder) == []
    recorder.do(put("a", b"new"))
    assert await recorder.gaps() == [BUSY_CHANGES + 1]


async def test_the_backlog_is_deleted_with_the_history(recorder: Recorder) -> None:
    """It contains old versions of secrets."""
    flood(recorder)
    crash(recorder)
    remove_history(recorder.path)
    assert list(recorder.path.parent.iterdir()) == []
    recorder.start(None)


async def test_a_clean_stop_leaves_no_backlog(recorder: Recorder) -> None:
    flood(recorder)
    recorder.history.close()
    assert (recorded(recorder), waiting(recorder)) == (recorder.state.revision, [])
    recorder.start(recorder.state.revision)


async def test_a_new_database_does_not_inherit_a_backlog(recorder: Recorder) -> None:
    flood(recorder)
    crash(recorder)
    recorder.path.unlink()
    recorder.start(recorder.state.revision)
    assert await recorder.log() == [(recorder.state.revision, "put", "a")]


@pytest.mark.parametrize("size", [0, INLINE_BYTES, INLINE_BYTES + 1, 3 * INLINE_BYTES])
async def test_a_content_of_any_size_returns_unchanged(tmp_path: Path, size: int) -> None:
    content = random.Random(size).randbytes(size)
    batches = [HistoryBatch(2, 3, [(until, Entry("ä", FILE, content, 1, 1, 2**63 - 1, 4, 0)) for until in (2, 3)])]
    HistoryBacklog(tmp_path / "queue").add(batches)
    assert HistoryBacklog(tmp_path / "queue").oldest() == batches
