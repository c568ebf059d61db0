"""Detects replayed packets by recording which of a key's last 65,536 packet counters have been received.

Source: Zhang and Tsou, "IPsec Anti-Replay Algorithm without Bit Shifting", RFC 6479, 2012.

The window is a circular bitmap indexed by the counter. When the window advances, the reused bits are cleared; nothing
is shifted. The bitmap is twice as large as the window, so clearing whole bytes never affects a counter in the window.

A counter is looked up before its packet is decrypted, so replays are rejected cheaply. It is marked as received only
once the packet has been authenticated.

Ring datagrams may legitimately arrive over several links, so any second copy is classified as a *duplicate*. A counter
is *old* if it is below the window, or below the minimum (floor) that was sent with the key.
"""

from __future__ import annotations

from typing import Final

WIDTH: Final = 65_536

FRESH: Final = 0
DUPLICATE: Final = 1
OLD: Final = 2


class ReplayWindow:
    """Accepts each packet counter from 0 to 2^64-1 at most once.

    floor: the lowest counter to accept. Lower ones were used before this node received the key.
    width: how far a late packet's counter may lag behind the highest one; a power of two, at least 8.
    """

    __slots__ = ("_bits", "_floor", "_mask", "_top", "_width")

    def __init__(self, floor: int = 0, width: int = WIDTH) -> None:
        self._width = width
        self._bits = bytearray(width >> 2)  # 2 * width bits
        self._mask = (width >> 2) - 1
        self._floor = floor
        self._top = floor - 1  # the highest counter marked, or the one before the floor

    @property
    def top(self) -> int:
        """The highest counter accepted so far; floor - 1 before the first one."""
        return self._top

    def check(self, counter: int) -> int:
        """Classify `counter` as FRESH, DUPLICATE or OLD, without recording it."""
        top = self._top
        if counter > top:
            return FRESH
        if counter < self._floor or counter <= top - self._width:
            return OLD
        return DUPLICATE if self._bits[(counter >> 3) & self._mask] & (1 << (counter & 7)) else FRESH

    def mark(self, counter: int) -> None:
        """Record `counter` as received. check() must have returned FRESH for it."""
        index = counter >> 3
        if counter > self._top:
            last = self._top >> 3  # -1 >> 3 is -1: before the first byte
            self._top = counter
            if index == last + 1:  # the common case
                self._bits[index & self._mask] = 1 << (counter & 7)
                return
            if index != last:
                self._clear(last + 1, index)
        self._bits[index & self._mask] |= 1 << (counter & 7)

    def _clear(self, first: int, last: int) -> None:
        """Zero the bytes `first` to `last` of the circular bitmap. Both positions are taken modulo its size.

        If the range is longer than the bitmap, the whole bitmap is cleared.
        """
        size = len(self._bits)
        count = last - first + 1
        if count >= size:
            self._bits = bytearray(size)
            return
        start = first & self._mask
        head = min(count, size - start)
        self._bits[start : start + head] = bytes(head)
        self._bits[: count - head] = bytes(count - head)
