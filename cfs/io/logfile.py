"""Stores the log on disk in append-only segments. Each group of records takes one checksummed frame and one fsync.

A segment is a file named `<first index>.log`. Its header contains the log position that precedes its first record.
The header is followed by frames:

    4 bytes magic, u8 flags, u32 body length, u32 CRC-32 of everything that follows, u32 synced, u64 commit index, body
    body: the records, each as a u32 length and the data. If the CUT flag is set, the body starts with a u64 index.
    All previously written records above that index are then dropped

`synced` is the offset up to which the segment was known to be on disk when the frame was written. It distinguishes torn
writes from corruption. If a later frame's `synced` lies beyond a broken frame, the broken frame was once intact on disk
and has since been corrupted. In that case the log is damaged: its readable prefix is returned, and nothing is cut off.
Any other broken frame was torn by a crash. It is cut off, because it was never reported as durable.

While small frames are being appended, the last segment is padded with up to AHEAD_BYTES of zeros. New frames overwrite
this padding. An fsync then need not update the file's size or block allocation, so it takes half as long. When the log
is read, the padding looks like a torn frame.

Frames are never changed. Dropping a tail appends a CUT frame, and compaction removes whole segments from the front.
"""

from __future__ import annotations

import contextlib
import os
import struct
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from cfs.io import files
from cfs.log.records import LogPosition, LogRecord
from transport.codec import Reader
from transport.errors import WireError

SEGMENT_BYTES = 8 << 20  # size at which a new segment is started
RETAIN_RECORDS = 10_000  # records kept before the checkpoint, for members that are behind
RETAIN_BYTES = 8 << 20  # the same limit in bytes; the one reached first applies
UNSYNCED_BYTES = 1 << 20  # after more than this many bytes appended with `sync=False`, the next append runs an fsync
AHEAD_BYTES = 64 << 10
_PAGE = 4096

MAGIC = b"\xc7CL1"
FRAME = struct.Struct("!4sBIIIQ")
CHECKED_FROM = 13  # offset in the frame at which the checksummed part begins
_SEGMENT_MAGIC = b"CLUSTLOG\x01"
_U32 = struct.Struct("!I")
_U64 = struct.Struct("!Q")
_CUT = 1


@dataclass(slots=True)
class RecoveredLog:
    """The contents of a log, as read from disk.

    first:  the log position that precedes the first record.
    damage: a one-sentence description of the damage; empty if there is none.
    cuts:   the segments with a CUT frame that drops records from earlier segments. Maps each such segment's first index
            to the lowest index to which it truncates the log.
    torn:   True if the last segment ends with a broken frame, possibly left by a crash.
    """

    first: LogPosition
    records: list[LogRecord]
    commit_index: int
    damage: str = ""
    cuts: dict[int, int] = field(default_factory=dict)
    torn: bool = False

    @property
    def end(self) -> LogPosition:
        return self.records[-1].position if self.records else self.first


@dataclass(slots=True)
class Frame:
    end: int
    synced: int
    commit_index: int
    cut: int | None
    records: list[LogRecord]


@dataclass(slots=True)
class _Segment:
    path: Path
    first: int  # index of its first record
    size: int
    seed: int  # CRC-32 of the header
    refers_back_to: int  # lowest index to which a CUT in this segment truncates; the log must reach back to it


def _segment_head(after: LogPosition) -> tuple[bytes, int]:
    body = _SEGMENT_MAGIC + after.encode()
    seed = zlib.crc32(body)
    return body + _U32.pack(seed), seed


HEAD_BYTES = len(_segment_head(LogPosition())[0])


def encode_frame(
    records: Sequence[LogRecord], seed: int, synced: int, commit_index: int, cut: int | None = None
) -> bytes:
    """Return one encoded frame.

    seed: CRC-32 of the segment's header.
    """
    parts = [b"" if cut is None else _U64.pack(cut)]
    for record in records:
        data = record.encode()
        parts += (_U32.pack(len(data)), data)
    body = b"".join(parts)
    flags = 0 if cut is None else _CUT
    tail = struct.pack("!IQ", synced, commit_index) + body
    return struct.pack("!4sBII", MAGIC, flags, len(body), zlib.crc32(tail, seed ^ flags)) + tail


