"""Queues changes on disk until they are recorded in the history database.

Recording a file version in the database updates two indexes and writes several pages twice. Appending the version to a
plain file is much cheaper. Under heavy write load, changes are therefore queued here, so that the history does not slow
down the writers.

Each `add` creates one file in the backlog's directory, named after the first revision in that file. The format is
described in docs/internals/store-format.md. The files are not synced. A lost or damaged file causes a gap in the
history.
"""

from __future__ import annotations

import os
import shutil
import struct
import zlib
from collections import deque
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import msgpack

from cfs.io import files
from cfs.io.background import paced
from cfs.io.history_database import REST, HistoryBatch
from cfs.limits import INLINE_BYTES
from cfs.tree.chunked_bytes import ChunkedBytes
from cfs.tree.entries import Entry
from cfs.tree.operations import TreeChange

MAX_BYTES = 64 << 20
"""Maximum size of all files. They also take at most an eighth of the disk space that is available."""
MAX_FILES = 60
"""Maximum number of files. It limits the number of small versions for which a reader or the shutdown has to wait."""
_MAGIC = b"CLUSTHIS\x01"
_CRC = struct.Struct("!I")
_BATCH, _VERSION, _MOVE = range(3)
_ITEM_BYTES = 80  # the most that an item needs in addition to its paths and its content


class HistoryBacklog:
    """A queue of changes in a directory. Its methods block and raise OSError. Only one thread at a time may use it."""

    def __init__(self, directory: Path) -> None:
        """Open the backlog, including any changes left by an earlier process. The directory is created on demand."""
        self._directory = directory
        self._files = deque((path, path.stat().st_size) for path in sorted(directory.glob("*.changes")))

    def __bool__(self) -> bool:
        return bool(self._files)

    def room(self) -> int:
        """Return the number of bytes that may still be added. It is negative if the backlog must shrink first."""
        if len(self._files) >= MAX_FILES:
            return -1
        used = sum(size for _, size in self._files)
        return min(MAX_BYTES, (used + shutil.disk_usage(self._directory.parent).free) // 8) - used

    def add(self, batches: Sequence[HistoryBatch]) -> None:
        """Append changes to the backlog. They must be newer than the changes that are already queued."""
        self._directory.mkdir(mode=0o700, exist_ok=True)
        path = self._directory / f"{batches[0].first:020d}.changes"
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        try:
            size = crc = 0
            for part in _encode(batches):
                files.write(fd, part, size)
                size, crc = size + len(part), zlib.crc32(part, crc)
                # Start writing now. Later, the kernel would write all files at once, and the log would have to wait.
                os.posix_fadvise(fd, 0, size, os.POSIX_FADV_DONTNEED)
            files.write(fd, _CRC.pack(crc), size)
        except BaseException:
            path.unlink()
            raise
        finally:
            os.close(fd)
        self._files.append((path, size + _CRC.size))

    def oldest(self) -> list[HistoryBatch]:
        """Return the changes in the oldest file, or [] if the file is missing, damaged or in an unknown format."""
        try:
            data = memoryview(self._files[0][0].read_bytes())
        except OSError:
            return []
        body, check = data[: -_CRC.size], data[-_CRC.size :]
        if body[: len(_MAGIC)] != _MAGIC or _CRC.pack(zlib.crc32(body)) != check:
            return []
        return _decode(body[len(_MAGIC) :])

    def remove_oldest(self) -> None:
        """Remove the oldest backlog file.

        If the backlog is now empty, sync its directory, so that removed files cannot reappear after a crash. This
        matters because the history may later be rewound, which reuses the revision numbers in those files.
        """
        self._files[0][0].unlink(missing_ok=True)
        self._files.popleft()
        if not self._files and self._directory.exists():
            files.sync_path(self._directory)


def size_of(batches: Sequence[HistoryBatch]) -> int:
    """Estimate how many bytes these changes would take up in the backlog."""
    size = sum(_ITEM_BYTES + len(entry.path) + entry.size for batch in batches for _, entry in paced(batch.replaced))
    moves = (move for batch in batches for move in batch.moves)
    return size + sum(_ITEM_BYTES + len(move.path) + len(move.to or "") for move in paced(moves))


def _encode(batches: Sequence[HistoryBatch]) -> Iterator[bytes]:
    """Yield the content of a backlog file in chunks of about INLINE_BYTES, excluding the checksum."""
    pack = msgpack.Packer().pack
    parts, size = [_MAGIC], 0
    for item in paced(_items_of(batches), REST):
        parts.append(part := pack(item))
        size += len(part)
        if size >= INLINE_BYTES:
            yield b"".join(parts)
            parts, size = [], 0
    yield b"".join(parts)


def _items_of(batches: Sequence[HistoryBatch]) -> Iterator[object]:
    """Yield the items to write to a backlog file.

    The content of a large file is split into several items, because copying it all at once would block other threads.
    """
    for batch in batches:
        yield _BATCH, batch.first, batch.last
        for until, one in batch.replaced:
            data = one.data
            for start in range(INLINE_BYTES, len(data), INLINE_BYTES):
                yield data[start - INLINE_BYTES : start]
            end = data[max(0, len(data) - 1) // INLINE_BYTES * INLINE_BYTES :]
            yield _VERSION, until, one.path, one.type, end, one.revision, one.created, one.mtime, one.writer
        for move in batch.moves:
            yield _MOVE, move.revision, move.op, move.path, move.to, move.writer, move.time


def _decode(data: memoryview) -> list[HistoryBatch]:
    batches: list[HistoryBatch] = []
    parts: list[bytes] = []  # of the next version's content
    for item in paced(_unpack(data)):
        if isinstance(item, bytes):
            parts.append(item)
        elif item[0] == _BATCH:
            batches.append(HistoryBatch(item[1], item[2]))
        elif item[0] == _MOVE:
            batches[-1].moves.append(TreeChange(*item[1:]))
        else:
            _, until, path, kind, end, revision, created, mtime, writer = item
            content = ChunkedBytes([*parts, end]) if parts else end
            batches[-1].replaced.append((until, Entry(path, kind, content, revision, created, mtime, writer, 0)))
            parts = []
    return batches


def _unpack(data: memoryview) -> Iterator[Any]:
    unpacker = msgpack.Unpacker()
    for start in range(0, len(data), INLINE_BYTES):
        unpacker.feed(data[start : start + INLINE_BYTES])
        yield from unpacker
