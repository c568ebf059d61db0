"""Defines the arbiter's record of a cluster, and tracks the file that contains it.

The file consists of these fields:

    u8          the format version (1)
    16 bytes    the origin, which identifies the store's history
    u32         the store's era
    16 bytes    the ring id
    u16, n*u16  the number of nodes that have the newest writes, and their ids
    u32         the hold time of a vote, in milliseconds
    u64         the configuration version
    u16, n*u32  the number of configured nodes, and their ids
    checksum    see transport/checksum.py

Later versions may append fields before the checksum.
"""

from __future__ import annotations

from dataclasses import dataclass

from quorum.device.disk import Disk
from quorum.device.extension import MAX_NODES, encode_ring, read_ring
from transport.checksum import append_checksum, strip_checksum
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NodeId, RingId
from transport.witness import WitnessRecord

VERSION = 1
SAVE_AGAIN = 1.0
"""Seconds after a failed write until the next attempt."""


@dataclass(frozen=True, slots=True)
class ClusterRecord:
    """The data that the arbiter stores on disk about a cluster.

    origin:         the first epoch in the history of the cluster's store. The record applies only to that history.
    hold:           the longest time for which any node counts a vote after its last message, in seconds.
    config_version: the version of the newest configuration reported by a node that had the vote.
    nodes:          the nodes in that configuration.
    """

    origin: RingId
    witness: WitnessRecord
    hold: float = 0.0
    config_version: int = 0
    nodes: tuple[NodeId, ...] = ()

    def encode(self) -> bytes:
        witness = self.witness
        writer = Writer().u8(VERSION).raw(encode_ring(self.origin)).u32(witness.era).raw(encode_ring(witness.ring))
        writer.u16(len(witness.holders))
        for node in witness.holders:
            writer.u16(node)
        writer.u32(round(self.hold * 1000)).u64(self.config_version).u16(len(self.nodes))
        for node in self.nodes:
            writer.u32(node)
        return append_checksum(writer.done())

    @classmethod
    def decode(cls, data: bytes) -> ClusterRecord:
        """Decode the content of a record file. Raises WireError if it is damaged or has an unsupported version."""
        reader = Reader(strip_checksum(data))
        version = reader.u8()
        if version != VERSION:
            raise WireError(f"unsupported version {version}, expected {VERSION}")
        origin, era, ring = read_ring(reader), reader.u32(), read_ring(reader)
        holders = tuple(reader.u16() for _ in range(_read_count(reader)))
        hold, config_version = reader.u32() / 1000, reader.u64()
        nodes = tuple(reader.u32() for _ in range(_read_count(reader)))
        return cls(origin, WitnessRecord(era, ring, holders), hold, config_version, nodes)


def _read_count(reader: Reader) -> int:
    count = reader.u16()
    if count > MAX_NODES:
        raise WireError(f"too many nodes in a list: {count} (maximum {MAX_NODES})")
    return count


class RecordFile:
    """The record file of one cluster. Only one write is in progress at any time.

    stored:   the record on disk, or None.
    error:    the reason why the last write failed, or "".
    retry_at: the time of the next attempt after a failure, or None.
    """

    __slots__ = ("_cluster", "_disk", "_is_retrying", "_receipt", "_saving", "error", "retry_at", "stored")

    def __init__(self, cluster: str, stored: ClusterRecord | None, disk: Disk) -> None:
        self._cluster = cluster
        self._disk = disk
        self._is_retrying = False  # the write in progress follows one that has failed
        self._receipt = 0
        self._saving: ClusterRecord | None = None
        self.stored = stored
        self.error = ""
        self.retry_at: float | None = None

    @property
    def can_write(self) -> bool | None:
        """True if the next write will probably succeed in time; None until the disk has been probed."""
        return False if self.retry_at is not None or self._is_retrying else self._disk.works

    def witness(self, origin: RingId) -> WitnessRecord | None:
        """Return the stored record if it belongs to the store history identified by `origin`, otherwise None."""
        return self.stored.witness if self.stored is not None and self.stored.origin == origin else None

    def save(self, record: ClusterRecord, now: float) -> None:
        """Write the record, unless another write is in progress or has just failed."""
        if self._saving is None and self.retry_at is None:
            self._is_retrying = bool(self.error)
            self._saving, self.error = record, ""
            self._receipt = self._disk.save(self._cluster, record.encode(), now)

    def on_saved(self, receipt: int, error: str | None, now: float) -> bool:
        """Handle a completed write. Return False if the receipt is unknown."""
        if receipt != self._receipt or self._saving is None:
            return False
        if error is None:
            self.stored = self._saving
        self._saving, self._is_retrying = None, False
        self.error = error or ""
        self.retry_at = None if error is None else now + SAVE_AGAIN
        return True

    def handle_timeout(self, now: float) -> None:
        """Allow another write once the delay after a failure has passed."""
        if self.retry_at is not None and now >= self.retry_at:
            self.retry_at = None
