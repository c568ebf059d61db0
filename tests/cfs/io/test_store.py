"""Tests the store on disk and its simulated twin with the same script (cfs/io/store.py, tests/sim/disk.py)."""

from __future__ import annotations

import asyncio
import errno
import shutil
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from cfs.io import generations
from cfs.io.database import StoreTooNew
from cfs.io.discarded import FOLDER, list_discarded, read_contents
from cfs.io.generations import StoreBusy
from cfs.io.logfile import read_log
from cfs.io.store import Store
from cfs.limits import LEVEL
from cfs.log.disk_requests import (
    PROGRESS,
    AppendLog,
    Checkpoint,
    MarkCommit,
    ProbeDisk,
    ReplaceStore,
    StoreHealth,
    StoreImage,
    TruncateTail,
)
from cfs.log.records import START, EpochKind, EpochRecord, Lineage, LogPosition, LogRecord, RecordKind, VoterSet
from cfs.tree.entries import StateImage
from cfs.tree.operations import Kind, Operation
from cfs.tree.state import TreeState
from tests.cfs.building import EPOCH, op, put, records, tree
from tests.cfs.disks import MemoryDisk, RealDisk, let_worker_run
from tests.harness.waiting import wait_until
from transport.ids import NO_RING, RingId

Disk = RealDisk | MemoryDisk
RECEIPTS = count(1)
LINEAGE = Lineage((), VoterSet(1, {1: 1}))


@pytest.fixture(params=["real", "simulated"])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Disk]:
    made: Disk = RealDisk(tmp_path / "store") if request.param == "real" else MemoryDisk()
    yield made
    made.close()


@pytest.fixture
def real(tmp_path: Path) -> Iterator[RealDisk]:
    made = RealDisk(tmp_path / "store")
    yield made
    made.close()


def adopt(image: StateImage | None = None, position: LogPosition = START, **fields: object) -> ReplaceStore:
    return ReplaceStore(next(RECEIPTS), image or StateImage(), position, LINEAGE, **fields)  # type: ignore[arg-type]


def append(made: list[LogRecord], commit: int = 0, sync: bool = True) -> AppendLog:
    return AppendLog(next(RECEIPTS), tuple(made), commit, sync)


def opening(after: LogPosition, ring: RingId = EPOCH) -> LogRecord:
    epoch = EpochRecord(ring, NO_RING, after.index + 1, 1, EpochKind.MAJORITY, 0, (1,))
    return LogRecord.after(after, ring, RecordKind.EPOCH, epoch.encode())


def restart(disk: Disk) -> StoreImage:
    disk.close()
    return disk.open()


def store_with_records(disk: Disk, number: int = 4) -> list[LogRecord]:
    """Create a store with an epoch record and `number` uncommitted writes in its log."""
    disk.open()
    first = opening(START)
    made = [first, *records([put(f"f{n}", bytes([n]) * 10) for n in range(number)], first.position)]
    assert disk.execute(adopt(), append(made)) == [None, None]
    return made


def test_a_new_node_has_no_store(disk: Disk) -> None:
    """On a new node, the store is missing and counts as fresh."""
    image = disk.open()
    assert (image.health, image.fresh) == (StoreHealth.MISSING, True)
    (error,) = disk.execute(append(records([put("f")])))
    assert error is not None
    assert "no store" in error


def test_answered_requests_survive_a_restart(disk: Disk) -> None:
    """After a restart, the created store and all answered appends are present."""
    made = store_with_records(disk)
    image = restart(disk)
    assert image.health is StoreHealth.OK
    assert (image.position, image.retained, image.tail, image.lineage) == (START, (), tuple(made), LINEAGE)
    assert image.end == made[-1].position
    assert not image.fresh


def test_commit_index_is_stored_with_appends(disk: Disk) -> None:
    """The highest known commit index is stored with the next append."""
    made = store_with_records(disk)
    more = records([put("g")], made[-1].position)
    assert disk.execute(MarkCommit(3), append(more, commit=2)) == [None]
    assert restart(disk).commit_index == 3


def test_commit_mark_is_written_on_a_clean_stop(disk: Disk) -> None:
    """A commit mark without a further append is on disk after a clean stop."""
    store_with_records(disk)
    disk.execute(MarkCommit(4), append([]))
    assert restart(disk).commit_index == 4


