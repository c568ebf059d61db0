"""Defines log records, and the lineage of a log: its epochs and its voter set.

A record's chain hash (`chain`) is the SHA-256 of its predecessor's chain hash and the record itself. Two logs with the
same chain hash at one index are therefore identical up to that index. On disk, records are stored in checksummed frames
(cfs/io/logfile.py); on the ring, they are sent in sealed datagrams.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import IntEnum

from cfs.tree.operations import Kind, Operation
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import MAX_NODE_ID, NO_RING, NodeId, RingId

CHAIN_BYTES = 32
GENESIS = bytes(CHAIN_BYTES)  # the chain before index 1
MAX_BODY = 1 << 20  # maximum bytes of a record's body
MAX_LINEAGE = 1 << 22  # maximum bytes of an encoded lineage
MAX_NUMBER = 1 << 62  # the highest index, version or ring seq, so that adding 1 never overflows 64 bits
MAX_NODES = 1024  # maximum number of nodes in any list
KEPT_EPOCHS = 512  # per log: the first and the newest ones; members that are further behind need a state transfer
_HEAD = struct.Struct("!QQIIB32s")  # index, epoch (seq, rep, incarnation), kind, chain
_CHAINED_HEAD = struct.Struct("!QQIIB")
_RING = struct.Struct("!QII")


class RecordKind(IntEnum):
    """The kinds of log record. The numbers are stored on disk and must never be reused."""

    OPERATION = 1  # cfs.tree.operations.Operation
    EPOCH = 2  # EpochRecord: the opening of a primary
    VOTER_SET = 3  # VoterSet: the nodes that hold data, and their votes


_KINDS = {int(kind): kind for kind in RecordKind}


@dataclass(frozen=True, slots=True)
class LogPosition:
    """A position in a log: the index, epoch and chain hash of one record.

    START is the position before the first record.
    """

    index: int = 0
    epoch: RingId = NO_RING
    chain: bytes = GENESIS

    def encode(self) -> bytes:
        return struct.pack("!Q", self.index) + encode_ring_id(self.epoch) + self.chain

    @classmethod
    def read(cls, reader: Reader) -> LogPosition:
        """Read an encoded position. Raises WireError."""
        return cls(read_number(reader), read_ring_id(reader), reader.raw(CHAIN_BYTES))


START = LogPosition()


@dataclass(slots=True)
class LogRecord:
    """One log record. Its encoding takes 57 bytes plus the body.

    index: 1, 2, 3, ...
    epoch: the ring id of the primary that logged the record.
    """

    index: int
    epoch: RingId
    kind: RecordKind
    body: bytes
    chain: bytes

    @classmethod
    def after(cls, previous: LogPosition, epoch: RingId, kind: RecordKind, body: bytes) -> LogRecord:
        """Create the record that follows `previous`, and compute its chain hash."""
        index = previous.index + 1
        return cls(index, epoch, kind, body, chain_of(previous.chain, index, epoch, kind, body))

    def follows(self, previous: LogPosition) -> bool:
        """Return True if this is the next record after `previous`. The chain hash is recomputed and compared."""
        return self.index == previous.index + 1 and self.chain == chain_of(
            previous.chain, self.index, self.epoch, self.kind, self.body
        )

    @property
    def position(self) -> LogPosition:
        return LogPosition(self.index, self.epoch, self.chain)

    def encode(self) -> bytes:
        epoch = self.epoch
        return _HEAD.pack(self.index, epoch.seq, epoch.rep, epoch.incarnation, self.kind, self.chain) + self.body

    @classmethod
    def decode(cls, data: bytes | memoryview) -> LogRecord:
        """Decode a record. Raises WireError. The chain hash is not checked (see `follows`)."""
        if not _HEAD.size <= len(data) <= _HEAD.size + MAX_BODY:
            raise WireError(f"log record: {len(data)} bytes, expected {_HEAD.size} to {_HEAD.size + MAX_BODY}")
        index, seq, rep, incarnation, kind, chain = _HEAD.unpack_from(data)
        known = _KINDS.get(kind)
        if known is None or not 0 < index <= MAX_NUMBER or seq > MAX_NUMBER:
            raise WireError(f"log record: unknown kind {kind} or invalid index {index}")
        return cls(index, RingId(seq, rep, incarnation), known, bytes(data[_HEAD.size :]), chain)


def chain_of(previous: bytes, index: int, epoch: RingId, kind: RecordKind, body: bytes) -> bytes:
    """Return a record's chain hash: the SHA-256 of the previous chain hash, the record's header and its body."""
    head = _CHAINED_HEAD.pack(index, epoch.seq, epoch.rep, epoch.incarnation, kind)
    return hashlib.sha256(b"".join((previous, head, body))).digest()


def highest_level(records: Iterable[LogRecord]) -> int:
    """Return the highest store level (cfs/limits.py) that a RAISE operation in these records sets; 0 if none does."""
    raising = (one.body for one in records if one.kind is RecordKind.OPERATION and one.body[1] == Kind.RAISE)
    return max((int.from_bytes(Operation.decode(body).data) for body in raising), default=0)


class EpochKind(IntEnum):
    """The basis on which an epoch was opened, such as a data majority or the arbiter's vote.

    Epochs opened in local mode are NARROW (cfs/replication/leader_choice.py).
    """

    MAJORITY = 1  # a data majority was present
    NARROW = 2  # no data majority, but the node was quorate, and every intact store present took part
    FORCED = 3  # by `clusterctl recover`, or by a host that has left its cluster
    WITNESSED = 4  # half of the data was present, with the arbiter's vote; needs limits.DEVICE_LEVEL


@dataclass(frozen=True, slots=True)
class EpochRecord:
    """The first log record of an epoch. It is written when the members of a ring start to accept writes.

    ring_id:     identifies the epoch.
    parent:      the previous epoch; NO_RING for the first.
    first_index: the log index of this record.
    voter_set:   the version of the active voter set.
    era:         a counter that is incremented only by a recovery that an operator confirmed.
    holders:     sorted ids of the members that had the state on disk when the epoch was opened.
    """

    ring_id: RingId
    parent: RingId
    first_index: int
    voter_set: int
    kind: EpochKind
    era: int
    holders: tuple[NodeId, ...]

    def encode(self) -> bytes:
        writer = Writer().raw(encode_ring_id(self.ring_id)).raw(encode_ring_id(self.parent))
        writer.u64(self.first_index).u64(self.voter_set).u8(self.kind).u32(self.era).u16(len(self.holders))
        for holder in self.holders:
            writer.u16(holder)
        return writer.done()

    @classmethod
    def read(cls, reader: Reader) -> EpochRecord:
        """Read an encoded epoch record. Raises WireError."""
        ring_id, parent = read_ring_id(reader), read_ring_id(reader)
        first, voter_set = read_number(reader), read_number(reader)
        kind, era, count = reader.u8(), reader.u32(), _read_count(reader)
        holders = tuple(reader.u16() for _ in range(count))
        if kind not in frozenset(EpochKind):
            raise WireError(f"epoch record: unknown kind {kind}")
        return cls(
            ring_id=ring_id,
            parent=parent,
            first_index=first,
            voter_set=voter_set,
            kind=EpochKind(kind),
            era=era,
            holders=holders,
        )

    @classmethod
    def decode(cls, data: bytes) -> EpochRecord:
        """Decode the body of an EPOCH record. Raises WireError."""
        reader = Reader(data)
        record = cls.read(reader)
        reader.expect_end()
        return record


@dataclass(frozen=True, slots=True)
class VoterSet:
    """A voter set: the nodes that hold data, and their votes.

    version: incremented by each change; 0 = never set.
    """

    version: int = 0
    votes: dict[NodeId, int] = field(default_factory=dict, hash=False)

    def encode(self) -> bytes:
        writer = Writer().u64(self.version).u16(len(self.votes))
        for node, votes in sorted(self.votes.items()):
            writer.u16(node).u32(votes)
        return writer.done()

    @classmethod
    def read(cls, reader: Reader) -> VoterSet:
        """Read an encoded voter set. Raises WireError."""
        version, count = read_number(reader), _read_count(reader)
        votes: dict[NodeId, int] = {}
        for _ in range(count):
            node = reader.u16()
            if node == 0 or node > MAX_NODE_ID or node in votes:
                raise WireError(f"voter set: node {node} is invalid or listed twice")
            votes[node] = reader.u32()
        return cls(version, votes)

    @classmethod
    def decode(cls, data: bytes) -> VoterSet:
        """Decode the body of a VOTER_SET record. Raises WireError."""
        reader = Reader(data)
        made = cls.read(reader)
        reader.expect_end()
        return made


@dataclass(frozen=True, slots=True)
class Lineage:
    """The history of a tree at a log position: its epochs, oldest first, and the active voter set."""

    epochs: tuple[EpochRecord, ...] = ()
    voter_set: VoterSet = field(default_factory=VoterSet)

    def encode(self) -> bytes:
        writer = Writer().raw(self.voter_set.encode()).u32(len(self.epochs))
        for epoch in self.epochs:
            writer.raw(epoch.encode())
        return writer.done()

    @classmethod
    def decode(cls, data: bytes) -> Lineage:
        """Decode a lineage. Raises WireError."""
        if len(data) > MAX_LINEAGE:
            raise WireError(f"lineage too large: {len(data)} bytes (maximum {MAX_LINEAGE})")
        reader = Reader(data)
        voter_set, count = VoterSet.read(reader), reader.u32()
        if count > KEPT_EPOCHS:
            raise WireError(f"lineage: too many epochs: {count} (maximum {KEPT_EPOCHS})")
        epochs = tuple(EpochRecord.read(reader) for _ in range(count))
        reader.expect_end()
        return cls(epochs, voter_set)


def encode_ring_id(ring: RingId) -> bytes:
    """Encode a ring id in 16 bytes: u64 seq, u32 rep, u32 incarnation."""
    return _RING.pack(ring.seq, ring.rep, ring.incarnation)


def read_ring_id(reader: Reader) -> RingId:
    """Read an encoded ring id. Raises WireError."""
    return RingId(read_number(reader), reader.u32(), reader.u32())


def read_number(reader: Reader) -> int:
    """Read an index, version or ring seq. Raises WireError if it exceeds MAX_NUMBER."""
    value = reader.u64()
    if value > MAX_NUMBER:
        raise WireError(f"number {value} is too large (maximum {MAX_NUMBER})")
    return value


def _read_count(reader: Reader) -> int:
    count = reader.u16()
    if count > MAX_NODES:
        raise WireError(f"too many nodes in a list: {count} (maximum {MAX_NODES})")
    return count
