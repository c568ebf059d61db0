"""Tests the recorded history of the tree (cfs/io/history.py, cfs/io/history_database.py)."""

from __future__ import annotations

import asyncio
import random
import sqlite3
from pathlib import Path
from types import SimpleNamespace

import pytest

from cfs.errors import NoSuchEntry
from cfs.events import TreeChanged, TreeReplaced
from cfs.io import history, history_database
from cfs.io.history import History
from cfs.io.history_database import HistoryDatabase, PastChange
from cfs.tree.digest import make_entry
from cfs.tree.entries import FILE
from cfs.tree.operations import Flag, Kind, Operation
from cfs.tree.state import TreeState
from tests.cfs.building import mkdir, mv, op, put, rm, run, tree, whole
from transport.core import SilentLog
from transport.errors import Refused


def show_all(change: PastChange) -> PastChange:
    return change


class Recorder:
    """A tree whose changes are recorded, and the content of the tree at each revision."""

    def __init__(self, path: Path, state: TreeState | None = None) -> None:
        self.state = state or TreeState()
        self.path = path
        self.past = {self.state.revision: whole(self.state)}
        self.events: list[TreeChanged] = []
        self.start(self.state.revision)

    def start(self, revision: int | None, loaded: tuple[TreeChanged, ...] = ()) -> None:
        self.history = History(self.path, SilentLog())
        self.history.start(asyncio.get_running_loop(), revision, loaded)

    def do(self, *operations: Operation) -> None:
        for applied in run(self.state, *operations):
            if applied.changes:
                event = TreeChanged(self.state.index, applied.changes, applied.replaced)
                self.events.append(event)
                self.history.on_tree_changed(event)
                self.past[self.state.revision] = whole(self.state)

    async def log(self, path: str = "", limit: int = 100) -> list[tuple[int, str, str]]:
        found = await self.history.log(path, self.state.all_entries(), limit, show_all)
        return [(one.revision, one.op, f"{one.path} -> {one.to}" if one.to else one.path) for one in found]

    async def gaps(self, path: str = "") -> list[int]:
        found = await self.history.log(path, self.state.all_entries(), 100, show_all)
        return [one.revision for one in found if one.gap]

    async def at(self, path: str, revision: int) -> dict[str, bytes | None]:
        found: dict[str, bytes | None] = {}
        after, more = "", True
        while more:
            page, more = await self.history.at(path, revision, self.state.all_entries(), after)
            found |= {one.path: None if one.is_directory else bytes(one.data) for one in page}
            after = page[-1].path
        return found


def random_operation(rng: random.Random) -> Operation:
    names = ["a", "b", "d", "d/a", "d/e", "d/e/a"]
    path, data = rng.choice(names), bytes([rng.randrange(65, 91)]) * rng.randrange(5)
    made = [
        put(path, data),
        put(path, data),
        mkdir(path),
        rm(path, recursive=True),
        mv(path, rng.choice(names)),
        op(Kind.WRITE, path, data, flags=Flag.APPEND),
        op(Kind.SET_TIME, path, time=rng.randrange(100)),
    ]
    if rng.random() < 0.2:
        return op(Kind.TRANSACTION, parts=tuple(rng.sample(made, 3)))
    return rng.choice(made)


@pytest.mark.parametrize("seed", range(8))
async def test_every_revision_can_be_read_again(tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """After random changes and restarts, the tree at any earlier revision is the one that there was."""
    monkeypatch.setattr(history_database, "PAGE_ENTRIES", 2)
    rng = random.Random(seed)
    recorder = Recorder(tmp_path / "history")
    for _ in range(6):
        recorder.do(*(random_operation(rng) for _ in range(30)))
        await recorder.log()
        recorder.history.close()
        recorder.start(recorder.state.revision, tuple(recorder.events[-rng.randrange(1, 40) :]))
    for revision, content in recorder.past.items():
        if content:
            assert await recorder.at("", revision) == content
    assert await recorder.gaps() == []
    recorder.history.close()


async def test_a_later_revision_than_the_latest_one_means_the_current_state(tmp_path: Path):
    """`clusterctl fs diff` compares with the highest possible revision."""
    recorder = Recorder(tmp_path / "history.db")
    recorder.do(put("a", b"1"), put("a", b"2"))
    assert await recorder.at("a", 2**63 - 1) == {"a": b"2"}


async def test_the_log_follows_renames_and_removals(tmp_path: Path) -> None:
    """A file's log contains its changes under earlier names, and the removal of a directory above it."""
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("a", b"1"), put("a", b"2"), mkdir("d"), mv("a", "d/b"), put("a"), put("d/b"), rm("d", True))
    moved = [(4, "mv", "a -> d/b"), (2, "put", "a"), (1, "put", "a")]
    assert await recorder.log("d/b") == [(7, "rm", "d"), (6, "put", "d/b"), *moved]
    assert await recorder.log("a") == [(5, "put", "a"), *moved]
    assert await recorder.log("d") == [(7, "rm", "d"), (6, "put", "d/b"), (4, "mv", "a -> d/b"), (3, "mkdir", "d")]
    assert await recorder.log("d/b", 2) == [(7, "rm", "d"), (6, "put", "d/b")]
    assert await recorder.at("d/b", 1) == {"a": b"1"}
    sizes = [one.size for one in await recorder.history.log("d/b", recorder.state.all_entries(), 9, show_all)]
    assert sizes == [None, 1, 1, 1, 1]
    with pytest.raises(NoSuchEntry):
        await recorder.at("d/b", 7)
    assert await recorder.log("missing") == []
    recorder.history.close()


