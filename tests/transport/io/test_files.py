"""Tests the thread that writes small files (transport/io/files.py)."""

import asyncio
import errno
import os
import threading
from pathlib import Path

import pytest

from tests.harness.waiting import wait_until_async
from transport.io.files import FileWriter, write_durably


def test_a_failed_write_leaves_no_temporary_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a full disk, it would take the space that other files need."""

    def fail(handle: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    path = tmp_path / "file"
    write_durably(path, b"old")
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OSError, match="No space left"):
        write_durably(path, b"new")
    assert [(file.name, file.read_bytes()) for file in tmp_path.iterdir()] == [("file", b"old")]


class Files:
    """A writer, its reported errors and the results of `notify_when_saved`."""

    def __init__(self) -> None:
        self.errors: list[Path] = []
        self.told: list[bool] = []
        self.writer = FileWriter(asyncio.get_running_loop(), lambda path, reason: self.errors.append(path))

    async def wait_for_result(self) -> None:
        await wait_until_async(lambda: self.told)


async def test_success_at_once_without_pending_writes() -> None:
    """notify_when_saved reports success immediately if there is no pending write."""
    files = Files()
    files.writer.notify_when_saved(files.told.append)
    assert files.told == [True]
    files.writer.close()


async def test_success_after_writes_requested_by_callbacks(tmp_path: Path) -> None:
    """notify_when_saved also waits for a write requested by the callback of another write."""
    files = Files()
    first, second = tmp_path / "removals", tmp_path / "corosync.conf"
    files.writer.write(first, b"1", lambda: files.writer.write(second, b"2"))
    files.writer.notify_when_saved(lambda saved: files.told.append(saved and second.read_bytes() == b"2"))
    assert files.told == []
    await files.wait_for_result()
    assert files.told == [True]
    files.writer.close()


async def test_failure_and_later_success_are_reported(tmp_path: Path) -> None:
    """notify_when_saved reports a failure, and success for a later write once the disk works again."""
    files = Files()
    path = tmp_path / "missing" / "file"
    files.writer.write(path, b"1")
    files.writer.notify_when_saved(files.told.append)
    await files.wait_for_result()
    assert (files.told, files.errors) == ([False], [path])
    path.parent.mkdir()
    files.told.clear()
    files.writer.write(path, b"2")
    while files.told != [True]:  # it reports the failure until then
        files.told.clear()
        files.writer.notify_when_saved(files.told.append)
        await asyncio.sleep(0.001)
    assert path.read_bytes() == b"2"
    files.writer.close()


async def test_the_thread_starts_before_the_first_write() -> None:
    """The thread starts with the writer, so that the first write does not block the loop."""
    before = threading.active_count()
    files = Files()
    assert threading.active_count() == before + 1
    files.writer.close()


def test_failed_write_leaves_the_old_content(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A write that fails at fsync leaves the old content in place."""
    path = tmp_path / "file"
    write_durably(path, b"old")

    def full(fd: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(OSError, match="No space"):
        write_durably(path, b"new")
    assert path.read_bytes() == b"old"
