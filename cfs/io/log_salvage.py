"""Reads what remains of a damaged log (cfs/io/logfile.py). Nothing is changed on disk.

Unreadable frames are skipped. A single flipped bit in a frame or header is corrected, because the CRC-32 reveals its
position. Salvaged records are not trusted on their own: `LogRemains.following` verifies the chain hash of each one.
"""

from __future__ import annotations

import errno
import os
import zlib
from dataclasses import dataclass, field
from pathlib import Path

from cfs.io.logfile import CHECKED_FROM, FRAME, HEAD_BYTES, MAGIC, Frame, is_corrupt, read_frame, read_head
from cfs.log.records import START, LogPosition, LogRecord

_BLOCK = 4096
_CRC_OF_BYTE = [zlib.crc32(bytes([byte])) ^ zlib.crc32(b"\0") for byte in range(256)]
_UNDO = {crc >> 24: (crc << 8 & 0xFFFFFFFF) | byte for byte, crc in enumerate(_CRC_OF_BYTE)}
"""The highest byte of a CRC register -> the value that takes the register back by one byte."""


@dataclass(slots=True)
class LogRemains:
    """The readable parts of a damaged log.

    records:  the readable records in ascending order, possibly with gaps.
    end:      the position of the log's last record; None if an unreadable part may have contained later records.
    unproven: the indexes of the records whose frames were corrected or could not be checked.
    """

    records: list[LogRecord] = field(default_factory=list)
    commit_index: int = 0
    end: LogPosition | None = None
    unproven: set[int] = field(default_factory=set)

    def intact(self) -> list[LogRecord]:
        """Return the records that are verified, either by their frame's CRC or by their chain hash."""
        return [
            record
            for previous, record in zip([START, *(one.position for one in self.records)], self.records, strict=False)
            if record.index not in self.unproven or record.follows(previous)
        ]

    def following(self, position: LogPosition) -> list[LogRecord]:
        """Return the consecutive records after `position`, up to the first gap or wrong chain hash."""
        found = []
        for record in self.records:
            if record.index > position.index:
                if not record.follows(position):
                    break
                found.append(record)
                position = record.position
        return found

    def is_stale(self, records: list[LogRecord]) -> bool:
        """Return True if `records` are a misplaced copy of earlier records, rather than the log's continuation."""
        if not self.records or records[0].index > self.records[-1].index:
            return False
        return self.end is not None or records[-1] in self.records

    def drop_after(self, index: int) -> None:
        while self.records and self.records[-1].index > index:
            self.records.pop()


def salvage_log(directory: Path) -> LogRemains:
    """Return the readable parts of the log in `directory`, which need not exist. Raises OSError."""
    found = LogRemains()
    paths = sorted(path for path in directory.glob("*.log") if path.stem.isdigit())
    for path in paths:
        data = _read_blocks(path)
        if len(data) > HEAD_BYTES or path != paths[-1] or read_head(data):  # otherwise, it was being created
            _read_segment(found, data, last=path == paths[-1])
    return found


def _read_segment(found: LogRemains, data: bytearray, last: bool) -> None:
    head = read_head(data) or _correct_head(data)
    found.end, seed = head or (None, None)
    at = HEAD_BYTES
    while 0 <= at < len(data):
        frame = read_frame(data, at, seed)
        is_proven = frame is not None and seed is not None
        if frame is None and seed is not None:
            frame = _correct_frame(data, at, seed)
        if frame is None:
            if last and seed is not None and not is_corrupt(data, at, seed):
                return  # torn by a crash
            found.end, at = None, data.find(MAGIC, at + 1)
            continue
        if frame.cut is not None:
            found.drop_after(frame.cut)
            found.end = next((one.position for one in found.records[-1:] if one.index == frame.cut), None)
        if frame.records and found.is_stale(frame.records):
            found.end = None
        elif frame.records:
            found.drop_after(frame.records[0].index - 1)  # the frame that dropped them may be unreadable
            found.records += frame.records
            found.unproven.update(() if is_proven else (record.index for record in frame.records))
            found.end = frame.records[-1].position
        if seed is None:  # without the header, only the chain can verify the frames
            found.end = None
        else:
            found.commit_index = max(found.commit_index, frame.commit_index)
        at = frame.end


def _read_blocks(path: Path) -> bytearray:
    """Return the content of a file, with zeros for the blocks that the disk cannot read."""
    with path.open("rb", buffering=0) as file:
        data = bytearray(os.fstat(file.fileno()).st_size)
        for start in range(0, len(data), _BLOCK):
            try:
                block = os.pread(file.fileno(), _BLOCK, start)
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
            else:
                data[start : start + len(block)] = block
    return data


def _correct_head(data: bytearray) -> tuple[LogPosition, int] | None:
    """Parse a damaged segment header by correcting a single flipped bit. Return the result of `read_head`, or None."""
    for bit in range(8 * min(HEAD_BYTES, len(data))):
        head = data[:HEAD_BYTES]
        head[bit // 8] ^= 1 << bit % 8
        if found := read_head(head):
            return found
    return None


def _correct_frame(data: bytearray, start: int, seed: int) -> Frame | None:
    """Repair the frame at `start` by correcting a single flipped bit in `data`. Return the frame, or None."""
    if len(data) - start < FRAME.size:
        return None
    for bit in (*_find_flipped_bit(data, start, seed), *range(8 * start, 8 * (start + CHECKED_FROM))):
        data[bit // 8] ^= 1 << bit % 8
        if frame := read_frame(data, start, seed):
            return frame
        data[bit // 8] ^= 1 << bit % 8
    return None


def _find_flipped_bit(data: bytearray, start: int, seed: int) -> list[int]:
    """Find the single flipped bit that explains a frame's CRC error. Return [bit offset in `data`], or [] if none."""
    magic, flags, length, check, _, _ = FRAME.unpack_from(data, start)
    first, end = start + CHECKED_FROM, start + FRAME.size + length
    if magic != MAGIC or end > len(data):
        return []
    difference = zlib.crc32(data[first:end], seed ^ flags) ^ check
    for position in range(end - 1, first - 1, -1):
        difference = (difference << 8 & 0xFFFFFFFF) ^ _UNDO[difference >> 24]
        if difference < 256 and difference.bit_count() == 1:
            return [8 * position + difference.bit_length() - 1]
    return []
