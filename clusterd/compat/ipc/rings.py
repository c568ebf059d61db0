"""Reads and writes libqb's ring buffers in shared memory.

A connection has three rings: requests, responses and events. Each consists of two files: a header, with the positions
and a semaphore, and the data. Positions count 32-bit words. A message is stored as a chunk: its length, a marker, and
the message itself, padded to whole words. The semaphore counts the chunks.

The files belong to the client, which may write anything to them and truncate them. So they are read and written like
files (mapped_file.py explains why), and this process keeps its own copy of the positions that only it changes.

Sources: libqb's ringbuffer.c and ringbuffer_int.h.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterable

from clusterd.compat.ipc.mapped_file import MappedFile
from clusterd.compat.ipc.messages import REQUEST_HEADER
from clusterd.compat.ipc.ring_files import FLOW_CONTROL_AT, HEADER_SIZE, SEMAPHORE_AT, data_size
from clusterd.compat.ipc.semaphore import MAX_CHANGE, SharedSemaphore

_CHUNK = struct.Struct("=II")  # length, marker
_READY = 0xA1A1A1A1
_WORD = struct.Struct("=I")
_MODE = struct.Struct("=i")
_WRITE_AT, _READ_AT = 0, 4
_SINGLE, _BATCH = 4096, 65536  # bytes read at once, for one chunk and for several
_MAX_PARTS = 64  # more parts than this are joined before they are written


class _Ring:
    """The part that both directions have in common.

    header, data: descriptors of both files. The caller closes them after `close`.
    """

    def __init__(self, header: int, data: int, max_message: int) -> None:
        self._header = header
        self._data = data
        self._max_message = max_message
        self._size = data_size(max_message)
        self._position = 0  # in bytes
        self._mapped = [MappedFile(header, HEADER_SIZE), MappedFile(data, self._size)]
        self._semaphore = SharedSemaphore(self._mapped[0], SEMAPHORE_AT)

    def close(self) -> None:
        """Release the memory. Afterwards, no other method may be called."""
        while self._mapped:
            self._mapped.pop().close()


class RequestRing(_Ring):
    """The ring from which the server reads."""

    def __init__(self, header: int, data: int, max_message: int) -> None:
        super().__init__(header, data, max_message)
        self._taken = 0  # messages that have not been released

    def take(self, count: int) -> list[bytes]:
        """Return the next messages, at least one and at most `count`. `release` must follow before the next call.

        count: the number of messages that the client has certainly written.

        Raises OSError if the client has damaged the ring.
        """
        start, size = self._position, self._size
        block = os.pread(self._data, min(_SINGLE if count == 1 else _BATCH, size - start), start)
        messages: list[bytes] = []
        taken = 0
        while len(messages) < min(count, MAX_CHANGE):
            chunk = block[taken : taken + _CHUNK.size]
            if len(chunk) < _CHUNK.size:
                if messages:
                    break
                chunk = self._read(start, _CHUNK.size)  # it continues at the start of the ring
            length, marker = _CHUNK.unpack(chunk)
            if marker != _READY or not REQUEST_HEADER <= length <= self._max_message:
                raise OSError(f"invalid chunk: {length} bytes, marker {marker:#x}")
            first = taken + _CHUNK.size
            message = block[first : first + length]
            if len(message) < length:
                if messages:
                    break
                message = self._read((start + first) % size, length)
            messages.append(message)
            taken = first + (length + 3 & ~3)
        self._position = (start + taken) % size
        self._taken = len(messages)
        return messages

    def release(self) -> None:
        """Return the room of the taken messages to the client, if there are any. Raises OSError."""
        taken, self._taken = self._taken, 0
        if taken:
            # In this order. Otherwise, the client would see equal positions with a count above zero: a full ring.
            self._semaphore.take(taken)
            os.pwrite(self._header, _WORD.pack(self._position // 4), _READ_AT)

    def _read(self, start: int, length: int) -> bytes:
        data = os.pread(self._data, min(length, self._size - start), start)
        if len(data) < length:
            data += os.pread(self._data, length - len(data), 0)
        if len(data) != length:
            raise OSError("truncated")
        return data

    def set_flow_control(self, mode: int) -> None:
        """Store the mode that the client reads before each request. Raises OSError."""
        os.pwrite(self._header, _MODE.pack(mode), FLOW_CONTROL_AT)


class OutputRing(_Ring):
    """The ring for responses or events, to which the server writes."""

    def __init__(self, header: int, data: int, max_message: int) -> None:
        super().__init__(header, data, max_message)
        self._read_position = 0  # the client's, when it was last read

    def write(self, messages: Iterable[tuple[bytes, bytes | memoryview]]) -> int:
        """Write the first messages, as many as there is room for. Return their number.

        messages: each in two parts, so that a large payload need not be copied behind its header.

        Raises OSError if the client has damaged the ring.
        """
        free = self._free()
        parts: list[bytes | memoryview] = []
        total = count = 0
        for head, payload in messages:
            length = len(head) + len(payload)
            padding = -length & 3
            needed = _CHUNK.size + length + padding
            if total + needed > free:
                free = self._refresh_free()
                if total + needed > free:
                    break
            parts += (_CHUNK.pack(length, _READY), head, payload)
            if padding:
                parts.append(bytes(padding))
            total += needed
            count += 1
            if count == MAX_CHANGE:
                break
        if count:
            self._append(parts if len(parts) <= _MAX_PARTS else [b"".join(parts)], total)
            self._semaphore.add(count)
        return count

    def _free(self) -> int:
        """Return the free bytes. One word stays free, because equal positions mean an empty ring."""
        return self._size - 4 - (self._position - self._read_position) % self._size

    def _refresh_free(self) -> int:
        data = os.pread(self._header, _WORD.size, _READ_AT)
        if len(data) != _WORD.size or (position := _WORD.unpack(data)[0] * 4) >= self._size:
            raise OSError("invalid position")
        self._read_position = position
        return self._free()

    def _append(self, parts: list[bytes | memoryview], total: int) -> None:
        start = self._position
        room = self._size - start
        if total <= room:
            written = os.pwritev(self._data, parts, start)
        else:
            before, after = _split(parts, room)
            written = os.pwritev(self._data, before, start) + os.pwritev(self._data, after, 0)
        if written != total:
            raise OSError("no space left in /dev/shm")
        self._position = (start + total) % self._size
        os.pwrite(self._header, _WORD.pack(self._position // 4), _WRITE_AT)


def _split(parts: list[bytes | memoryview], size: int) -> tuple[list[bytes | memoryview], list[bytes | memoryview]]:
    """Return the first `size` bytes and the rest, without copying them. The parts must have more than `size` bytes."""
    index = 0
    while size >= len(parts[index]):
        size -= len(parts[index])
        index += 1
    view = memoryview(parts[index])
    return [*parts[:index], view[:size]], [view[size:], *parts[index + 1 :]]
