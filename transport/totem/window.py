"""Stores the multicast frames of one ring by sequence number.

`aru` is the sequence number up to which all frames have been received, and `high` is the highest one received. Frames
up to `released` have been deleted by release(). Invariant between calls: released <= aru <= high.

A peer cannot exhaust this node's memory. Frames more than SPAN above `aru` are rejected, and new frames are also
rejected once the stored ones exceed a size limit. Flow control keeps the total far below that limit. A rejected frame
counts as not received and is requested again.
"""

from __future__ import annotations

SPAN = 65536
LIMIT_LEAST = 32 << 20  # smallest size limit in bytes, regardless of the settings
LIMIT_WINDOWS = 8  # size limit in flow control windows; at most 5 windows of frames can be unstable


class Window:
    """Maps sequence numbers, which start at 1, to frames."""

    __slots__ = ("_frames", "aru", "bytes", "high", "limit", "released")

    def __init__(self, limit: int = LIMIT_LEAST) -> None:
        self.limit = limit
        self._frames: dict[int, bytes] = {}
        self.aru = 0  # everything up to this seq has been received
        self.high = 0  # highest seq received
        self.released = 0
        self.bytes = 0  # size of all stored frames

    def add(self, seq: int, frame: bytes) -> bool:
        """Store a frame. Return False if it is a duplicate, is more than SPAN ahead, or the window is full.

        A full window still accepts the first missing frame, up to twice the size limit. Without this exception, later
        frames could fill the window, and the gap could never be closed.
        """
        frames = self._frames
        aru = self.aru
        if seq <= aru or seq in frames or seq > aru + SPAN:
            return False
        if self.bytes > self.limit and (seq > aru + 1 or self.bytes > 2 * self.limit):
            return False
        frames[seq] = frame
        self.bytes += len(frame)
        if seq > self.high:
            self.high = seq
        if seq == aru + 1:
            aru = seq
            if aru < self.high:
                while aru + 1 in frames:
                    aru += 1
            self.aru = aru
        return True

    def get(self, seq: int) -> bytes | None:
        return self._frames.get(seq)

    def release(self, upto: int) -> None:
        """Delete the frames up to sequence number `upto`, but none after the first missing frame.

        The caller must ensure that all members have these frames.
        """
        upto = min(upto, self.aru)
        frames = self._frames
        for seq in range(self.released + 1, upto + 1):
            self.bytes -= len(frames.pop(seq))
        if upto > self.released:
            self.released = upto

    def gaps(self, upto: int, limit: int) -> list[tuple[int, int]]:
        """Return the first `limit` ranges of missing frames up to seq `upto`, as sorted (first seq, count) pairs."""
        found: list[tuple[int, int]] = []
        seq = self.aru + 1
        frames = self._frames
        upto = min(upto, self.aru + SPAN)
        while seq <= upto and len(found) < limit:
            if seq in frames:
                seq += 1
                continue
            first = seq
            if seq > self.high:
                seq = upto + 1
            else:
                while seq <= upto and seq not in frames:
                    seq += 1
            found.extend((start, min(0xFFFF, seq - start)) for start in range(first, seq, 0xFFFF))
        return found[:limit]

    def __len__(self) -> int:
        return len(self._frames)
