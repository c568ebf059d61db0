"""Records the changes that this node applies to the tree, so that earlier versions of files can be shown and restored.

The event loop only collects changes. A worker thread writes them to the history database (cfs/io/history_database.py).
Each write wears the disk, so a few changes wait up to MAX_DELAY; after a crash, the log repeats them. Under heavy write
load, changes are queued in a backlog (cfs/io/history_backlog.py) until the load drops or the history is read. The store
never waits for the history and does not depend on it. If files are overwritten too fast to be recorded, or if recording
fails, the history reports a gap.

    history = History(path, log)
    history.start(loop, revision, loaded)    # after the store has been loaded
    history.on_tree_changed(event)
    history.flush()                          # before a checkpoint shortens the log
    history.stop()                           # on the event loop
    history.close()                          # blocking; writes the collected changes first
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import shutil
import sqlite3
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import TypeVar

from cfs.events import TreeChanged, TreeReplaced
from cfs.io.background import lower_priority
from cfs.io.history_backlog import HistoryBacklog, size_of
from cfs.io.history_database import HistoryBatch, HistoryDatabase, PastChange
from cfs.tree.entries import Entry
from cfs.tree.operations import TreeChange
from transport.core import Log
from transport.errors import Refused
from transport.io.failures import log_failure
from transport.io.repeat import Repeater

_T = TypeVar("_T")
HISTORY = "history.db"
"""The file's name in the store's directory."""
_ERRORS = (sqlite3.Error, OSError, UnicodeDecodeError)
"""The last one is raised for a damaged schema."""
_DISK_ERRORS = (
    sqlite3.SQLITE_PERM,
    sqlite3.SQLITE_BUSY,
    sqlite3.SQLITE_LOCKED,
    sqlite3.SQLITE_NOMEM,
    sqlite3.SQLITE_READONLY,
    sqlite3.SQLITE_IOERR,
    sqlite3.SQLITE_FULL,
    sqlite3.SQLITE_CANTOPEN,
    sqlite3.SQLITE_PROTOCOL,
)
"""SQLite's errors that do not mean that the file is damaged."""
INTERVAL = 1.0  # seconds between two looks at the collected changes
MAX_DELAY = 45
"""Intervals for which changes wait at most, while together they stay within the following limits of one."""
MAX_OVERWRITTEN = 4 << 20
"""Bytes of overwritten content recorded in one INTERVAL. Removed files are always recorded."""
MAX_VERSIONS = 2000
"""Overwritten versions recorded in one INTERVAL."""
BUSY_CHANGES = 100
"""With more changes than this in one INTERVAL, they wait in the backlog."""
_CLOSING = 3.0  # seconds for recording the backlog at shutdown; the next start records the rest