async def test_the_log_of_a_file_continues_before_it_was_replaced(tmp_path: Path) -> None:
    """Many programs save a file by moving a new one over it."""
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("a", b"1"), put("a", b"2"), put("new", b"3"), mv("new", "a"), put("new", b"4"), mv("new", "a"))
    assert await recorder.log("a") == [(6, "mv", "new -> a"), (4, "mv", "new -> a"), (2, "put", "a"), (1, "put", "a")]
    assert [await recorder.at("a", revision) for revision in (1, 4)] == [{"a": b"1"}, {"a": b"3"}]
    recorder.history.close()


async def test_changes_lost_in_a_crash_are_recorded_after_it(tmp_path: Path) -> None:
    """The store repeats its log at start. Without a record in that log, there is a gap, and it is reported."""
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("a", b"1"), put("a", b"2"))
    await recorder.log()
    recorder.history._batches.clear()
    recorder.do(put("a", b"3"), put("a", b"4"))
    recorder.history._batches.clear()  # the process is killed
    recorder.history.close()
    recorder.start(4, tuple(recorder.events))
    assert await recorder.gaps() == []
    assert await recorder.at("a", 3) == {"a": b"3"}
    recorder.do(put("a", b"5"), put("a", b"6"))
    recorder.history._batches.clear()
    recorder.history.close()
    recorder.start(6)
    assert await recorder.gaps() == [6]
    with pytest.raises(Refused, match="no complete record of revision 5"):
        await recorder.at("a", 5)
    recorder.history.close()


async def test_writes_that_were_not_committed_are_forgotten(tmp_path: Path) -> None:
    """After a start, the tree may be behind its history. The changes that follow may be different ones."""
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("a", b"1"), put("a", b"2"), put("a", b"3"), rm("a"))
    recorder.history.close()
    recorder.state = tree(put("a", b"1"), put("a", b"2"))
    recorder.start(2)
    recorder.do(put("a", b"other"))
    assert await recorder.log() == [(3, "put", "a"), (2, "put", "a"), (1, "put", "a")]
    assert await recorder.at("a", 3) == {"a": b"other"}
    recorder.history.close()


async def test_an_existing_tree_gets_a_history(tmp_path: Path) -> None:
    """The state directory of an earlier version has no history. Its current entries are listed, with a gap before."""
    recorder = Recorder(tmp_path / "history", tree(put("a", b"1"), put("a", b"2"), put("b")))
    assert await recorder.log() == [(3, "put", "b"), (2, "put", "a")]
    assert await recorder.gaps() == [2]
    recorder.do(mkdir("d"), rm("d"))
    assert await recorder.at("", 3) == {"a": b"2", "b": b"x"}  # complete, although the revisions before are not
    recorder.do(put("a", b"3"), put("c"), put("a", b"4"))
    assert await recorder.at("a", 2) == {"a": b"2"}
    assert await recorder.gaps("a") == [2]  # nothing is missing after the first start
    recorder.history.close()


async def test_a_replaced_tree_appears_as_one_step(tmp_path: Path) -> None:
    """A node that was away and receives the whole tree knows its old files and the new ones, but nothing between."""
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("a", b"1"), mkdir("d"), put("d/gone", b"old"), put("same"))
    before = recorder.state
    recorder.state = tree(put("a", b"1"), mkdir("d"), put("d/gone", b"old"), put("same"))
    run(recorder.state, put("a", b"2"), put("a", b"3"), rm("d", recursive=True), put("new"))
    event = TreeReplaced("test", before.revision, before.copy_entries())
    recorder.history.on_tree_replaced(event, recorder.state.revision, recorder.state.copy_entries())
    assert await recorder.log("a") == [(6, "put", "a"), (1, "put", "a")]
    assert await recorder.gaps("a") == [6]
    assert await recorder.log("d/gone") == [(8, "rm", "d"), (3, "put", "d/gone")]
    assert await recorder.at("", 4) == {"a": b"1", "d": None, "d/gone": b"old", "same": b"x"}
    assert await recorder.gaps("same") == []
    recorder.do(put("a", b"4"))
    assert await recorder.at("a", 8) == {"a": b"3"}
    recorder.history.close()


