"""Tests the store with a failing disk and after crashes (docs/reference/guarantees.md, S5 and S6)."""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from cfs.io import files
from cfs.io.store import Store
from cfs.log.disk_requests import AppendLog, Checkpoint, ReplaceStore, StoreHealth, StoreImage, TruncateTail
from cfs.log.records import START, Lineage, LogPosition, LogRecord
from cfs.tree.entries import StateImage
from cfs.tree.operations import Operation
from cfs.tree.state import TreeState
from tests.cfs.building import EPOCH, put, records, tree
from tests.cfs.disks import RealDisk

RECEIPTS = count(1)


class PowerCut(BaseException):
    """Ends the process at once, without running any error handler."""


class StepLimit:
    """Allows `left` steps that touch the disk, then cuts the power."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.left = 1 << 30
        for owner, names in (
            (os, ("pwrite", "fdatasync", "fsync")),
            (shutil, ("rmtree",)),
            (Path, ("replace", "unlink", "mkdir")),
        ):
            for name in names:
                monkeypatch.setattr(owner, name, self._counted(getattr(owner, name)))

    def _counted(self, real: Callable[..., Any]) -> Callable[..., Any]:
        def step(*args: Any, **options: Any) -> Any:
            if self.left == 0:
                raise PowerCut
            self.left -= 1
            return real(*args, **options)

        return step


def create_store(root: Path) -> list[LogRecord]:
    made = records([put(f"f{n}", bytes([n]) * 10) for n in range(4)])
    disk = RealDisk(root)
    disk.open()
    assert disk.execute(ReplaceStore(next(RECEIPTS), StateImage(), START, Lineage())) == [None]
    assert disk.execute(AppendLog(next(RECEIPTS), tuple(made), 2)) == [None]
    disk.close()
    return made


def open_store_image(root: Path) -> StoreImage:
    store = Store(root)
    image = store.open()
    store.close()
    return image


def cut_at_each_step(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    request: ReplaceStore | TruncateTail,
    judge: Callable[[StoreImage], str],
) -> set[str]:
    """Run `request` on copies of one store with a power cut after 0, 1, 2 ... steps. Return the results of `judge`."""
    create_store(tmp_path / "origin")
    steps = StepLimit(monkeypatch)
    seen: set[str] = set()
    for number in range(1000):
        root = tmp_path / f"cut{number}"
        shutil.copytree(tmp_path / "origin", root)
        store = Store(root)
        store.open()
        steps.left = number
        try:
            store._execute(request)  # on this thread, like the worker
            done = True
        except PowerCut:
            done = False
        steps.left = 1 << 30
        store.close()
        for _ in range(2):  # the second start finds the result of the first
            image = open_store_image(root)
            assert image.health is StoreHealth.OK, image.message
            found = judge(image)
        seen.add(found)
        if done:
            return seen
        shutil.rmtree(root)
    raise AssertionError("never done")


@pytest.mark.slow
@pytest.mark.parametrize("quarantine", [True, False])
def test_replacement_cut_at_each_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, quarantine: bool) -> None:
    """After a crash during a replacement, either the old or the new store is present and complete."""
    state, position = tree(put("new"), put("newer")), LogPosition(2, EPOCH, b"p" * 32)
    first = records([put("later")], position)

    def judge(image: StoreImage) -> str:
        if image.position == position:
            assert (image.state, image.tail) == (state.image(), tuple(first))
            return "new"
        assert (image.state, len(image.tail)) == (StateImage(), 4)
        return "old"

    request = ReplaceStore(next(RECEIPTS), state.image(), position, Lineage(), tuple(first), 2, quarantine, "lost")
    assert cut_at_each_step(tmp_path, monkeypatch, request, judge) == {"old", "new"}
    last = max(tmp_path.glob("cut*"), key=lambda path: int(path.name[3:]))
    assert len(Store(last).discarded()) == (1 if quarantine else 0)


def test_truncation_cut_at_each_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a crash during a truncation, the log is complete or truncated, and never counts as rolled back."""
    request = TruncateTail(next(RECEIPTS), 3, True, "lost")
    assert cut_at_each_step(tmp_path, monkeypatch, request, lambda image: str(len(image.tail))) == {"4", "3"}


