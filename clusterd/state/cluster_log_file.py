"""Keeps a copy of the cluster log on this node's disk, so that it survives when all nodes lose power at once.

The file `clusterlog` in the state directory is a sequence of records: u32 size, then a message with log entries as
nodes send it to each other (cfs/node_status/messages.py), with a checksum. New entries are appended and synced once a
second by a worker thread. When more than half of the file is obsolete, it is replaced by a new one.

Damaged records are skipped. An incomplete or damaged log is never an error: the other nodes send what is missing.

    file = ClusterLogFile(path, node_status, log)
    file.load()                # blocking, before the node starts
    file.start(loop)
    file.append(node, entry)   # never blocks
    file.close()               # blocking; writes the collected entries first
"""

from __future__ import annotations

import asyncio
import os
import struct
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import BinaryIO

from cfs.node_status import messages
from cfs.node_status.cluster_log import ClusterLogEntry
from cfs.node_status.messages import LogEntries
from cfs.node_status.service import NodeStatus
from transport.checksum import append_checksum, strip_checksum
from transport.core import Log
from transport.errors import WireError
from transport.ids import NodeId
from transport.io.files import write_durably

NAME = "clusterlog"
"""The file's name in the state directory."""
INTERVAL = 1.0
"""Seconds between writes. After a power cut of all nodes, at most these last entries are missing."""
RETRY = 60.0
"""Seconds after which a failed write is repeated."""
SLACK = 256 << 10
"""Bytes by which the file may exceed twice the size of the log."""
MAX_UNSAVED = 10_000
"""Maximum number of new entries that wait for a slow disk. Beyond it, the whole file is replaced."""
MAX_RECORD = 256 << 10  # far more than a message with entries
_SIZE = struct.Struct("!I")


class ClusterLogFile:
    """The file with the cluster log. Before `start` and after `close`, new entries are ignored."""

    def __init__(self, path: Path, status: NodeStatus, log: Log) -> None:
        self._path = path
        self._status = status
        self._log = log
        self._loop: asyncio.AbstractEventLoop | None = None
        self._new: list[LogEntries] = []
        self._bytes = 0  # size of the file
        self._incomplete = True  # the file must be replaced, because it is missing, damaged or lacks entries
        self._timer: asyncio.TimerHandle | None = None
        self._writing: Future[int] | None = None
        self._failing = False

    def load(self) -> None:
        """Load the cluster log entries from the file, skipping any that cannot be read."""
        try:
            with self._path.open("rb") as file:
                self._incomplete = not self._restore(file)
                self._bytes = file.tell()
        except FileNotFoundError:
            return
        except OSError as error:
            self._log.warning(f"cluster log: cannot read {self._path}: {error.strerror}")
            return
        if self._incomplete:  # normal after a power cut
            self._log.info(f"cluster log: {self._path} was damaged; the other nodes send what is missing")

    def _restore(self, file: BinaryIO) -> bool:
        """Restore all records that are intact. Return False if any of them is damaged."""
        intact = True
        for record in _read_records(file):
            try:
                message = messages.decode(strip_checksum(record))
                if isinstance(message, LogEntries):
                    self._status.restore_log(message)
            except WireError:
                intact = False
        return intact

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        """Start writing new cluster log entries to the file."""
        self._loop = loop
        self._worker = ThreadPoolExecutor(1, "clusterlog")
        self._worker.submit(lambda: None)  # without a job, the executor has no thread

    def append(self, node: NodeId, entry: ClusterLogEntry) -> None:
        """Queue a new entry, to be written to disk within INTERVAL seconds."""
        if self._loop is None:
            return
        self._new.append(LogEntries(node, 0, [entry.encode()]))
        if len(self._new) > MAX_UNSAVED:
            self._new.clear()
            self._incomplete = True
        self._schedule(INTERVAL)

    def _schedule(self, delay: float) -> None:
        if self._timer is None and self._loop is not None:
            self._timer = self._loop.call_later(delay, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if self._writing is not None:  # a slow disk
            self._schedule(INTERVAL)
        else:
            self._write_collected()

    def _write_collected(self) -> None:
        assert self._loop is not None
        new, self._new = self._new, []
        used = sum(log.size for log in self._status.log.node_logs.values())
        replace = self._incomplete or self._writing is not None or self._bytes > 2 * used + SLACK
        self._incomplete = False
        write, saved = (_replace, self._status.saved_log()) if replace else (_append, new)
        loop, writing = self._loop, self._worker.submit(write, self._path, saved)
        self._writing = writing  # `_on_written` may reset it at once while `close` runs in another thread
        writing.add_done_callback(lambda done: loop.call_soon_threadsafe(self._on_written, done))

    def _on_written(self, writing: Future[int]) -> None:
        error, self._writing = writing.exception(), None
        if error is None:
            self._bytes = writing.result()
            self._failing = False
            return
        if not self._failing:
            bug = None if isinstance(error, OSError) else error
            self._log.warning(f"cluster log: cannot write {self._path}: {error}; retrying every minute", exc_info=bug)
        self._failing = self._incomplete = True
        self._schedule(RETRY)

    def close(self) -> None:
        """Write the queued log entries to disk and stop the worker thread. Blocks until this is done."""
        if self._loop is None:
            return
        if self._timer is not None:
            self._timer.cancel()
            self._write_collected()
        self._loop = None
        self._worker.shutdown()


def _read_records(file: BinaryIO) -> Iterator[bytes]:
    """Yield the records of the cluster log file. If the file is damaged, the last record is empty or incomplete."""
    while head := file.read(_SIZE.size):
        size = int.from_bytes(head, "big") if len(head) == _SIZE.size else 0
        if not 0 < size <= MAX_RECORD:
            yield b""
            return
        yield file.read(size)


def _encode(saved: list[LogEntries]) -> bytes:
    records = (append_checksum(messages.encode(message)) for message in saved)
    return b"".join(_SIZE.pack(len(record)) + record for record in records)


def _append(path: Path, new: list[LogEntries]) -> int:
    """Append entries to the file. Return its new size. Raises OSError."""
    handle = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
    try:
        view = memoryview(_encode(new))
        while view:
            view = view[os.write(handle, view) :]
        os.fdatasync(handle)
        return os.fstat(handle).st_size
    finally:
        os.close(handle)


def _replace(path: Path, saved: list[LogEntries]) -> int:
    """Replace the cluster log file with one that contains `saved`, and return the new file's size. Raises OSError."""
    data = _encode(saved)
    write_durably(path, data)
    return len(data)