async def test_a_tree_with_fewer_revisions_replaces_the_old_one(tmp_path: Path) -> None:
    """After a forced recovery, revisions are used again. The discarded changes are not part of their past."""
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("a"), put("b", b"1"), *(put("a", b"%d" % number) for number in range(9)), put("gone"), rm("b"))
    before, recorder.state = recorder.state, tree(put("a", b"1"), put("b", b"1"), put("a", b"2"))
    event = TreeReplaced("test", before.revision, before.copy_entries())
    recorder.history.on_tree_replaced(event, recorder.state.revision, recorder.state.copy_entries())
    recorder.past[3] = whole(recorder.state)
    for operation in (*(put("new", b"%d" % number) for number in range(9)), rm("b")):
        recorder.do(operation)
    for revision in range(3, 14):
        assert await recorder.at("", revision) == recorder.past[revision]
    assert (await recorder.log())[-4:] == [(4, "put", "new"), (3, "put", "a"), (2, "put", "b"), (1, "put", "a")]
    recorder.history.close()


async def test_more_overwritten_than_can_be_recorded_is_a_gap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Memory stays limited. A removed file is recorded nevertheless."""
    monkeypatch.setattr(history, "MAX_VERSIONS", 2)
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("kept", b"precious"), *(put("a", b"%d" % number) for number in range(9)), rm("kept"))
    assert sum(len(batch.replaced) for batch in recorder.history._batches) == 4
    assert await recorder.log("kept") == [(11, "rm", "kept"), (1, "put", "kept")]
    assert await recorder.at("kept", 1) == {"kept": b"precious"}
    assert await recorder.gaps("a") == [10]
    recorder.history.close()


async def test_a_gap_is_reported_before_the_next_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A version that was not recorded is not a file that did not exist, nor may a directory lack it."""
    monkeypatch.setattr(history, "MAX_VERSIONS", 2)
    recorder = Recorder(tmp_path / "history")
    recorder.do(mkdir("d"), put("d/b"), *(put("d/a", b"%d" % number) for number in range(9)))
    assert await recorder.gaps("d/a") == [11]
    assert await recorder.at("d/a", 5) == {"d/a": b"2"}
    for revision in (6, 7, 10):
        for path in ("d/a", "d"):
            with pytest.raises(Refused, match="this node has"):
                await recorder.at(path, revision)
    assert await recorder.at("d/a", 11) == {"d/a": b"8"}
    with pytest.raises(NoSuchEntry):
        await recorder.at("d/a", 2)
    recorder.history.close()


def test_old_versions_are_deleted_first(tmp_path: Path) -> None:
    """Versions are kept for 30 days and up to the maximum size. What is missing counts as a gap."""
    database, state = HistoryDatabase(tmp_path / "history"), TreeState()
    day = 86400

    def write(path: str, data: bytes, now: int) -> None:
        for applied in run(state, put(path, data)):
            batch = history_database.HistoryBatch(state.revision, state.revision, list(applied.replaced))
            database.write(batch, now)

    def listed(path: str) -> list[tuple[int, bool]]:
        return [(one.revision, one.gap) for one in database.log(path, state.all_entries(), 999, show_all)]

    for number in range(40):
        write("a", b"%d" % number * 20_000, number * day)
    database.prune(39 * day)
    assert listed("a") == [(number, number == 9) for number in range(40, 8, -1)]
    database.most = 400_000
    database.prune(39 * day)
    assert listed("a") == [(40, True)]
    write("a", b"", 40 * day)
    assert listed("a") == [(41, False), (40, True)]
    database.close()


@pytest.mark.full
def test_a_large_deletion_does_not_exceed_the_maximum_size(tmp_path: Path) -> None:
    """The limit includes SQLite's write-ahead log, also while old versions are being deleted."""
    database, size = HistoryDatabase(tmp_path / "history", most=16 << 20), 0
    for revision in range(1, 4):
        removed = [(revision, make_entry(f"{n}", FILE, bytes(1 << 20), revision=1, created=1, mtime=0, writer=1))
                   for n in range(24)]  # fmt: skip
        database.write(history_database.HistoryBatch(revision, revision, removed), 0)
        size = max(size, sum(path.stat().st_size for path in tmp_path.iterdir()))
    database.close()
    assert 16 << 20 < size < 28 << 20