def test_first_store_cut_at_each_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a crash during the creation of the first store, there is either no store or a complete one."""
    steps = StepLimit(monkeypatch)
    seen = set()
    for number in range(1000):
        root = tmp_path / f"cut{number}"
        store = Store(root)
        store.open()
        steps.left = number
        try:
            store._execute(
                ReplaceStore(next(RECEIPTS), tree(put("f")).image(), LogPosition(1, EPOCH, b"p" * 32), Lineage())
            )
            done = True
        except PowerCut:
            done = False
        steps.left = 1 << 30
        store.close()
        image = open_store_image(root)
        assert image.fresh or (image.health is StoreHealth.OK and image.state.revision == 1)
        seen.add(image.health)
        if done:
            break
    assert seen == {StoreHealth.MISSING, StoreHealth.OK}


def _broken(error: int) -> Callable[..., Any]:
    def fail(*args: object, **options: object) -> None:
        raise OSError(error, os.strerror(error))

    return fail


@pytest.mark.parametrize(("error", "where"), [(errno.ENOSPC, "write"), (errno.EIO, "sync"), (errno.EROFS, "write")])
def test_failed_disk_recovers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: int, where: str) -> None:
    """Every request fails until a probe succeeds; then the log continues after the last successful answer."""
    monkeypatch.setattr("cfs.io.store.PROBE_INTERVAL", 0.05)
    made = create_store(tmp_path / "store")
    disk = RealDisk(tmp_path / "store")
    disk.open()
    more = records([put("g"), put("h")], made[-1].position)
    with monkeypatch.context() as broken:
        broken.setattr(files, where, _broken(error))
        first, second = disk.execute(
            AppendLog(next(RECEIPTS), tuple(more[:1])), TruncateTail(next(RECEIPTS), 3, True, "not now")
        )
        assert first == second == f"store disk: {os.strerror(error)}"
        assert disk.answers[0] == (0, first)
    disk.wait(lambda: (0, None) in disk.answers)
    assert disk.execute(AppendLog(next(RECEIPTS), tuple(more))) == [None]
    disk.close()
    image = open_store_image(tmp_path / "store")
    assert image.tail == (*made, *more)


@pytest.mark.parametrize("step", ["write_marker", "retire_old"])
def test_active_replacement_is_reported_as_done(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    """Once CURRENT names the new store, the replacement is reported as done, even if a later step fails."""
    monkeypatch.setattr("cfs.io.store.PROBE_INTERVAL", 0.05)
    create_store(tmp_path / "store")
    disk = RealDisk(tmp_path / "store")
    disk.open()
    state = tree(put("new"))
    position = LogPosition(1, EPOCH, b"c" * 32)
    with monkeypatch.context() as broken:
        broken.setattr(f"cfs.io.generations.{step}", _broken(errno.ENOSPC))
        assert disk.execute(
            ReplaceStore(next(RECEIPTS), state.image(), position, Lineage(), (), 1, True, "diverged")
        ) == [None]
    disk.wait(lambda: (0, None) in disk.answers)
    disk.close()
    image = open_store_image(tmp_path / "store")
    assert (image.health, image.state) == (StoreHealth.OK, state.image())


@pytest.mark.parametrize("step", ["generations.Database.create", "generations.LogFile.create", "generations.activate"])
def test_failed_replacement_frees_its_space(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    """A failed replacement removes its files, so that a full disk can recover."""
    monkeypatch.setattr("cfs.io.store.PROBE_INTERVAL", 0.05)
    create_store(tmp_path)
    disk = RealDisk(tmp_path)
    disk.open()
    state = tree(put("leader", b"other"))
    position = LogPosition(1, EPOCH, b"p" * 32)
    with monkeypatch.context() as broken:
        broken.setattr(f"cfs.io.{step}", _broken(errno.ENOSPC))
        (error,) = disk.execute(
            ReplaceStore(next(RECEIPTS), state.image(), position, Lineage(), (), 1, True, "diverged")
        )
        assert error is not None
    disk.wait(lambda: (0, None) in disk.answers)
    assert [path.name for path in tmp_path.iterdir() if path.is_dir()] == ["gen-00000001"]
    assert disk.store.discarded() == []
    disk.close()


def test_failed_checkpoint_is_written_with_the_next(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The delta of a failed checkpoint is written with the next one."""
    monkeypatch.setattr("cfs.io.store.PROBE_INTERVAL", 0.05)
    made = create_store(tmp_path / "store")
    disk = RealDisk(tmp_path / "store")
    disk.open()
    state = TreeState()
    for record in made[:2]:
        state.apply(Operation.decode(record.body), record.index)
    request = Checkpoint(next(RECEIPTS), state.take_delta(), made[1].position, Lineage())
    with monkeypatch.context() as broken:
        broken.setattr("cfs.io.database.Database.update", _broken(errno.EIO))
        assert disk.execute(request) != [None]
    disk.wait(lambda: (0, None) in disk.answers)
    for record in made[2:]:
        state.apply(Operation.decode(record.body), record.index)
    assert disk.execute(Checkpoint(next(RECEIPTS), state.take_delta(), made[3].position, Lineage())) == [None]
    disk.close()
    assert open_store_image(tmp_path / "store").state == state.image()


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of 2 MiB."""
    place = tmp_path / "small"
    place.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "tmpfs", str(place)], check=True)
    yield place
    subprocess.run(["umount", "-l", str(place)], check=True)


@pytest.mark.system
@pytest.mark.needs("root")
def test_store_recovers_from_a_full_file_system(small_disk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the file system is full, requests fail at once, nothing acknowledged is lost, and the store can recover."""
    monkeypatch.setattr("cfs.io.store.PROBE_INTERVAL", 0.05)
    made = create_store(small_disk / "store")
    disk = RealDisk(small_disk / "store")
    disk.open()
    ballast = small_disk / "ballast"
    ballast.write_bytes(bytes(1_000_000))
    end, kept, error = made[-1].position, list(made), None
    while error is None:
        record = records([put("big", bytes(200_000))], end)
        (error,) = disk.execute(AppendLog(next(RECEIPTS), tuple(record)))
        if error is None:
            kept += record
            end = record[-1].position
    assert error == "store disk: No space left on device"
    ballast.unlink()
    disk.wait(lambda: disk.answers[-1] == (0, None))
    more = records([put("after")], end)
    assert disk.execute(AppendLog(next(RECEIPTS), tuple(more))) == [None]
    disk.close()
    assert open_store_image(small_disk / "store").tail == (*kept, *more)