class History:
    """The change history of one node's tree. `close` is the only method that blocks."""

    def __init__(self, path: Path, log: Log) -> None:
        self._path = path
        self._log = log
        self._worker = ThreadPoolExecutor(1, "history")
        self._worker.submit(lambda: None)  # without a job, the executor has no thread
        self._database: HistoryDatabase | None = None
        self._backlog: HistoryBacklog | None = None
        self._failed = False
        self._batches: list[HistoryBatch] = []
        self._bytes = self._versions = 0  # overwritten in this interval
        self._waited = 0  # intervals since the last write
        self._revision = 0  # of the tree
        self._interval_revision = 0  # the tree's revision when this interval began
        self._writes: Repeater | None = None  # runs from a change until everything is recorded
        self._writing: Future[None] | None = None

    def start(self, loop: asyncio.AbstractEventLoop, revision: int | None, loaded: Sequence[TreeChanged]) -> None:
        """Start recording changes to the tree.

        revision: the tree's revision; None if the store is damaged or missing and is going to be replaced.
        loaded:   the changes that were replayed from the log at startup. After a crash, the history may lack the last
                  few of them.
        """
        self._loop = loop
        self._revision = self._interval_revision = revision or 0
        batches = [self._batch_of(event) for event in loaded]

        def resume(database: HistoryDatabase) -> None:
            self._record_backlog(database)
            _record(database, batches)
            if revision is not None:
                database.resume(revision)
            database.prune(int(time.time()))

        self._run(resume)

    def on_tree_changed(self, event: TreeChanged) -> None:
        """Collect one operation's changes, to be written to the history later."""
        changes = event.changes
        self._revision = changes[-1].revision
        moves = _moves_of(event)
        if event.replaced and not (moves and any(change.op == "rm" for change in moves)):
            if self._bytes > MAX_OVERWRITTEN or self._versions > MAX_VERSIONS:
                return  # the next change is recorded after a gap
            for _, entry in event.replaced:
                self._versions += 1
                self._bytes += entry.size
        last = self._batches[-1] if self._batches else None
        if last is not None and last.last + 1 == changes[0].revision:
            last.last = self._revision
            last.replaced += event.replaced
            last.moves += moves
        else:
            self._batches.append(self._batch_of(event))
        if self._writes is None:
            self._writes = Repeater(self._loop)
            self._writes.every(INTERVAL, self._on_timer)

    def _batch_of(self, event: TreeChanged) -> HistoryBatch:
        changes = event.changes
        return HistoryBatch(changes[0].revision, changes[-1].revision, list(event.replaced), _moves_of(event))

    def on_tree_replaced(self, event: TreeReplaced, revision: int, entries: Mapping[str, Entry]) -> None:
        """Record the difference between the previous tree and the one that has replaced it."""
        self.flush()
        self._revision = self._interval_revision = revision
        now = int(time.time())

        def replace(database: HistoryDatabase) -> None:
            self._record_backlog(database)
            database.replace_tree(event.revision, event.entries, revision, entries, now)

        self._run(replace)

    def _on_timer(self) -> None:
        if self._writing is not None and not self._writing.done():  # the disk is slow
            return
        busy = self._is_busy()
        self._waited += 1
        if self._batches and not (busy or self._backlog) and self._may_wait():
            self._begin_interval()
            return
        self.flush()
        if busy:
            return
        if self._backlog:
            self._writing = self._run(partial(self._record_backlog, seconds=INTERVAL / 2, rests=True))
        else:
            self.stop()

    def _is_busy(self) -> bool:
        return self._revision - self._interval_revision > BUSY_CHANGES

    def _may_wait(self) -> bool:
        if self._waited >= MAX_DELAY or self._revision - self._batches[0].first >= BUSY_CHANGES:
            return False
        if sum(len(batch.replaced) for batch in self._batches) > MAX_VERSIONS:
            return False
        return sum(entry.size for batch in self._batches for _, entry in batch.replaced) <= MAX_OVERWRITTEN

    def _begin_interval(self) -> None:
        self._interval_revision = self._revision
        self._bytes = self._versions = 0

    def flush(self) -> None:
        """Start writing the collected changes now."""
        busy = self._is_busy()
        self._begin_interval()
        batches, self._batches, self._waited = self._batches, [], 0
        if batches:
            self._writing = self._run(partial(self._write, batches, busy))

    def stop(self) -> None:
        """Stop the periodic writes. If `close` will run on another thread, call this on the event loop first."""
        if self._writes is not None:
            self._writes.stop()
            self._writes = None

    def close(self) -> None:
        """Write the collected changes and the backlog to the database, then close the database. This call blocks."""
        self.stop()
        self.flush()
        self._run(partial(self._record_backlog, seconds=_CLOSING))
        log_failure(self._worker.submit(self._close_database))
        self._worker.shutdown()

    # --- reading -------------------------------------------------------------------------------------------------

    async def log(
        self, path: str, live: Collection[Entry], limit: int, show: Callable[[PastChange], PastChange | None]
    ) -> list[PastChange]:
        """See HistoryDatabase.log."""
        return await self._read(lambda database: database.log(path, live, limit, show))

    async def at(self, path: str, revision: int, live: Collection[Entry], after: str) -> tuple[list[Entry], bool]:
        """See HistoryDatabase.at."""
        return await self._read(lambda database: database.at(path, revision, live, after))

    async def _read(self, read: Callable[[HistoryDatabase], _T]) -> _T:
        self.flush()
        revision = self._revision

        def read_at_revision(database: HistoryDatabase) -> _T:
            self._record_backlog(database)
            database.latest = revision
            return read(database)

        try:
            return await asyncio.wrap_future(self._worker.submit(partial(self._call, read_at_revision)))
        except _ERRORS as error:
            raise Refused(f"cannot read the history of /etc/pve: {error}") from None

    # --- the worker thread ---------------------------------------------------------------------------------------

    def _write(self, batches: list[HistoryBatch], busy: bool, database: HistoryDatabase) -> None:
        """Write changes to the history database, or queue them in the backlog.

        They are queued if the tree is changing rapidly (`busy`), or if the backlog already contains changes.
        """
        backlog = self._open_backlog()
        if busy or backlog:
            size = size_of(batches)
            while backlog and size > backlog.room():
                self._record_oldest(database)
            if size <= backlog.room():
                backlog.add(batches)
                return
        _record(database, batches)

    def _record_backlog(self, database: HistoryDatabase, seconds: float = math.inf, rests: bool = False) -> None:
        """Move changes from the backlog to the database, stopping after roughly `seconds`.

        rests: True to pause often and leave the CPU to other programs. Use it unless a reader or a shutdown is waiting.
        """
        end = time.monotonic() + seconds
        while self._open_backlog() and time.monotonic() < end:
            self._record_oldest(database, rests)

    def _record_oldest(self, database: HistoryDatabase, rests: bool = True) -> None:
        backlog = self._open_backlog()
        _record(database, backlog.oldest(), rests)
        backlog.remove_oldest()

    def _open_backlog(self) -> HistoryBacklog:
        if self._backlog is None:
            self._backlog = HistoryBacklog(_backlog_of(self._path))
        return self._backlog

    def _run(self, write: Callable[[HistoryDatabase], None]) -> Future[None]:
        return log_failure(self._worker.submit(partial(self._try, write)))

    def _try(self, write: Callable[[HistoryDatabase], None]) -> None:
        """Call `write` with the database. If the call fails, its changes are lost, and the next write records a gap."""
        try:
            self._call(write)
        except _ERRORS as error:
            if not self._failed:
                text = f"history: cannot record changes to files: {error}"
                self._loop.call_soon_threadsafe(self._log.warning, text)
            self._failed = True
        else:
            self._failed = False

    def _call(self, action: Callable[[HistoryDatabase], _T]) -> _T:
        """Call `action` with the history database, opening the database first if necessary.

        If the database turns out to be damaged or in an unknown format, delete it.
        """
        try:
            if self._database is None:
                if not self._path.exists():  # an operator may have deleted it
                    _remove_backlog(self._path)
                self._database = HistoryDatabase(self._path)
            with lower_priority():
                return action(self._database)
        except _ERRORS as error:
            self._close_database()
            self._backlog = None
            _remove_backlog(self._path)  # it could fill the disk, or outlast a failed change of the revisions
            code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_CORRUPT)  # Python itself reports invalid UTF-8
            if not isinstance(error, OSError) and code & 0xFF not in _DISK_ERRORS:
                remove_history(self._path)
            raise

    def _close_database(self) -> None:
        if self._database is not None:
            with contextlib.suppress(sqlite3.Error):
                self._database.close()
            self._database = None


def _moves_of(event: TreeChanged) -> list[TreeChange]:
    return [change for change in event.changes if change.op in ("mv", "rm")]


def _record(database: HistoryDatabase, batches: Sequence[HistoryBatch], rests: bool = True) -> None:
    now = int(time.time())
    for batch in batches:
        database.write(batch, now, rests)


def _backlog_of(path: Path) -> Path:
    return path.with_name(f"{path.name}-backlog")


def _remove_backlog(path: Path) -> None:
    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(_backlog_of(path))


def remove_history(path: Path) -> None:
    """Delete a history database, along with its backlog and SQLite's auxiliary files."""
    _remove_backlog(path)
    for suffix in ("", "-wal", "-shm"):
        path.with_name(path.name + suffix).unlink(missing_ok=True)
