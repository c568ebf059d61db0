"""Splits ring frames that are too large for a path, and reassembles them in bounded memory.

docs/internals/link-protocol.md describes the format. Fragments may arrive in any order. When the memory limit is
reached, the oldest incomplete frame is dropped. The plaintext of a ring packet has one of two forms:

    0x00, frame                                                        a whole frame
    0x01, frame id u32, index u16, count u16, total u32, piece         a fragment

`total` is the size of the frame, and `count` is the number of pieces. Every piece except the last has
ceil(total / count) bytes. The receiver can therefore validate each fragment on its own. It never mixes pieces of a
frame that was split in two different ways. Fragments are encrypted and authenticated like whole frames.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from transport.errors import TooLarge, WireError
from transport.ids import NodeId

WHOLE, FRAGMENT = 0x00, 0x01
OVERHEAD_RING = 32  # outer header and AEAD tag of a ring datagram
MAX_FRAME = 256 << 10
MAX_PARTIAL_BYTES = 1 << 20  # per sender, including bookkeeping
MAX_PARTIAL_FRAMES = 64  # per sender
TIMEOUT = 2.0  # seconds for which an incomplete frame is kept; Totem resends the whole frame long before that
MIN_PIECE = 512  # half the payload of the smallest path, rounded down; limits the number of pieces
_PIECE_COST = 96  # approximate memory overhead of one piece in Python
_MAX_RECENT_IDS = 1024  # limit on the frames that keep their id when they are resent
_SENDS_PER_ID = 4  # sends before a frame gets a new id, in case a receiver discarded it after reassembly

_HEAD = struct.Struct("!BIHHI")
_KIND_WHOLE = bytes([WHOLE])


WHOLE_OVERHEAD = OVERHEAD_RING + 1
"""Bytes that a datagram adds to an unfragmented frame."""


def budget_of(max_payload: int) -> int:
    """Return the size of the largest frame that fits unfragmented into a UDP payload of `max_payload` bytes."""
    return max_payload - WHOLE_OVERHEAD


def _piece_size(total: int, count: int) -> int:
    """Return the piece size for a frame of `total` bytes that is split into `count` pieces.

    The last piece may be shorter. Raises WireError if the frame cannot be split that way.
    """
    if not 0 < total <= MAX_FRAME or not 2 <= count <= MAX_FRAME // MIN_PIECE:
        raise WireError(f"invalid fragment: {count} pieces for a frame of {total} bytes")
    size = -(-total // count)
    if size < MIN_PIECE or (count - 1) * size >= total:
        raise WireError(f"invalid fragment: {count} pieces for a frame of {total} bytes")
    return size


class Fragmenter:
    """Splits the frames of one sender into fragments.

    first_id: the id of the first fragmented frame. It should be random, so that receivers do not mix fragments sent
              before and after a restart.
    """

    __slots__ = ("_next_id", "_recent_ids")

    def __init__(self, first_id: int = 0) -> None:
        self._next_id = first_id & 0xFFFFFFFF
        self._recent_ids: dict[tuple[bytes, int], tuple[int, int]] = {}  # (name, number of pieces) -> (id, times sent)

    def split(self, frame: bytes, budget: int, name: bytes = b"", small: bool = False) -> list[bytes]:
        """Return the unencrypted packets for a frame: a single packet if the frame fits, otherwise one per fragment.

        budget: the size of the largest frame that fits in one packet (see `budget_of`, `Links.frame_budget`). A packet
                may be one byte longer than this, because of its type byte.
        name:   identifies a frame that may be resent. Resent fragments keep their frame id, so the receiver can combine
                fragments from several attempts. The frame then gets through even under heavy loss.
        small:  True to use the smallest fragments that the format permits. A frame that fits is still sent whole.

        Raises TooLarge if the frame exceeds MAX_FRAME bytes.
        """
        if len(frame) <= budget:
            return [_KIND_WHOLE + frame]
        total = len(frame)
        if total > MAX_FRAME:
            raise TooLarge(f"frame of {total} bytes exceeds the limit of {MAX_FRAME}")
        room = budget + 1 - _HEAD.size
        assert room >= 2 * MIN_PIECE, f"packet size limit of {budget} bytes is too small for a fragment"
        count = total // MIN_PIECE if small else -(-total // room)
        count = -(-total // -(-total // count))  # so that the last piece is not empty
        size = -(-total // count)
        frame_id = self._frame_id(name, count)
        return [
            _HEAD.pack(FRAGMENT, frame_id, index, count, total) + frame[index * size : (index + 1) * size]
            for index in range(count)
        ]

    def _frame_id(self, name: bytes, count: int) -> int:
        frame_id, times = self._recent_ids.get((name, count), (0, 0)) if name else (0, 0)
        if not times % _SENDS_PER_ID:
            frame_id = self._next_id
            self._next_id = (frame_id + 1) & 0xFFFFFFFF
        if name:
            self._recent_ids[name, count] = frame_id, times + 1
            if len(self._recent_ids) > _MAX_RECENT_IDS:
                del self._recent_ids[next(iter(self._recent_ids))]
        return frame_id


class _PartialFrame:
    """A frame with missing pieces.

    size: bytes in each piece except the last, which has `last` bytes.
    """

    __slots__ = ("cost", "count", "last", "missing", "pieces", "since", "size", "total")

    def __init__(self, total: int, count: int, since: float) -> None:
        self.total = total
        self.count = count
        self.since = since
        self.size = _piece_size(total, count)
        self.last = total - self.size * (count - 1)
        self.pieces = [b""] * count
        self.missing = count
        self.cost = 8 * count


class _Sender:
    """Tracks one sender's incomplete frames, oldest first, and the ids of its recently completed frames."""

    __slots__ = ("completed", "cost", "partial")

    def __init__(self) -> None:
        self.partial: dict[int, _PartialFrame] = {}
        self.completed: dict[int, None] = {}
        self.cost = 0

    def drop_frame(self, frame_id: int) -> None:
        self.cost -= self.partial.pop(frame_id).cost

    def finish_frame(self, frame_id: int) -> None:
        self.drop_frame(frame_id)
        self.completed[frame_id] = None
        if len(self.completed) > MAX_PARTIAL_FRAMES:
            del self.completed[next(iter(self.completed))]


