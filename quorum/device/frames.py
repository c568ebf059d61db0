"""Splits the byte stream between a node and an arbiter into frames.

A frame consists of a u16 kind, a u32 length, and a body of that length. A frame that is too long or of an unknown kind
is skipped without being buffered. A connection thus never buffers more than one valid frame plus the latest input.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

MAX_FRAME = 32768
"""The maximum size of a frame, including its header."""
_HEAD = struct.Struct("!HI")


@dataclass(slots=True)
class Frame:
    """One received message, not yet decoded.

    length: the body length given in the header.
    body:   the message body; empty if the frame was skipped because it is too long or of an unknown kind.
    """

    kind: int
    length: int
    body: bytes = b""

    @property
    def skipped(self) -> bool:
        return self.length != len(self.body)


class FrameSplitter:
    """Collects received bytes and returns complete frames.

    known: the message kinds to accept. Frames of other kinds are returned without their body.
    limit: the maximum size of a frame in bytes, including its header.
    """

    __slots__ = ("_buffer", "_known", "_skip", "_skipped", "limit")

    def __init__(self, known: frozenset[int], limit: int = MAX_FRAME) -> None:
        self._known = known
        self._buffer = bytearray()
        self._skip = 0
        self._skipped: Frame | None = None
        self.limit = limit

    def feed(self, data: bytes) -> None:
        skip = min(self._skip, len(data))
        self._skip -= skip
        self._buffer += memoryview(data)[skip:]

    def next_frame(self) -> Frame | None:
        """Return the next complete frame, or None if more bytes are needed."""
        if self._skipped is None and len(self._buffer) >= _HEAD.size:
            kind, length = _HEAD.unpack_from(self._buffer)
            if _HEAD.size + length <= self.limit and kind in self._known:
                return self._take(kind, length)
            self._start_skipping(Frame(kind, length))
        if self._skipped is None or self._skip:
            return None
        frame, self._skipped = self._skipped, None
        return frame

    def take_rest(self) -> bytes:
        """Remove and return the buffered bytes after the last frame. After STARTTLS, these bytes belong to TLS."""
        rest = bytes(self._buffer)
        self._buffer.clear()
        return rest

    def _take(self, kind: int, length: int) -> Frame | None:
        end = _HEAD.size + length
        if len(self._buffer) < end:
            return None
        body = bytes(memoryview(self._buffer)[_HEAD.size : end])
        del self._buffer[:end]
        return Frame(kind, length, body)

    def _start_skipping(self, frame: Frame) -> None:
        end = _HEAD.size + frame.length
        self._skipped = frame
        self._skip = max(0, end - len(self._buffer))
        del self._buffer[:end]


def encode_frame(kind: int, body: bytes) -> bytes:
    return _HEAD.pack(kind, len(body)) + body
