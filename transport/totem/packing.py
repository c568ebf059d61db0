"""Packs small messages into one multicast, splits large ones, and reassembles the messages of each sender.

A multicast body is a sequence of chunks, each consisting of a u16 length followed by that many bytes. The flag
CONTINUES means that the first chunk continues an earlier message. CUT means that the last chunk continues in the
sender's next multicast. Messages are packed only during a token visit, so no message is ever delayed in order to be
packed with later ones. If a ring ends before a message has been sent completely, the message is sent again from the
start on the next ring, and receivers drop the partial one. Each message is thus delivered whole and in a single
configuration.
"""

from __future__ import annotations

import struct
from collections import deque

from transport.errors import QueueFull, TooLarge
from transport.ids import NodeId
from transport.totem.messages import CONTINUES, CUT, SAFE

_LENGTH = struct.Struct("!H")
CHUNK_MAX = 0xFFFF  # bytes; a longer message is always split
_ITEM_COST = 64  # bytes added for each queued message, so that the number of empty ones is limited too
# The largest message that a receiver reassembles. It is not a setting: members with different limits would deliver
# different messages.
MESSAGE_CEILING = 64 << 20
# Every piece except the first and the last counts as at least this many bytes, because it needs that much memory.
# Regular pieces are larger.
_PIECE_COST = 48
_LEAST_PIECE = 96  # bytes that must be left in a frame for a split message to start there
_LEAST_VIEW = 4096  # bytes from which a view is cheaper than a copy

Submitted = tuple[bytes, bytes | memoryview]
"""A message in the two parts in which it was submitted: payload and tail."""


class Backlog:
    """A queue of the submitted messages that have not been multicast yet."""

    __slots__ = ("_completed", "_limit", "_max_message", "_offset", "_queue", "waiting")

    def __init__(self, limit: int, max_message: int) -> None:
        self._queue: deque[tuple[bytes, bool, bytes | memoryview]] = deque()
        self._completed: Submitted | None = None
        self._offset = 0  # bytes of the first message already multicast on this ring
        self.waiting = 0
        self.configure(limit, max_message)

    def configure(self, limit: int, max_message: int) -> None:
        self._limit = limit
        self._max_message = min(max_message, MESSAGE_CEILING)

    def push(self, payload: bytes, safe: bool, tail: bytes | memoryview = b"") -> None:
        """Queue a message. Raises TooLarge if it exceeds max_message, and QueueFull if the queue has no room for it.

        tail: the rest of the message, after `payload`.
        """
        size = len(payload) + len(tail)
        if size > self._max_message:
            raise TooLarge(f"message too large: {size} bytes (maximum {self._max_message})")
        if self._queue and self.waiting + size + _ITEM_COST > self._limit:
            raise QueueFull(f"send queue full: {self.waiting} bytes are waiting (maximum {self._limit})")
        self._queue.append((payload, safe, tail))
        self.waiting += size + _ITEM_COST

    def __len__(self) -> int:
        return len(self._queue)

    def next_body(self, room: int) -> tuple[int, list[bytes | memoryview]] | None:
        """Return the flags and body parts of the next multicast, or None if the queue is empty.

        room: the maximum size of the body in bytes.
        """
        queue = self._queue
        if not queue:
            return None
        full = room
        parts: list[bytes | memoryview] = []
        safe = queue[0][1]
        flags = (SAFE if safe else 0) | (CONTINUES if self._offset else 0)
        while queue and room > _LENGTH.size:
            payload, is_safe, tail = queue[0]
            if is_safe != safe:
                break
            size = len(payload) + len(tail)
            left = size - self._offset
            if left + 2 <= room and left <= CHUNK_MAX:
                parts.append(_LENGTH.pack(left))
                if left == size == len(payload):
                    parts.append(payload)
                else:
                    parts += _slice(payload, tail, self._offset, size)
                if self._offset:
                    self._completed = payload, tail
                room -= left + 2
                queue.popleft()
                self._offset = 0
                self.waiting -= size + _ITEM_COST
                continue
            if parts and (room < _LEAST_PIECE or (4 * room < full and left + 2 <= full)):
                break  # splitting a message to fill a small remainder costs more than it saves
            piece = min(room - 2, CHUNK_MAX)
            parts.append(_LENGTH.pack(piece))
            parts += _slice(payload, tail, self._offset, self._offset + piece)
            self._offset += piece
            flags |= CUT
            break
        return flags, parts

    def take_completed(self) -> Submitted | None:
        """Return the split message whose last piece was just returned by `next_body`, or None.

        Each message is returned only once.
        """
        completed, self._completed = self._completed, None
        return completed

    def rewind(self) -> None:
        """Rewind a partly sent message to its start, because the ring has ended."""
        self._offset = 0


def _slice(payload: bytes, tail: bytes | memoryview, start: int, stop: int) -> list[bytes | memoryview]:
    """Return a range of a message's bytes, without copying them."""
    border = len(payload)
    return [memoryview(payload)[start:stop], memoryview(tail)[max(0, start - border) : max(0, stop - border)]]


class Unpacker:
    """Reassembles each sender's messages on one ring. When the ring ends, partial messages are discarded."""

    __slots__ = ("_partial", "_sizes", "malformed")

    def __init__(self) -> None:
        self._partial: dict[NodeId, list[bytes | memoryview]] = {}
        self._sizes: dict[NodeId, int] = {}
        self.malformed = 0

    def unpack(self, sender: NodeId, flags: int, frame: bytes, start: int, joined: bytes | None = None) -> list[bytes]:
        """Return the complete messages in this multicast, in order, including a split message that ends in it.

        start:  the offset of the body in the frame.
        joined: the original of the split message, if this node sent it. It is returned instead of a reassembled copy.

        If the body is malformed, the error is counted, and the messages before the malformed part are still returned.
        All members receive the same bytes, so they all get the same messages.
        """
        messages: list[bytes] = []
        position, end = start, len(frame)
        first = True
        while position < end:
            if position + 2 > end:
                self.malformed += 1
                break
            length = frame[position] << 8 | frame[position + 1]
            position += 2
            stop = position + length
            if stop > end:
                self.malformed += 1
                break
            begin, position = position, stop
            goes_on = position >= end and flags & CUT
            if first:
                first = False
                held = self._partial.pop(sender, None) if self._partial else None
                if flags & CONTINUES:
                    if held is None:
                        continue  # the beginning was sent before this node joined the ring
                    held.append(_part(frame, begin, stop))
                    self._sizes[sender] += max(length, _PIECE_COST) if goes_on else length
                    if self._sizes[sender] > MESSAGE_CEILING:
                        self.malformed += 1
                    elif goes_on:
                        self._partial[sender] = held
                    else:
                        messages.append(b"".join(held) if joined is None else joined)
                    continue
            if goes_on:
                self._partial[sender] = [_part(frame, begin, stop)]
                self._sizes[sender] = length
            else:
                messages.append(frame[begin:stop])
        return messages


def _part(frame: bytes, begin: int, stop: int) -> bytes | memoryview:
    """Return a piece of a split message. It is not copied if it is large and fills nearly all of its frame."""
    size = stop - begin
    return memoryview(frame)[begin:stop] if size >= _LEAST_VIEW and 9 * size >= 8 * len(frame) else frame[begin:stop]
