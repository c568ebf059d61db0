"""Encodes and decodes the messages of the local socket.

A frame is a big-endian u32 length followed by that many bytes, at most 1 MiB. The bytes encode a msgpack map with text
keys. A larger message is split across consecutive `{"part": bytes, "more": bool}` frames. The client sends the first
message. The messages are:

    hello        {"hello": 1, "client": str}
                 The server answers {"hello": 1, "version", "node": {"id", "name"}, "cluster",
                 "may": ["read", "write", "lab" or "web"], "max_file_bytes", "log_index", "piece_bytes"}.
                 The answer contains "error" if the server is closing the connection.
                 To act for a web user, the client adds "credential", a session ticket or API token.
                 The server then adds "user": {"name", "role"}.
                 For the audit log, the client may add "origin": the web user's address, or the login name of the
                 person acting as root (see `Authority.with_origin`).
    piece        {"piece": bytes}
                 Part of a file's content. The pieces directly precede their request, in which `data` is null.
                 That request is fs_put, fs_cas, or fs_transaction with a single put.
                 Every piece but the last has `piece_bytes` bytes.
    request      {"id": int, "op": str, "args": {...}}
    cancel       {"cancel": id}
    response     {"id": int, "ok": {...}}  or  {"id": int, "error": {"code", "message", "hint", "node", ...}}
    subscription {"sub": id, "event": {...}}  for each event, and finally  {"sub": id, "end": null}

The server and the clients share this module, so it imports little besides msgpack. Invalid bytes raise FrameError and
end the connection, because the start of the next message can no longer be determined.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgpack

from transport.errors import WireError

MAX_FRAME: Final = 1 << 20
_PART: Final = MAX_FRAME - 64  # room for the map around a part
_LENGTH: Final = struct.Struct("!I")

Message = dict[str, Any]


class FrameError(WireError):
    """Raised for bytes that violate the protocol. The connection must be closed."""


def pack(message: Mapping[str, Any]) -> bytes:
    """Encode a message, splitting it into several frames if necessary.

    Raises ValueError for text that UTF-8 cannot encode (surrogates).
    Raises TypeError for types that msgpack does not support.
    """
    body: bytes = msgpack.packb(message, use_bin_type=True)
    if len(body) <= MAX_FRAME:
        return _LENGTH.pack(len(body)) + body
    return b"".join(_parts(body))


def _parts(body: bytes) -> Iterator[bytes]:
    for start in range(0, len(body), _PART):
        more = start + _PART < len(body)
        frame: bytes = msgpack.packb({"part": body[start : start + _PART], "more": more}, use_bin_type=True)
        yield _LENGTH.pack(len(frame))
        yield frame


class Reader:
    """Decodes the messages of one connection.

    When `next_message` has returned None, at most one incomplete message and one incomplete frame are buffered.

    max_message: maximum size of a joined message in bytes.
    max_items:   maximum number of entries in a list or map. Without this limit, a five-byte list header could make
                 msgpack allocate gigabytes.
    """

    __slots__ = ("_buffer", "_joined", "_max_frame", "max_items", "max_message")

    def __init__(self, max_message: int, max_items: int) -> None:
        self.allow(max_message, max_items)
        self._buffer = bytearray()
        self._joined: bytearray | None = None

    def allow(self, max_message: int, max_items: int) -> None:
        """Change the limits for the next messages."""
        self.max_message = max_message
        self.max_items = max_items
        self._max_frame = min(MAX_FRAME, max_message)

    @property
    def buffered(self) -> int:
        """The number of bytes buffered for incomplete messages."""
        return len(self._buffer) + (len(self._joined) if self._joined is not None else 0)

    def feed(self, data: bytes | memoryview) -> None:
        """Add received bytes. `next_message` then returns the complete messages."""
        self._buffer += data

    def next_message(self) -> Message | None:
        """Return the next complete message, or None if more bytes are needed. Raises FrameError."""
        while (frame := self._next_frame()) is not None:
            if "part" not in frame:
                if self._joined is not None:
                    raise FrameError("a new message started before the previous one was complete")
                return frame
            message = self._join(frame)
            if message is not None:
                return message
        return None

    def _next_frame(self) -> Message | None:
        if len(self._buffer) < _LENGTH.size:
            return None
        (length,) = _LENGTH.unpack_from(self._buffer)
        if not 0 < length <= self._max_frame:
            raise FrameError(f"invalid frame length: {length} bytes (maximum {self._max_frame})")
        end = _LENGTH.size + length
        if len(self._buffer) < end:
            return None
        body = bytes(memoryview(self._buffer)[_LENGTH.size : end])
        del self._buffer[:end]
        return self._decode(body)

    def _join(self, frame: Message) -> Message | None:
        part, more = frame["part"], frame.get("more")
        if not isinstance(part, bytes) or not isinstance(more, bool):
            raise FrameError("invalid message part: `part` or `more` has the wrong type")
        joined = self._joined if self._joined is not None else bytearray()
        if len(joined) + len(part) > self.max_message:
            raise FrameError(f"message too large: more than {self.max_message} bytes")
        joined += part
        self._joined = joined if more else None
        return None if more else self._decode(joined)  # decoded without a copy: it may be a file of 16 MiB

    def _decode(self, body: bytes | bytearray) -> Message:
        try:
            message = msgpack.unpackb(
                body,
                raw=False,
                strict_map_key=True,
                max_str_len=len(body),
                max_bin_len=len(body),
                max_array_len=self.max_items,
                max_map_len=self.max_items,
                max_ext_len=0,
            )
        except (ValueError, TypeError, RecursionError) as error:  # everything that msgpack and UTF-8 decoding can raise
            raise FrameError(f"invalid msgpack: {error}") from None
        if not isinstance(message, dict) or not all(isinstance(key, str) for key in message):
            raise FrameError("the message is not a map with text keys")
        return message