_WRITER = """
import sys, threading
from itertools import count
from pathlib import Path
from cfs.log.disk_requests import AppendLog, ReplaceStore
from cfs.tree.entries import StateImage
from cfs.io.store import Store
from cfs.log.records import START, Lineage, LogRecord, RecordKind
from transport.ids import RingId

told = threading.Semaphore(0)

def answered(answers):
    for receipt, error in answers:
        assert error is None, error
        print(receipt, flush=True)
        told.release()

store = Store(Path(sys.argv[1]))
store.open()
store.start_with_callback(answered)
store.submit(ReplaceStore(1, StateImage(), START, Lineage()))
told.acquire()
end = START
for receipt in count(2):
    record = LogRecord.after(end, RingId(1, 1, 1), RecordKind.OPERATION, bytes(500))
    end = record.position
    store.submit(AppendLog(receipt, (record,)))
    if receipt > 20:
        told.acquire()
"""


def test_sigkill_loses_no_answered_record(tmp_path: Path) -> None:
    """After a real process is killed while appending, every answered record is present."""
    arguments = [sys.executable, "-c", _WRITER, str(tmp_path / "store")]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True, cwd=Path(__file__).parents[3]) as process:
        assert process.stdout is not None
        last = 0
        for line in process.stdout:
            last = int(line)
            if last == 120:
                process.kill()
        process.wait()
    image = open_store_image(tmp_path / "store")
    assert image.health is StoreHealth.OK
    assert image.end.index >= last - 1 >= 119
