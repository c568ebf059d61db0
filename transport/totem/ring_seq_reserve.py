"""Reserves ring sequence numbers on disk in blocks, so that no membership change has to wait for an fsync.

A node joins a ring only if the ring's sequence number does not exceed the value on disk. After a restart, all numbers
up to that value count as used. The next block is requested once half of the current one has been used. Only one write
is in progress at a time.

A number reported by another node can raise this node's counter to at most LEAP above the value on disk. This keeps a
faulty member from exhausting the numbers at once: each step of LEAP requires a disk write, and there are 2^30 steps.
The limit does not affect normal operation, because forming LEAP rings would take seven weeks even at one per
millisecond. A node that has lost the file with its reservation catches up in steps of LEAP.
"""

from __future__ import annotations

from collections.abc import Callable

from transport.events import Persist

BLOCK = 1024
LEAP = 1 << 32
NAME = "ringseq"
UNKNOWN = b""
"""The content of the file after an operator has confirmed that it is lost."""
SKIPPED = 1 << 24
"""The numbers that then count as used after the last known one. That covers 16,384 starts without a write."""


class RingSeqReserve:
    """Tracks the reserved ring sequence numbers. The value on disk is a big-endian u64.

    Invariant between calls: seen <= reserved + LEAP.
    """

    __slots__ = ("_emit_persist", "_receipt", "_requested", "reserved", "seen")

    def __init__(self, on_disk: int, emit: Callable[[Persist], None]) -> None:
        self.seen = on_disk  # highest ring seq seen; all numbers up to it may have been used
        self.reserved = on_disk
        self._requested = on_disk
        self._receipt = 0
        self._emit_persist = emit
        self.observe(on_disk)

    def observe(self, seq: int) -> None:
        """Record a ring sequence number that some node has used, so that this node's next ring gets a higher one."""
        self.seen = max(self.seen, min(seq, self.reserved + LEAP))
        if self._requested == self.reserved and self.seen + BLOCK // 2 > self.reserved:
            self._requested = self.seen + BLOCK
            self._receipt += 1
            self._emit_persist(Persist(self._receipt, NAME, self._requested.to_bytes(8, "big")))

    def persisted(self, receipt: int) -> None:
        """Record that the write requested by a Persist event is complete."""
        if receipt == self._receipt:
            self.reserved = self._requested
            self.observe(self.seen)

    def covers(self, seq: int) -> bool:
        return seq <= self.reserved