def read_head(data: bytes | bytearray) -> tuple[LogPosition, int] | None:
    """Parse a segment header. Return None if it is damaged.

    Otherwise, return the log position that precedes the segment's first record, and the header's CRC-32.
    """
    head = bytes(data[: HEAD_BYTES - 4])
    if _U32.pack(zlib.crc32(head)) != data[HEAD_BYTES - 4 : HEAD_BYTES]:
        return None
    return LogPosition.read(Reader(head, len(_SEGMENT_MAGIC))), zlib.crc32(head)


def read_frame(data: bytes | bytearray, start: int, seed: int | None) -> Frame | None:
    """Return the frame at `start`, or None if it is incomplete or broken. Without a seed, its CRC is not checked."""
    if len(data) - start < FRAME.size:
        return None
    magic, flags, length, check, synced, commit = FRAME.unpack_from(data, start)
    end = start + FRAME.size + length
    if magic != MAGIC or end > len(data):
        return None
    if seed is not None and zlib.crc32(memoryview(data)[start + CHECKED_FROM : end], seed ^ flags) != check:
        return None
    reader = Reader(memoryview(data)[start + FRAME.size : end])
    try:
        cut = reader.u64() if flags & _CUT else None
        records = []
        while reader.left:
            records.append(LogRecord.decode(reader.raw(reader.u32())))
    except WireError:
        return None
    return Frame(end, synced, commit, cut, records)


def is_corrupt(data: bytes | bytearray, broken: int, seed: int) -> bool:
    """Return True if a later valid frame proves that the frame at offset `broken` was once intact on disk."""
    at = data.find(MAGIC, broken + 1)
    while at >= 0:
        frame = read_frame(data, at, seed)
        if frame is not None and frame.synced > broken:
            return True
        at = data.find(MAGIC, at + 1)
    return False


def _segments(directory: Path) -> list[_Segment]:
    found: list[_Segment] = []
    for path in sorted(path for path in directory.glob("*.log") if path.stem.isdigit()):
        with path.open("rb") as file:
            seed = zlib.crc32(file.read(HEAD_BYTES - 4))
        found.append(_Segment(path, int(path.stem), path.stat().st_size, seed, int(path.stem) - 1))
    return found


def read_log(directory: Path) -> tuple[RecoveredLog, int]:
    """Return all readable records, and the size to which the last segment must be truncated.

    A size of -1 means that the last segment has an incomplete header and must be removed. Nothing is changed on disk.
    Raises OSError, in particular FileNotFoundError if there are no segments.
    """
    segments = _segments(directory)
    if not segments:
        raise FileNotFoundError(f"{directory}: no log segments")
    found: RecoveredLog | None = None
    keep = -1
    for number, segment in enumerate(segments):
        last = number == len(segments) - 1
        data = segment.path.read_bytes()
        if (head := read_head(data)) is None:
            if found is not None and last and len(data) <= HEAD_BYTES:
                return found, -1  # a crash interrupted the creation of this segment; it was empty
            damage = f"{segment.path.name}: the header is damaged"
            return _damaged(found, damage), keep
        after, seed = head
        if found is None:
            found = RecoveredLog(after, [], after.index)
        elif found.end != after:
            return _damaged(found, f"{segment.path.name}: does not follow the previous segment"), keep
        keep, sound = _read_frames(found, data, seed, after.index)
        if not sound and not last and found.cuts.get(segment.first, after.index) < found.first.index:
            found = None  # a crash interrupted `compact`, which had removed the records to which the CUT refers
            continue
        if not sound:
            damage = f"{segment.path.name}: the next record does not follow index {found.end.index}"
            return _damaged(found, damage), keep
        if keep < len(data) and (not last or is_corrupt(data, keep, seed)):
            damage = f"{segment.path.name}: checksum does not match at byte {keep}, after index {found.end.index}"
            return _damaged(found, damage), keep
        found.torn = bool(data[keep:].strip(b"\0"))
    assert found is not None
    found.commit_index = min(found.commit_index, found.end.index)
    return found, keep