def test_records_that_do_not_follow_are_refused(disk: Disk) -> None:
    """An append with a gap fails, and the others in its group succeed."""
    made = store_with_records(disk)
    more = records([put("g"), put("h"), put("i")], made[-1].position)
    first, gap, second = disk.execute(append(more[:1]), append(more[2:]), append(more[1:2]))
    assert (first, second) == (None, None)
    assert gap is not None
    assert restart(disk).tail == (*made, *more[:2])


def test_refused_request_is_followed_by_a_recovery_notice(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    """After refusing a single request, the disk reports with receipt 0 that it works."""
    monkeypatch.setattr("cfs.io.store.PROBE_INTERVAL", 0.05)
    store_with_records(disk)
    disk.execute(append(records([put("g")], LogPosition(99, EPOCH, bytes(32)))))
    if isinstance(disk, RealDisk):
        disk.wait(lambda: (0, None) in disk.answers)
    else:
        assert disk.sim.poll(disk.now + 2.0) == [(0, None)]


def test_a_checkpoint_moves_the_base(disk: Disk) -> None:
    """After a checkpoint, the image contains the tree, the retained earlier records, and the rest as its tail."""
    made = store_with_records(disk)
    state = TreeState()
    state.advance(1)
    for record in made[1:4]:
        state.apply(Operation.decode(record.body), record.index)
    request = Checkpoint(next(RECEIPTS), state.take_delta(), made[3].position, LINEAGE)
    assert disk.execute(request) == [None]
    image = restart(disk)
    assert (image.position, image.retained, image.tail) == (made[3].position, tuple(made[:4]), tuple(made[4:]))
    assert (image.state, image.commit_index) == (state.image(), 4)
    assert TreeState(image.state).digest() == state.digest()


def test_checkpoint_ahead_of_the_log_is_refused(disk: Disk) -> None:
    """A checkpoint ahead of the log is refused, and its delta is written with the next one."""
    made = store_with_records(disk)
    state = TreeState()
    state.advance(1)
    for record in made[1:]:
        state.apply(Operation.decode(record.body), record.index)
    more = records([put("g")], made[-1].position)
    state.apply(Operation.decode(more[0].body), more[0].index)
    first = Checkpoint(next(RECEIPTS), state.take_delta(), more[0].position, LINEAGE)
    assert disk.execute(first) != [None]
    second = Checkpoint(next(RECEIPTS), state.take_delta(), more[0].position, LINEAGE)
    assert disk.execute(append(more), second) == [None, None]
    assert restart(disk).state == state.image()


def test_dropping_a_tail(disk: Disk) -> None:
    """Only records that are neither committed nor in the tree can be dropped, and new ones take their indexes."""
    made = store_with_records(disk)
    disk.execute(append([], commit=2))
    bad = TruncateTail(next(RECEIPTS), 1, True, "below the commit")
    good = TruncateTail(next(RECEIPTS), 3, True, "lost the merge")
    error, done = disk.execute(bad, good)
    assert error is not None
    assert done is None
    other = records([put("other")], made[2].position)
    assert disk.execute(append(other)) == [None]
    image = restart(disk)
    assert image.health is StoreHealth.OK
    assert image.tail == (*made[:3], *other)


def test_dropped_tail_is_quarantined(real: RealDisk) -> None:
    """A tail is quarantined before it is dropped, and can then be listed and read.

    See docs/reference/guarantees.md, S5.
    """
    made = store_with_records(real)
    assert real.execute(TruncateTail(next(RECEIPTS), 3, True, "lost the merge")) == [None]
    (found,) = real.store.discarded()
    assert (found.kind, found.reason, found.indexes) == ("tail", "lost the merge", (4, 5))
    assert read_log(real.root / FOLDER / found.id)[0].records == made[3:]


def test_replacement_has_no_old_data(disk: Disk) -> None:
    """After a replacement, the store has only the new state, position and log."""
    store_with_records(disk)
    state = tree(put("new"), put("newer"))
    position = LogPosition(2, RingId(9, 2, 5), b"c" * 32)
    first = opening(position, RingId(12, 1, 5))
    assert disk.execute(adopt(state.image(), position, records=(first,), quarantine=True, reason="diverged")) == [None]
    image = restart(disk)
    assert image.health is StoreHealth.OK
    assert (image.state, image.position, image.tail) == (state.image(), position, (first,))
    assert image.commit_index == 2


def test_replaced_store_is_quarantined_on_request(real: RealDisk) -> None:
    """A replaced store is quarantined if requested, and can be read back."""
    store_with_records(real)
    state = tree(put("mine", b"1"))
    position = LogPosition(1, EPOCH, b"a" * 32)
    real.execute(adopt(state.image(), position))
    theirs = tree(put("theirs")).image()
    real.execute(adopt(theirs, position, quarantine=True, reason="lost the merge", revisions=(1, 2), entries=2))
    (found,) = real.store.discarded()
    assert (found.kind, found.entries, found.revisions) == ("store", 2, (1, 2))
    kept, trouble = read_contents(real.root / FOLDER / found.id)
    assert {path: one.data for path, one in kept.items()} == {"mine": b"1"}
    assert trouble == ""
    assert generations.list_numbers(real.root) == [3]


def test_older_copy_of_the_store_is_detected(disk: Disk) -> None:
    """A store that ends before its marker counts as rolled back."""
    made = store_with_records(disk)
    disk.close()
    saved = save_files(disk)
    disk.open()
    ring = RingId(8, 1, 77)
    disk.execute(append([opening(made[-1].position, ring)]))
    disk.close()
    restore_files(disk, saved)
    image = disk.open()
    assert image.health is StoreHealth.ROLLED_BACK
    assert "index 6" in image.message
    assert image.tail == tuple(made)


def test_rolled_back_store_does_not_count_until_it_caught_up(disk: Disk) -> None:
    """A rolled-back store does not count until it has caught up, even after a clean restart or a checkpoint."""
    made = store_with_records(disk)
    disk.close()
    saved = save_files(disk)
    disk.open()
    epoch = opening(made[-1].position, RingId(8, 1, 77))
    missing = [epoch, *records([put("g"), put("h")], epoch.position, epoch.epoch)]
    disk.execute(append(missing))
    disk.close()
    restore_files(disk, saved)
    assert disk.open().health is StoreHealth.ROLLED_BACK
    assert disk.execute(append(missing[:1]), TruncateTail(next(RECEIPTS), 5, False, "again")) == [None, None]
    assert restart(disk).health is StoreHealth.ROLLED_BACK
    assert disk.execute(append(missing)) == [None]
    assert restart(disk).health is StoreHealth.OK


def test_missing_store_is_detected(disk: Disk) -> None:
    """A missing store whose marker still exists does not count as fresh."""
    store_with_records(disk)
    disk.close()
    if isinstance(disk, RealDisk):
        for number in generations.list_numbers(disk.root):
            shutil.rmtree(generations.generation_path(disk.root, number))
    else:
        disk.sim.lose()
    image = disk.open()
    assert (image.health, image.fresh) == (StoreHealth.MISSING, False)
    assert disk.execute(adopt()) == [None]
    assert restart(disk).health is StoreHealth.OK


@pytest.mark.parametrize(("name", "content"), [("MARKER", b"rubbish\n"), ("CURRENT", b"rubbish\n"), ("CURRENT", None)])
def test_missing_store_is_detected_by_any_trace(real: RealDisk, name: str, content: bytes | None) -> None:
    """If only MARKER or CURRENT is left, even if damaged, the store does not count as fresh."""
    store_with_records(real)
    real.close()
    kept = (real.root / name).read_bytes()
    shutil.rmtree(real.root)
    real.root.mkdir()
    (real.root / name).write_bytes(content or kept)
    image = real.open()
    assert (image.health, image.fresh) == (StoreHealth.MISSING, False)


def test_corrupt_store_is_damaged_until_replaced(disk: Disk) -> None:
    """A corrupt store is reported as damaged, takes no appends, and is quarantined when it is replaced."""
    store_with_records(disk)
    disk.execute(append([], commit=5))
    disk.close()
    if isinstance(disk, RealDisk):
        (segment,) = disk.root.glob("gen-*/log/*.log")
        raw = bytearray(segment.read_bytes())
        raw[400] ^= 3  # one bit would be corrected
        segment.write_bytes(raw)
    else:
        assert disk.sim.rot(3)
    image = disk.open()
    assert image.health is StoreHealth.DAMAGED
    assert "checksum" in image.message
    assert disk.execute(append(records([put("g")], image.end))) != [None]
    assert disk.execute(adopt(reason="resynced")) == [None]
    image = restart(disk)
    assert image.health is StoreHealth.OK
    if isinstance(disk, RealDisk):
        (found,) = disk.store.discarded()
        assert found.kind == "damaged"
        assert "checksum" in found.reason


@pytest.mark.parametrize("name", ["MARKER", "CURRENT"])
def test_damaged_small_files(real: RealDisk, name: str) -> None:
    """Without a valid MARKER, the store counts as rolled back; without a valid CURRENT, the only generation is used."""
    made = store_with_records(real)
    real.close()
    (real.root / name).write_text("rubbish\n")
    image = real.open()
    assert image.health is (StoreHealth.ROLLED_BACK if name == "MARKER" else StoreHealth.OK)
    assert restart(real).health is image.health
    assert real.execute(append([opening(made[-1].position, RingId(9, 1, 1))])) == [None]
    assert restart(real).health is StoreHealth.OK


def save_files(disk: Disk) -> object:
    if isinstance(disk, MemoryDisk):
        return disk.sim.backup()
    shutil.copytree(disk.root, disk.root.with_name("backup"))
    return None


def restore_files(disk: Disk, saved: object) -> None:
    if isinstance(disk, MemoryDisk):
        disk.sim.restore(saved)  # type: ignore[arg-type]  # what `keep` gave
        return
    for number in generations.list_numbers(disk.root):
        shutil.rmtree(generations.generation_path(disk.root, number))
        shutil.copytree(
            generations.generation_path(disk.root.with_name("backup"), number),
            generations.generation_path(disk.root, number),
        )


def test_damaged_database_is_rebuilt_from_a_complete_log(real: RealDisk) -> None:
    """If the log is complete from the first record, a damaged database is rebuilt and the old file quarantined."""
    made = store_with_records(real)
    state = TreeState()
    state.advance(1)
    for record in made[1:]:
        state.apply(Operation.decode(record.body), record.index)
    real.execute(Checkpoint(next(RECEIPTS), state.take_delta(), made[-1].position, LINEAGE))
    real.close()
    (database,) = real.root.glob("gen-*/tree.db")
    database.write_bytes(b"garbage" * 999)
    image = real.open()
    assert image.health is StoreHealth.OK
    assert (image.position, image.tail, image.lineage) == (START, tuple(made), LINEAGE)
    assert [d.kind for d in real.store.discarded()] == ["damaged"]


def test_damaged_database_without_origin_is_not_rebuilt(real: RealDisk) -> None:
    """Without the file `origin` the database is not rebuilt, because the log may not contain the voter set."""
    store_with_records(real)
    real.close()
    for name in ("tree.db", "origin"):
        (found,) = real.root.glob(f"gen-*/{name}")
        found.write_bytes(b"garbage" * 999)
    image = real.open()
    assert image.health is StoreHealth.DAMAGED
    assert "tree.db" in image.message


def test_damaged_database_without_a_complete_log_is_not_rebuilt(real: RealDisk) -> None:
    """A damaged database cannot be rebuilt if the log does not begin with the first record."""
    real.open()
    real.execute(adopt(tree(put("f")).image(), LogPosition(1, EPOCH, b"a" * 32)))
    real.close()
    (database,) = real.root.glob("gen-*/tree.db")
    raw = bytearray(database.read_bytes())
    raw[100] ^= 0xFF  # the first page has only the schema, which is known
    database.write_bytes(raw)
    image = real.open()
    assert image.health is StoreHealth.OK and image.state.entries == tree(put("f")).image().entries
    real.close()
    (database,) = real.root.glob("gen-*/tree.db")
    raw = bytearray(database.read_bytes())
    raw[4096:] = bytes(len(raw) - 4096)
    database.write_bytes(raw)
    image = real.open()
    assert image.health is StoreHealth.DAMAGED
    assert "tree.db" in image.message


@pytest.mark.parametrize("checkpoint", [False, True], ids=["killed", "stopped"])
def test_store_of_a_newer_version_is_refused_and_kept(
    real: RealDisk, monkeypatch: pytest.MonkeyPatch, checkpoint: bool
) -> None:
    """A store that a newer version has raised to an unsupported level is refused, and stays as it is.

    After a clean stop the database has the new level; after a kill only the log has it.
    """
    real.open()
    first = opening(START)
    made = [first, *records([op(Kind.RAISE, data=bytes([LEVEL])), put("a")], first.position)]
    requests: list[object] = [adopt(), append(made, commit=3)]
    if checkpoint:
        requests.append(Checkpoint(next(RECEIPTS), tree_of(made).take_delta(), made[-1].position, LINEAGE))
    assert set(real.execute(*requests)) == {None}
    real.close()
    for module in ("database", "opening"):
        monkeypatch.setattr(f"cfs.io.{module}.LEVEL", LEVEL - 1)
    for _ in range(2):
        with pytest.raises(StoreTooNew, match=f"level {LEVEL}, .* only levels up to {LEVEL - 1}: install the newer"):
            Store(real.root).open()
    monkeypatch.undo()
    assert (real.open().health, list_discarded(real.root)) == (StoreHealth.OK, [])


def tree_of(made: list[LogRecord]) -> TreeState:
    """Return the state after these records."""
    state = TreeState()
    for record in made:
        if record.kind is RecordKind.OPERATION:
            state.apply(Operation.decode(record.body), record.index)
        else:
            state.advance(record.index)
    return state


def test_two_daemons_cannot_share_a_store(real: RealDisk) -> None:
    """The store is locked while it is open."""
    real.open()
    with pytest.raises(StoreBusy):
        Store(real.root).open()


def test_appends_queued_together_share_an_fsync(real: RealDisk) -> None:
    """Appends that are queued together are written in a few frames."""
    made = store_with_records(real, 1)
    more = records([put(f"g{n}") for n in range(200)], made[-1].position)
    before = real.store.frames_written
    assert set(real.execute(*(append([record]) for record in more))) == {None}
    assert real.store.frames_written - before < 100
    assert restart(real).tail == (*made, *more)


def test_memory_durability_is_answered_without_waiting(real: RealDisk) -> None:
    """Appends with sync=False are answered when written, and are on disk after a clean stop."""
    made = store_with_records(real, 1)
    more = records([put("g")], made[-1].position)
    assert real.execute(append(more, sync=False)) == [None]
    assert restart(real).tail == (*made, *more)


@pytest.mark.slow
def test_idle_store_does_not_write(real: RealDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    """After the delayed commit mark, an idle store writes nothing."""
    monkeypatch.setattr("cfs.io.store.COMMIT_MARK_DELAY", 0.05)
    monkeypatch.setattr("cfs.io.store.NAP", 0.05)
    made = store_with_records(real)
    real.submit(MarkCommit(made[-1].index))
    (segment,) = real.root.glob("gen-*/log/*.log")
    before = read_log(segment.parent)[1]
    let_worker_run(0.3)
    assert 0 < read_log(segment.parent)[1] - before < 60
    stamps = {path: path.stat().st_mtime_ns for path in real.root.rglob("*")}
    real.submit(MarkCommit(made[-1].index))
    let_worker_run(0.3)
    assert {path: path.stat().st_mtime_ns for path in real.root.rglob("*")} == stamps


def test_a_probe_leaves_no_file_and_reveals_a_failed_disk(real: RealDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    store_with_records(real)
    assert real.execute(ProbeDisk(next(RECEIPTS))) == [None]
    monkeypatch.setattr("cfs.io.files.sync", fail)
    assert real.execute(ProbeDisk(next(RECEIPTS))) == ["store disk: Input/output error"]
    assert (0, "store disk: Input/output error") in real.answers
    assert not (real.root / "probe").exists()


def test_a_damaged_current_does_not_keep_the_disk_failed(real: RealDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    """Reading the store back would repair the file, but waits until the disk works again."""

    def fail(fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    store_with_records(real)
    intact = (real.root / "CURRENT").read_bytes()
    (real.root / "CURRENT").write_bytes(intact[:-3])
    with monkeypatch.context() as failing:
        failing.setattr("cfs.io.store.PROBE_INTERVAL", 0.01)
        failing.setattr("cfs.io.files.sync", fail)
        assert real.execute(ProbeDisk(next(RECEIPTS))) != [None]
    wait_until(lambda: real.execute(ProbeDisk(next(RECEIPTS))) == [None], timeout=5)
    assert (real.root / "CURRENT").read_bytes() == intact


async def test_answers_arrive_in_the_event_loop(tmp_path: Path) -> None:
    """The answers are delivered in the event loop's thread."""
    store = Store(tmp_path / "store")
    store.open()
    arrived: asyncio.Future[list[tuple[int, str | None]]] = asyncio.get_running_loop().create_future()
    store.start(asyncio.get_running_loop(), arrived.set_result)
    store.submit(adopt())
    assert [error for _, error in await asyncio.wait_for(arrived, 10)] == [None]
    await asyncio.to_thread(store.close)


def test_a_repair_reports_its_steps(real: RealDisk) -> None:
    real.open()
    assert real.execute(adopt()) == [None] and (PROGRESS, None) not in real.answers
    assert real.execute(adopt(repair=True, quarantine=True)) == [None]
    assert real.answers.count((PROGRESS, None)) >= 5


def test_files_are_private(real: RealDisk) -> None:
    """No other user can read the store's files, because they contain `priv/`."""
    store_with_records(real)
    real.close()  # the worker still writes the marker after it has answered
    for path in [real.root, *real.root.rglob("*")]:
        assert path.stat().st_mode & 0o077 == 0, path