@dataclass(slots=True)
class FragmentStats:
    """Reassembly counters.

    malformed:  invalid fragments, or fragments that contradict an earlier one.
    duplicates: fragments received before.
    rejoined:   frames reassembled from fragments.
    dropped:    incomplete frames dropped for lack of room or after their timeout.
    """

    malformed: int = 0
    duplicates: int = 0
    rejoined: int = 0
    dropped: int = 0


class Reassembler:
    """Reassembles the fragments of all senders. Each sender has its own limits, so none can starve another."""

    def __init__(self) -> None:
        self.stats = FragmentStats()
        self._senders: dict[NodeId, _Sender] = {}
        self._due: float | None = None
        self._due_known = True  # _due is up to date

    def receive(self, sender: NodeId, plaintext: bytes, now: float) -> bytes | None:
        """Process a decrypted ring packet. Return a frame if one is now complete, otherwise None.

        plaintext: authenticated data from `sender`. Malformed data is counted in `stats` and raises no exception.
        """
        if plaintext[:1] == _KIND_WHOLE:
            return plaintext[1:]
        try:
            return self._receive_fragment(sender, plaintext, now)
        except WireError:
            self.stats.malformed += 1
            return None

    def _receive_fragment(self, sender: NodeId, plaintext: bytes, now: float) -> bytes | None:
        """Store one fragment. Return the reassembled frame if it is now complete, otherwise None.

        This runs for every datagram of a large message. To save time, the frame's size and piece count are fully
        validated only for the first fragment that arrives.
        """
        if len(plaintext) <= _HEAD.size or plaintext[0] != FRAGMENT:
            raise WireError(f"invalid ring packet of {len(plaintext)} bytes: neither a frame nor a fragment")
        _, frame_id, index, count, total = _HEAD.unpack_from(plaintext)
        mine = self._senders.get(sender)
        if mine is None:
            mine = self._senders[sender] = _Sender()
        partial = mine.partial.get(frame_id)
        if partial is None:
            partial = _PartialFrame(total, count, now)
            self._expire(mine, now)
            if frame_id in mine.completed:
                self.stats.duplicates += 1
                return None
            self._check(partial, index, plaintext)
            mine.partial[frame_id] = partial
            mine.cost += partial.cost
            self._due_known = False
        elif partial.total != total or partial.count != count:
            raise WireError("two fragments of the same frame are inconsistent")
        else:
            self._check(partial, index, plaintext)
        if partial.pieces[index]:
            self.stats.duplicates += 1
            return None
        partial.pieces[index] = plaintext[_HEAD.size :]
        partial.missing -= 1
        if not partial.missing:
            mine.finish_frame(frame_id)
            self._due_known = False
            self.stats.rejoined += 1
            return b"".join(partial.pieces)
        cost = len(plaintext) + _PIECE_COST
        partial.cost += cost
        mine.cost += cost
        if mine.cost > MAX_PARTIAL_BYTES or len(mine.partial) > MAX_PARTIAL_FRAMES:
            self._make_room(mine)
        return None

    def _check(self, partial: _PartialFrame, index: int, plaintext: bytes) -> None:
        last = partial.count - 1
        if index > last or len(plaintext) - _HEAD.size != (partial.size if index < last else partial.last):
            raise WireError(f"invalid fragment: piece {index} of {partial.count} with {len(plaintext)} bytes")

    def _make_room(self, mine: _Sender) -> None:
        while mine.cost > MAX_PARTIAL_BYTES or len(mine.partial) > MAX_PARTIAL_FRAMES:
            mine.drop_frame(next(iter(mine.partial)))
            self.stats.dropped += 1
        self._due_known = False

    def _expire(self, mine: _Sender, now: float) -> None:
        while mine.partial:
            oldest = next(iter(mine.partial))
            if now < mine.partial[oldest].since + TIMEOUT:  # computed as in next_timeout(), to avoid rounding errors
                return
            mine.drop_frame(oldest)
            self.stats.dropped += 1

    def bytes_held(self, sender: NodeId) -> int:
        """Return the bytes used for incomplete frames of `sender`, including bookkeeping; at most MAX_PARTIAL_BYTES."""
        mine = self._senders.get(sender)
        return mine.cost if mine else 0

    def next_timeout(self) -> float | None:
        if self._due_known:
            return self._due
        oldest: float | None = None
        for sender in self._senders.values():
            for partial in sender.partial.values():  # in the order in which their first fragments arrived
                if oldest is None or partial.since < oldest:
                    oldest = partial.since
                break
        self._due = oldest + TIMEOUT if oldest is not None else None
        self._due_known = True
        return self._due

    def handle_timeout(self, now: float) -> None:
        self._due_known = False
        for mine in self._senders.values():
            self._expire(mine, now)
