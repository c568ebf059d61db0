"""Writes small files durably on a separate thread. After a crash, each file has either its old or its new content.

Each write creates a temporary file, calls fsync, renames the file and calls fsync on the directory.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from transport.checksum import strip_checksum
from transport.core import Log
from transport.errors import WireError
from transport.io.failures import log_failure

QUARANTINED = ".damaged"
"""The suffix added to the name of a damaged state file."""


def write_durably(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Atomically replace the content of `path`. After an OSError, the file has either its old or its new content.

    If the write fails, the temporary file is deleted to free its disk space.
    """
    temporary = path.with_name(path.name + ".new")
    temporary.unlink(missing_ok=True)  # recreated below, so that it has the right mode from the start
    handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
    try:
        view = memoryview(data)
        while view:
            view = view[os.write(handle, view) :]
        os.fsync(handle)
    except OSError:
        with contextlib.suppress(OSError):
            temporary.unlink()
        raise
    finally:
        os.close(handle)
    temporary.rename(path)
    sync_directory(path.parent)


def sync_directory(path: Path) -> None:
    """Make the new and renamed entries of a directory durable. Raises OSError."""
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def read_if_present(path: Path) -> bytes | None:
    """Return the content of a file, or None if it does not exist. Raises OSError for any other error."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None


def read_state_file(path: Path, log: Log) -> bytes | None:
    """Read a state file and verify its checksum. Return the content, or None if the file is missing or damaged.

    A damaged file is renamed to NAME.damaged. Raises OSError if the file cannot be read or renamed.
    """
    data = read_if_present(path)
    if data is None:
        return None
    try:
        return strip_checksum(data)
    except WireError as error:
        quarantine(path, str(error), log)
        return None


def quarantine(path: Path, reason: str, log: Log) -> None:
    """Rename a damaged file so that it is kept but not read again. Raises OSError if that fails."""
    kept = path.with_name(path.name + QUARANTINED)
    path.replace(kept)
    log.warning(f"state file {path} is damaged and was renamed to {kept.name}: {reason}")


class DiscardingWriter:
    """Replaces FileWriter when nothing may be written to disk. Every write is reported as completed."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop

    def write(self, path: Path, data: bytes, done: Callable[[], None] | None = None, mode: int = 0o600) -> None:
        """Discard the data and schedule `done` on the event loop. `done` never runs before this method returns."""
        if done is not None:
            self._loop.call_soon(done)

    def notify_when_saved(self, done: Callable[[bool], None]) -> None:
        done(True)

    def close(self) -> None: ...


class FileWriter:
    """Writes files on a single worker thread, in the order requested. Callbacks run on the event loop.

    A failed write is reported. It is retried every second until it succeeds or a newer write to the same file replaces
    it. A write's callback never runs before the data is on disk. Callers rely on this, for example to reserve ring
    sequence numbers.
    """

    RETRY = 1.0

    def __init__(self, loop: asyncio.AbstractEventLoop, on_error: Callable[[Path, str], None]) -> None:
        self._loop = loop
        self._on_error = on_error
        self._thread = ThreadPoolExecutor(1, "files")
        self._thread.submit(lambda: None)  # start the thread now, because starting it later would block the loop
        self._newest: dict[Path, int] = {}
        self._unsaved: set[Path] = set()
        self._failing: set[Path] = set()
        self._waiting: list[Callable[[bool], None]] = []
        self._closed = False

    def write(self, path: Path, data: bytes, done: Callable[[], None] | None = None, mode: int = 0o600) -> None:
        """Queue a write. `done` is called from the loop once the data is on disk.

        If the write fails and a newer write to the same file replaces it, `done` is never called.
        """
        if self._closed:  # requested by the callback of the last write; the loop is no longer running
            with contextlib.suppress(OSError):
                write_durably(path, data, mode)
            return
        number = self._newest.get(path, 0) + 1
        self._newest[path] = number
        self._unsaved.add(path)
        self._submit(path, data, done, mode, number)

    def notify_when_saved(self, done: Callable[[bool], None]) -> None:
        """Call `done(True)` once all queued writes are on disk, or `done(False)` if a file cannot be written."""
        self._waiting.append(done)
        self._notify_waiting()

    def _notify_waiting(self) -> None:
        if self._failing or not self._unsaved:
            waiting, self._waiting = self._waiting, []
            for done in waiting:
                done(not self._failing)

    def _submit(self, path: Path, data: bytes, done: Callable[[], None] | None, mode: int, number: int) -> None:
        def work() -> None:
            try:
                write_durably(path, data, mode)
            except OSError as error:
                report(failed, error.strerror or str(error))
            else:
                report(written)

        def report(callback: Callable[..., None], *arguments: str) -> None:
            with contextlib.suppress(RuntimeError):  # the loop is closed, because the start has failed
                self._loop.call_soon_threadsafe(callback, *arguments)

        def written() -> None:
            if done is not None:
                done()  # may request the next write
            if self._newest[path] == number:
                self._unsaved.discard(path)
                self._failing.discard(path)
            self._notify_waiting()

        def failed(reason: str) -> None:
            self._on_error(path, reason)
            self._failing.add(path)
            self._notify_waiting()
            if not self._closed:
                self._loop.call_later(self.RETRY, again)

        def again() -> None:
            if not self._closed and self._newest[path] == number:
                self._submit(path, data, done, mode, number)

        log_failure(self._thread.submit(work))

    def close(self) -> None:
        """Finish the queued writes. This blocks until they are on disk."""
        self._closed = True
        self._thread.shutdown(wait=True)