@pytest.mark.full
def test_a_disk_that_fills_up_gets_space_back(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The history then takes a quarter of what is left to it, and does not lose more with each change."""
    others, path = 0, tmp_path / "history"

    def usage(_: object) -> SimpleNamespace:
        size = sum(file.stat().st_size for file in tmp_path.iterdir())
        return SimpleNamespace(free=max(0, (200 << 20) - others - size))

    monkeypatch.setattr(history_database.shutil, "disk_usage", usage)
    database = HistoryDatabase(path)

    def write(first: int, last: int) -> None:
        for revision in range(first, last):
            old = make_entry("a", FILE, bytes(1 << 20), revision=revision, created=1, mtime=0, writer=1)
            database.write(history_database.HistoryBatch(revision + 1, revision + 1, [(revision + 1, old)]), 0)

    write(1, 41)
    assert len(database.log("a", [], 99, show_all)) == 40
    others = usage(None).free  # until now
    write(41, 61)
    assert 5 < len(database.log("a", [], 99, show_all)) < 11
    database.close()
    assert path.stat().st_size < 15 << 20


async def test_a_damaged_history_starts_again(tmp_path: Path) -> None:
    """The history may be lost without harm to the store."""
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("a", b"1"), put("a", b"2"))
    recorder.history.close()
    (tmp_path / "history").write_bytes(b"no database" * 999)
    recorder.start(2)
    recorder.do(put("a", b"3"))
    assert await recorder.log() == [(3, "put", "a"), (2, "put", "a")]
    assert await recorder.gaps() == [2]
    recorder.history.close()


async def test_a_history_with_a_damaged_schema_starts_again(tmp_path: Path) -> None:
    """SQLite and Python report such damage with the same exception as a full disk, or with a different one."""
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("a", b"1"), put("a", b"2"))
    recorder.history.close()
    intact = (tmp_path / "history").read_bytes()
    for old, new in ((b"recorded INTEGER", b"recXrded INTEGER"), (b"CREATE TABLE gaps", b"CREATE T\xffBLE gaps")):
        assert old in intact
        (tmp_path / "history").write_bytes(intact.replace(old, new))
        recorder.start(2)
        recorder.do(put("a", b"3"), put("a", b"4"))
        await recorder.history._read(lambda _: None)
        revision = recorder.state.revision
        recorder.do(put("a", b"5"))
        assert await recorder.at("a", revision) == {"a": b"4"}
        recorder.history.close()


async def test_a_full_disk_leaves_a_gap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Writing continues when the disk has room again."""
    recorder = Recorder(tmp_path / "history")
    recorder.do(put("a", b"1"))
    await recorder.log()

    def fail(*_: object) -> None:
        error = sqlite3.OperationalError("database or disk is full")
        error.sqlite_errorcode = sqlite3.SQLITE_FULL
        raise error

    with monkeypatch.context() as patched:
        patched.setattr(HistoryDatabase, "write", fail)
        recorder.do(put("a", b"2"))
        assert await recorder.gaps() == [2]
        with pytest.raises(Refused, match="partial record"):
            await recorder.at("a", 1)
    recorder.do(put("a", b"3"), put("a", b"4"))
    assert await recorder.log() == [(4, "put", "a"), (3, "put", "a"), (2, "put", "a")]
    assert await recorder.gaps() == [2]
    recorder.history.close()


def test_other_users_cannot_read_the_file(tmp_path: Path) -> None:
    """It contains old versions of private files."""
    database = HistoryDatabase(tmp_path / "history")
    database.write(history_database.HistoryBatch(1, 1), 0)
    assert {path.stat().st_mode & 0o777 for path in tmp_path.iterdir()} == {0o600}
    database.close()


@pytest.mark.parametrize(
    ("versions", "size", "seconds"), [(2, 1, history.MAX_DELAY), (history.BUSY_CHANGES + 1, 1, 1), (3, 60_000, 1)]
)
async def test_only_a_few_small_changes_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, versions: int, size: int, seconds: int
) -> None:
    monkeypatch.setattr(history, "MAX_OVERWRITTEN", 100_000)
    recorder = Recorder(tmp_path / "history")
    recorder.do(*(put("a", bytes([number]) * size) for number in range(versions)))
    for _ in range(seconds):
        assert recorder.history._batches
        recorder.history._on_timer()
    assert not recorder.history._batches
    assert await recorder.at("a", 1) == {"a": bytes(size)}
    recorder.history.close()
