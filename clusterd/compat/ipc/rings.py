"""Reads and writes libqb's ring buffers in shared memory.

A connection has three ring buffers: for requests, responses and events. Each consists of a data file and a header file.
The header holds a semaphore and the read and write positions, which are counted in 32-bit words. Each message is stored
as a chunk: its length, a marker, and the message itself, padded to whole words. The semaphore counts the chunks.

The files belong to the client, which may overwrite or truncate them at any time. For that reason, they are accessed
only through system calls (see mapped_file.py). This process also keeps a private copy of each position that it alone
advances.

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


class _Ring:
    """The base class of RequestRing and OutputRing.

    header, data: the descriptors of the ring's two files. The caller closes them after `close`.
    """

    def __init__(self, header: int, data: int, max_message: int) -> None:
        self._header = header
        self._data = data
        self._max_message = max_message
        self._size = data_size(max_message)
        self._position = 0  # in bytes
        self._mapped_header, self._mapped_data = MappedFile(header, HEADER_SIZE), MappedFile(data, self._size)
        self._mapped = [self._mapped_header, self._mapped_data]
        self._semaphore = SharedSemaphore(self._mapped_header, SEMAPHORE_AT)

    def close(self) -> None:
        """Release the memory. Afterwards, no other method may be called."""
        while self._mapped:
            self._mapped.pop().close()


class RequestRing(_Ring):
    """The ring buffer from which the server reads a program's requests."""

    def __init__(self, header: int, data: int, max_message: int) -> None:
        super().__init__(header, data, max_message)
        self._taken = 0  # messages that have not been released

    def take(self, count: int) -> list[bytes]:
        """Read and return between one and `count` messages. Call `release` before calling this again.

        count: the number of messages that the client is known to have written.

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
        """Free the ring space of the messages that `take` returned, so that the client can reuse it. Raises OSError."""
        taken, self._taken = self._taken, 0
        if taken:
            # In this order. Otherwise, the client would see equal positions with a count above zero: a full ring.
            self._semaphore.take(taken)
            self._mapped_header.write(_READ_AT, _WORD.pack(self._position // 4))

    def _read(self, start: int, length: int) -> bytes:
        data = os.pread(self._data, min(length, self._size - start), start)
        if len(data) < length:
            data += os.pread(self._data, length - len(data), 0)
        if len(data) != length:
            raise OSError("truncated")
        return data

    def set_flow_control(self, mode: int) -> None:
        """Set the flow control mode, which the client checks before each request. Raises OSError."""
        self._mapped_header.write(FLOW_CONTROL_AT, _MODE.pack(mode))


class OutputRing(_Ring):
    """The ring for responses or events, to which the server writes."""

    def __init__(self, header: int, data: int, max_message: int) -> None:
        super().__init__(header, data, max_message)
        self._read_position = 0  # the client's, when it was last read

    def write(self, messages: Iterable[tuple[bytes, bytes | memoryview]]) -> int:
        """Write as many messages as fit into the ring buffer, in order. Return the number written.

        messages: pairs of (header, payload).

        Raises OSError if the client has corrupted the ring buffer.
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
            self._append(b"".join(parts))
            self._semaphore.add(count)
        return count

    def _free(self) -> int:
        """Return the number of free bytes in the ring buffer.

        One word always stays unused, because equal read and write positions mean that the buffer is empty.
        """
        return self._size - 4 - (self._position - self._read_position) % self._size

    def _refresh_free(self) -> int:
        data = os.pread(self._header, _WORD.size, _READ_AT)
        if len(data) != _WORD.size or (position := _WORD.unpack(data)[0] * 4) >= self._size:
            raise OSError("invalid position")
        self._read_position = position
        return self._free()

    def _append(self, chunks: bytes) -> None:
        start = self._position
        room = self._size - start
        self._mapped_data.write(start, chunks[:room])
        if len(chunks) > room:
            self._mapped_data.write(0, chunks[room:])
        self._position = (start + len(chunks)) % self._size
        self._mapped_header.write(_WRITE_AT, _WORD.pack(self._position // 4))
