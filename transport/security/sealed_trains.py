"""Splits a large encrypted frame into a batch of datagrams (a train), and reassembles it at the receiver.

The frame is sealed (encrypted) as a whole. Each call to the cipher has a fixed overhead equivalent to encrypting about
10 kB. If each datagram were encrypted separately, that overhead would dominate.

    TRAIN datagram   u8 1, u8 6, u8 0, u8 count, u32 key_id, u64 counter, 7 bytes mark, u8 index | piece

In index order, the pieces form the frame's AES-256-GCM ciphertext and tag. The first 16 header bytes are the associated
data. The mark is a copy of the last 7 bytes of the tag, and identifies the pieces that belong together.

If the kernel delivers a whole train in one read, `TrainJoiner` merges it into one datagram with the index JOINED.

A piece cannot be authenticated until its whole train has been decrypted, which allows two attacks. An attacker who has
captured a piece knows the otherwise unguessable mark, and can corrupt that train with a forged piece. An attacker who
knows a key_id can flood the buffer and evict incomplete trains. Both have the same effect as a lost datagram: the frame
is resent in fragments, which are encrypted individually (transport/link/fragments.py).
"""

from __future__ import annotations

from typing import Final

from transport.errors import WireError
from transport.security.handshake import TRAIN, VERSION

ASSOCIATED: Final = 16  # bytes at the beginning of a datagram that are authenticated
HEAD: Final = 24  # bytes before a piece
TAG: Final = 16
MAX_PIECES: Final = 255
JOINED: Final = 255  # the index of a datagram that contains all pieces
MIN_PIECE: Final = 8  # so that no datagram is shorter than those of other types
MAX_BYTES: Final = (256 << 10) + TAG  # of all pieces together
MAX_INCOMPLETE: Final = 4
"""Incomplete trains kept for each sender key. The datagrams of a train follow each other, so one is usually enough."""

_INDEX: Final = HEAD - 1
_MARK: Final = _INDEX - ASSOCIATED
_INDEXES: Final = [bytes((index,)) for index in range(JOINED + 1)]
_IN_ORDER: Final = bytes(range(MAX_PIECES))
_BEGINNING: Final = bytes((VERSION, TRAIN))


def piece_size(frame: int, payload: int) -> int:
    """Return the piece size for splitting a frame into a train of datagrams, or 0 if the frame is too large.

    The last piece may be shorter.

    frame:   the size of the frame, in bytes.
    payload: the maximum datagram size, in bytes. Nearly all trains use datagrams of exactly this size, which
             `TrainJoiner` handles fastest.
    """
    total, size = frame + TAG, payload - HEAD
    while 0 < total % size < MIN_PIECE:
        size -= 1
    return size if total <= min(MAX_BYTES, size * MAX_PIECES) else 0


def make_train(associated: bytes, sealed: bytes, size: int) -> bytes:
    """Split a sealed frame into pieces of `size` bytes, and return their datagrams, concatenated."""
    name = associated + sealed[-_MARK:]
    parts: list[bytes] = []
    for index in range(associated[3]):
        parts.append(name)  # when compiled, three appends are faster than `+=`
        parts.append(_INDEXES[index])
        parts.append(sealed[index * size : (index + 1) * size])
    return b"".join(parts)


class TrainJoiner:
    """Merges a complete train in the receive buffer into one datagram, without looping over its datagrams."""

    __slots__ = ("_buffer", "_pieces", "_segment", "_view")

    def __init__(self, buffer: bytearray) -> None:
        self._buffer = buffer
        self._view = memoryview(buffer)
        self._segment = 0
        self._pieces: list[memoryview] = []  # the place of each piece if datagrams have `_segment` bytes

    def join(self, size: int, segment: int) -> bytes | None:
        """Merge the train in the receive buffer into one datagram and return it.

        Return None unless the buffer holds exactly one complete train, with its datagrams in order.

        size:    the number of bytes in the buffer.
        segment: the size of each datagram except the last.
        """
        buffer, view = self._buffer, self._view
        count = -(-size // segment)
        last = (count - 1) * segment
        if not buffer.startswith(_BEGINNING) or buffer[3] != count or size - last <= HEAD:
            return None
        name = bytes(view[:_INDEX])
        if buffer[_INDEX:size:segment] != _IN_ORDER[:count] or not buffer.startswith(name, last):
            return None
        if segment != self._segment or len(self._pieces) < count:
            self._segment = segment
            self._pieces = [view[at + HEAD : at + segment] for at in range(0, size, segment)]
        return b"".join([name, _INDEXES[JOINED], *self._pieces[: count - 1], view[last + HEAD : size]])


class IncompleteTrain:
    """The pieces of one train that have arrived so far.

    name: the header bytes that all datagrams of the train share.
    """

    __slots__ = ("missing", "name", "pieces", "size")

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.missing: int = name[3]
        self.pieces = [b""] * self.missing
        self.size = 0


class TrainCollector:
    """Reassembles the frames sealed with one sender key. Buffers at most MAX_INCOMPLETE * MAX_BYTES bytes."""

    __slots__ = ("_trains",)

    def __init__(self) -> None:
        self._trains: list[IncompleteTrain] = []  # the newest first

    def add_piece(self, datagram: bytes) -> bytes | memoryview | None:
        """Store one datagram of a train. Return the encrypted frame once it is complete, otherwise None.

        A duplicate piece is ignored. Raises WireError if the piece is invalid.

        datagram: must be at least HEAD + MIN_PIECE bytes long.
        """
        index = datagram[_INDEX]
        if index == JOINED and datagram.endswith(datagram[ASSOCIATED:_INDEX]):
            return memoryview(datagram)[HEAD:]
        if index >= datagram[3]:
            raise WireError("invalid piece of a train")
        train = self._train_of(datagram)
        if train.pieces[index]:
            return None
        train.pieces[index] = datagram[HEAD:]
        train.size += len(datagram) - HEAD
        train.missing -= 1
        if train.missing and train.size < MAX_BYTES:
            return None
        self._trains.remove(train)
        sealed = b"".join(train.pieces)
        if train.missing or not sealed.endswith(train.name[ASSOCIATED:]):
            raise WireError("the pieces do not form a train")
        return sealed

    def _train_of(self, datagram: bytes) -> IncompleteTrain:
        for train in self._trains:
            if datagram.startswith(train.name):
                return train
        train = IncompleteTrain(datagram[:_INDEX])
        self._trains = [train, *self._trains[: MAX_INCOMPLETE - 1]]
        return train