def _read_frames(found: RecoveredLog, data: bytes, seed: int, begins: int) -> tuple[int, bool]:
    """Add the records in one segment's frames to `found`.

    Return the offset after the last valid frame, and whether all records are in sequence.

    begins: the log index that precedes the segment's first record.
    """
    at = HEAD_BYTES
    while at < len(data) and (frame := read_frame(data, at, seed)) is not None:
        if frame.cut is not None:
            if frame.cut < found.cuts.get(begins + 1, begins):
                found.cuts[begins + 1] = frame.cut
            if not found.first.index <= frame.cut <= found.end.index:
                return at, False
            del found.records[frame.cut - found.first.index :]
        end = found.end
        for record in frame.records:
            if not record.follows(end):
                return at, False
            found.records.append(record)
            end = record.position
        found.commit_index = max(found.commit_index, frame.commit_index)
        at = frame.end
    return at, True


def _damaged(found: RecoveredLog | None, damage: str) -> RecoveredLog:
    found = found or RecoveredLog(LogPosition(), [], 0)
    return RecoveredLog(found.first, found.records, min(found.commit_index, found.end.index), damage)


class LogFile:
    """The log of one generation, open for appending. After an OSError, only `repair` and `close` may be called.

    end:        the position of the last record reported as appended.
    synced_end: the position of the last record on disk.
    """

    def __init__(self, directory: Path, segments: list[_Segment], end: LogPosition, commit_index: int) -> None:
        self.end = end
        self.commit_index = commit_index
        self._directory = directory
        self._segments = segments
        self._unsynced: list[LogRecord] = []  # appended with sync=False since the last fsync
        self._unsynced_bytes = 0
        self.synced_end = end
        self._fd = os.open(segments[-1].path, os.O_WRONLY)
        self._size = self._synced = segments[-1].size
        self._zeros_end = 0  # the end of the zeros after the last frame; there are none if it is not above `_size`

    @classmethod
    def create(cls, directory: Path, after: LogPosition) -> LogFile:
        """Create an empty log that starts after the position `after`.

        The directory entries of the log's files are on disk when this returns.
        """
        directory.mkdir(mode=0o700, exist_ok=True)
        segment = cls._new_segment(directory, after)
        return cls(directory, [segment], after, after.index)

    @classmethod
    def open(cls, directory: Path, read: tuple[RecoveredLog, int] | None = None) -> tuple[LogFile | None, RecoveredLog]:
        """Open a log, and cut off any torn frame at its end. Raises OSError.

        Return the LogFile and the log's contents. If the log is damaged, the LogFile is None.

        read: the result of `read_log`, if the caller already has it.
        """
        found, keep = read or read_log(directory)
        if found.damage:
            return None, found
        segments = _segments(directory)
        if keep < 0:
            segments.pop().path.unlink()
            files.sync_path(directory)
        elif keep < segments[-1].size:
            os.truncate(segments[-1].path, keep)
            files.sync_path(segments[-1].path)
            segments[-1].size = keep
        for segment in segments:
            segment.refers_back_to = found.cuts.get(segment.first, segment.refers_back_to)
        return cls(directory, segments, found.end, found.commit_index), found

    def append(self, records: Sequence[LogRecord], commit_index: int = 0, sync: bool = True) -> None:
        """Append these records, which must follow `end`, as one frame.

        sync: True to run an fsync, which covers everything written since the last one.
        """
        self.commit_index = max(self.commit_index, commit_index)
        if records:  # the marker can only prove that a segment existed if it has records
            self._start_segment_if_full()
        frame = self._frame(records)
        self._write(frame)
        if sync and records and self._size > self._zeros_end and len(frame) < 2 * _PAGE:
            self._write_zeros()
        end = records[-1].position if records else self.end
        if sync or self._unsynced_bytes > UNSYNCED_BYTES:
            self._sync(end)
        else:
            self._unsynced += records
            self._unsynced_bytes += sum(len(record.body) for record in records)
        self.end = end

    @property
    def newest_segment(self) -> int:
        """The index of the first record of the last segment."""
        return self._segments[-1].first

    def sync(self) -> None:
        """Flush everything appended with sync=False to disk."""
        self._sync(self.end)

    def truncate(self, after: LogPosition) -> None:
        """Drop the records after this position, which must be in the log."""
        self._sync(self.end)
        self._write(self._frame((), cut=after.index))
        self._segments[-1].refers_back_to = min(self._segments[-1].refers_back_to, after.index)
        self._sync(after)
        self.end = after

    def read(self) -> RecoveredLog:
        """Read the whole log back from disk."""
        return read_log(self._directory)[0]

    def compact(self, index: int) -> None:
        """Remove the old segments that are no longer needed, given that the database is up to date through `index`.

        At least RETAIN_RECORDS records or RETAIN_BYTES bytes are kept for members that have fallen behind.
        """
        for number in range(len(self._segments) - 1, 0, -1):
            kept = self._segments[number:]
            first, size = kept[0].first, sum(segment.size for segment in kept)
            # If a CUT refers to an index in an earlier segment, all segments from there on are needed to read it.
            self_contained = min(segment.refers_back_to for segment in kept) >= first - 1
            if self_contained and first <= index + 1 and (index + 1 - first >= RETAIN_RECORDS or size >= RETAIN_BYTES):
                break
        else:
            return
        while self._segments[0].first < first:
            self._segments.pop(0).path.unlink()
            files.sync_path(self._directory)

    def repair(self) -> None:
        """Make the log usable again after a disk error. Raises OSError.

        Cut off everything that had not been synced. Then rewrite any removed records that had already been reported as
        appended.
        """
        again = self._unsynced
        for stray in set(self._directory.glob("*.log")) - {segment.path for segment in self._segments}:
            stray.unlink()  # incomplete; a later segment may need its name
        os.ftruncate(self._fd, self._synced)
        self._size, self._zeros_end = self._synced, 0
        self.end = self.synced_end
        if again:
            self._write(self._frame(again))
        files.sync(self._fd)
        self.end = again[-1].position if again else self.end
        self._mark_synced(self.end)

    def close(self) -> None:
        with contextlib.suppress(OSError):  # otherwise, the next start cuts off the zeros
            self._cut_zeros()
        os.close(self._fd)

    def _write_zeros(self) -> None:
        """Pad the file with zeros after the last frame. Ignore errors such as a full disk: the frame stays valid."""
        self._zeros_end = (self._size + AHEAD_BYTES) // _PAGE * _PAGE
        with contextlib.suppress(OSError):
            # Have the kernel cache single pages. Otherwise, it would count each later append as a write of all zeros.
            os.ftruncate(self._fd, self._zeros_end)
            os.posix_fadvise(self._fd, self._size, 0, os.POSIX_FADV_WILLNEED)
            os.pwrite(self._fd, bytes(self._zeros_end - self._size), self._size)

    def _cut_zeros(self) -> None:
        """Truncate the segment file to remove the zero padding after its last frame."""
        if self._zeros_end > self._size:
            os.ftruncate(self._fd, self._size)
            self._zeros_end = 0

    def _write(self, data: bytes) -> None:
        files.write(self._fd, data, self._size)
        self._size += len(data)
        self._segments[-1].size = self._size

    def _frame(self, records: Sequence[LogRecord], cut: int | None = None) -> bytes:
        return encode_frame(records, self._segments[-1].seed, self._synced, self.commit_index, cut)

    def _sync(self, end: LogPosition) -> None:
        """Flush everything written so far to disk. `end` is the position of the last record written."""
        if self._synced < self._size:
            files.sync(self._fd)
            self._mark_synced(end)

    def _mark_synced(self, end: LogPosition) -> None:
        self._synced = self._size
        self.synced_end = end
        self._unsynced = []
        self._unsynced_bytes = 0

    def _start_segment_if_full(self) -> None:
        # After a CUT to an index before this segment, a new segment's name would not sort after this one's.
        if self._size < SEGMENT_BYTES or self.end.index < self._segments[-1].first:
            return
        self._sync(self.end)
        self._cut_zeros()  # in any but the last segment, they would count as damage
        files.sync(self._fd)  # even without zeros, because an earlier process may have cut them off
        segment = self._new_segment(self._directory, self.end)
        fd = os.open(segment.path, os.O_WRONLY)
        os.close(self._fd)
        self._fd = fd
        self._segments.append(segment)
        self._size = self._synced = segment.size
        self._zeros_end = 0

    @staticmethod
    def _new_segment(directory: Path, after: LogPosition) -> _Segment:
        path = directory / f"{after.index + 1:020d}.log"
        head, seed = _segment_head(after)
        files.write_new(path, head)
        files.sync_path(directory)
        return _Segment(path, after.index + 1, len(head), seed, after.index)


def write_segment(path: Path, after: LogPosition, records: Iterable[LogRecord]) -> None:
    """Write quarantined records to a file in the segment format."""
    head, seed = _segment_head(after)
    files.write_new(path, head + encode_frame(list(records), seed, 0, 0))
