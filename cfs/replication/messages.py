"""Encodes and decodes the replica's messages. Each is multicast to all members in total order.

Encoding, big-endian: u8 version = 1, u8 type, 16-byte ring id, then the body. The ring id is that of the regular
configuration in which the message was sent. A message delivered in another configuration is void.
docs/internals/store-protocol.md specifies the messages. Decoders raise only WireError, and check sizes before they
allocate memory.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum
from itertools import pairwise

from cfs.log.log import NO_MARK, NO_PROOF, NO_RANK, TAIL_EPOCHS, EpochSpan, LogRank, Mark, Proof
from cfs.log.records import (
    CHAIN_BYTES,
    MAX_NODES,
    START,
    EpochKind,
    LogPosition,
    VoterSet,
    encode_ring_id,
    read_number,
    read_ring_id,
)
from cfs.tree.digest import BUCKETS, DIGEST_BYTES
from cfs.tree.operations import MAX_OPERATION
from transport.codec import Reader, Writer
from transport.errors import WireError
from transport.ids import NO_RING, NodeId, RingId

VERSION = 1
CHUNK_BYTES = 64 << 10
MAX_HAVE = 65_536  # entry digests in one HAVE; if the differing buckets have more, all their entries are sent
HAVE_BYTES = 16  # bytes of an entry's digest in HAVE and DROP
SUM_BYTES = BUCKETS * DIGEST_BYTES
_EPOCH_KINDS = {int(kind): kind for kind in EpochKind}
_DISK_OK, _DEVICE, _UNBROKEN, _SAME_LISTS = 1, 2, 4, 8  # flags of a report
_REPORT_FLAGS = frozenset((0, 1, 2, 3, 6, 7))  # each with or without _SAME_LISTS


class Type(IntEnum):
    """The message types. The numbers are part of the protocol and must never be reused."""

    REPORT = 1
    READY = 2
    LOST = 3
    OPERATION = 4
    VOTER_SET = 5
    BARRIER = 6
    NEED = 7
    START = 8
    HAVE = 9
    CHUNK = 10
    COMPARE = 11
    TREE = 12


class Health(IntEnum):
    """The condition of a store. Only a GOOD store counts toward a data majority and can lead."""

    FRESH = 0  # a new node that has never had a store
    GOOD = 1
    LOST = 2  # missing, damaged or older than its marker: a learner until resynced


NO_DIGEST = bytes(DIGEST_BYTES)  # reported by a LOST store whose tree does not belong to its log
_HEALTHS = {int(health): health for health in Health}


@dataclass(slots=True)
class Report:
    """The state of one member's store. It is sent once per configuration, and again when the nodelist changes.

    nodes:            node -> votes, from the member's nodelist.
    committed:        the epoch and index of the last record known to be committed.
    origin:           the first epoch in the log.
    tail:             the newest epochs in the log.
    pending:          a new voter set that is not known to be committed, with its log index; None if there is none.
    known:            node -> the log position (`LogRank.majority`) that the node is known to have had on disk.
    revision, digest: the revision and digest of the tree at log index `applied`.
    device:           True if a quorum device is configured. `unbroken` and `proof` are sent only in that case.
    unbroken:         see QuorumDevice (cfs/replication/witness.py).
    proof:            the newest epoch on the member's disk that lists the member as having the data.
    same_lists:       True if `nodes`, `voter_set` and `pending` are omitted because they equal those in the first
                      report of this ring.
    """

    health: Health = Health.FRESH
    disk_ok: bool = True
    nodes: dict[NodeId, int] = field(default_factory=dict)
    rank: LogRank = NO_RANK
    end: LogPosition = START
    committed: Mark = NO_MARK
    origin: RingId = NO_RING
    tail: tuple[EpochSpan, ...] = ()
    voter_set: VoterSet = field(default_factory=VoterSet)
    pending: tuple[int, VoterSet] | None = None
    known: dict[NodeId, Mark] = field(default_factory=dict)
    applied: int = 0
    revision: int = 0
    digest: bytes = NO_DIGEST
    device: bool = False
    unbroken: bool = False
    proof: Proof = NO_PROOF
    same_lists: bool = False

    def has_lists_of(self, other: Report) -> bool:
        return self.nodes == other.nodes and self.voter_set == other.voter_set and self.pending == other.pending

    def body(self, writer: Writer) -> None:
        flags = self.disk_ok * _DISK_OK | self.device * _DEVICE | (self.device and self.unbroken) * _UNBROKEN
        writer.u8(self.health).u8(flags | self.same_lists * _SAME_LISTS)
        if not self.same_lists:
            writer.raw(VoterSet(0, self.nodes).encode())
        writer.u32(self.rank.era)
        _write_mark(writer, self.rank.majority)
        writer.raw(self.end.encode())
        _write_mark(writer, self.committed)
        writer.raw(encode_ring_id(self.origin)).u16(len(self.tail))
        for span in self.tail:
            writer.raw(encode_ring_id(span.ring_id)).u64(span.first_index).u8(span.kind)
        if not self.same_lists:
            writer.raw(self.voter_set.encode()).u64(self.pending[0] if self.pending else 0)
            if self.pending:
                writer.raw(self.pending[1].encode())
        writer.u16(len(self.known))
        for node, mark in sorted(self.known.items()):
            _write_mark(writer.u16(node), mark)
        writer.u64(self.applied).u64(self.revision).raw(self.digest)
        if self.device:
            writer.u32(self.proof[0]).raw(encode_ring_id(self.proof[1]))

    @classmethod
    def read(cls, reader: Reader) -> Report:
        health, flags = reader.u8(), reader.u8()
        if health not in _HEALTHS or flags & ~_SAME_LISTS not in _REPORT_FLAGS:
            raise WireError(f"report: unknown health {health} or flags {flags}")
        same_lists = bool(flags & _SAME_LISTS)
        nodes = {} if same_lists else VoterSet.read(reader).votes
        era, majority, end, committed = reader.u32(), _read_mark(reader), LogPosition.read(reader), _read_mark(reader)
        origin, tail = read_ring_id(reader), _read_epochs(reader, end.index)
        voter_set, index = (VoterSet(), 0) if same_lists else (VoterSet.read(reader), read_number(reader))
        pending = (index, VoterSet.read(reader)) if index else None
        known: dict[NodeId, Mark] = {}
        for _ in range(_read_node_count(reader)):
            node = reader.u16()
            known[node] = _read_mark(reader)
        applied, revision, digest = reader.u64(), reader.u64(), reader.raw(DIGEST_BYTES)
        proof = (reader.u32(), read_ring_id(reader)) if flags & _DEVICE else NO_PROOF
        rank = LogRank(era, majority, (end.epoch, end.index))
        return cls(
            health=_HEALTHS[health],
            disk_ok=bool(flags & _DISK_OK),
            nodes=nodes,
            rank=rank,
            end=end,
            committed=committed,
            origin=origin,
            tail=tail,
            voter_set=voter_set,
            pending=pending,
            known=known,
            applied=applied,
            revision=revision,
            digest=digest,
            device=bool(flags & _DEVICE),
            unbroken=bool(flags & _UNBROKEN),
            proof=proof,
            same_lists=same_lists,
        )


@dataclass(slots=True)
class Ready:
    """Announces that the sender is quorate and has the leader's log on disk.

    If the store is already open for writes, READY means that the sender has caught up. From then on, the sender counts
    toward the majority that commits a write.

    attempt:      the sequence number of the leader election.
    index, chain: the last index of the log, and the chain hash of its last record.
    """

    attempt: int
    index: int
    chain: bytes

    def body(self, writer: Writer) -> None:
        writer.u32(self.attempt).u64(self.index).raw(self.chain)

    @classmethod
    def read(cls, reader: Reader) -> Ready:
        return cls(reader.u32(), reader.u64(), reader.raw(CHAIN_BYTES))


@dataclass(slots=True)
class Lost:
    """The sender is no longer ready, because its disk has failed or hung, or because it has fallen behind."""

    def body(self, writer: Writer) -> None:
        pass

    @classmethod
    def read(cls, reader: Reader) -> Lost:
        return cls()


@dataclass(slots=True)
class Propose:
    """Proposes an operation. If the store is open for writes, the members log it when this message is delivered."""

    operation: bytes

    def body(self, writer: Writer) -> None:
        writer.raw(self.operation)

    @classmethod
    def read(cls, reader: Reader) -> Propose:
        if reader.left > MAX_OPERATION:
            raise WireError(f"operation too large: {reader.left} bytes (maximum {MAX_OPERATION})")
        return cls(reader.rest())


@dataclass(slots=True)
class ProposeSet:
    """Proposes a new voter set. It is logged only if it has the next version number and no other change is pending."""

    voter_set: VoterSet

    def body(self, writer: Writer) -> None:
        writer.raw(self.voter_set.encode())

    @classmethod
    def read(cls, reader: Reader) -> ProposeSet:
        return cls(VoterSet.read(reader))


@dataclass(slots=True)
class Barrier:
    """A barrier for linearizable reads, sent with safe delivery.

    If the barrier is delivered in the regular configuration, every member has received it in this configuration. This
    proves that no newer configuration was accepting writes when the barrier was sent.
    """

    number: int

    def body(self, writer: Writer) -> None:
        writer.u64(self.number)

    @classmethod
    def read(cls, reader: Reader) -> Barrier:
        return cls(reader.u64())


@dataclass(slots=True)
class Need:
    """Requests a transfer, because the sender lacks the leader's state.

    attempt:    the sequence number of the leader election whose state is requested.
    end, tail:  the end and the newest epochs of the sender's log.
    applied:    the last log index applied to the sender's tree. Records up to this index cannot be dropped.
    everything: True if the sender needs the whole store, not only the differences.
    sums:       the checksum of each hash bucket of the sender's tree, in order.
    """

    attempt: int
    end: LogPosition
    applied: int
    everything: bool
    tail: tuple[EpochSpan, ...]
    sums: bytes

    def body(self, writer: Writer) -> None:
        writer.u32(self.attempt).raw(self.end.encode()).u64(self.applied).u8(self.everything).u16(len(self.tail))
        for span in self.tail:
            writer.raw(encode_ring_id(span.ring_id)).u64(span.first_index).u8(span.kind)
        writer.raw(self.sums)

    @classmethod
    def read(cls, reader: Reader) -> Need:
        attempt, end, applied = reader.u32(), LogPosition.read(reader), reader.u64()
        everything = reader.u8()
        if everything > 1:
            raise WireError(f"need: invalid flag {everything}")
        return cls(attempt, end, applied, bool(everything), _read_epochs(reader, end.index), reader.raw(SUM_BYTES))


@dataclass(slots=True)
class Start:
    """Starts a transfer to `target`. Records logged after this message are not transferred: the target buffers them.

    number:    the sequence number of the transfer within this ring.
    after:     the last log index that the sender's and target's logs have in common; 0 if there is none.
    differing: the hash buckets in which the two trees differ. The transfer begins with the sender's state, limited to
               the entries in these buckets. None if the transfer contains only the log records that follow `after`.
    """

    attempt: int
    number: int
    target: NodeId
    after: int
    differing: tuple[int, ...] | None = None

    def body(self, writer: Writer) -> None:
        writer.u32(self.attempt).u32(self.number).u16(self.target).u64(self.after).u8(self.differing is not None)
        if self.differing is not None:
            writer.raw(bytes(self.differing))

    @classmethod
    def read(cls, reader: Reader) -> Start:
        attempt, number, target = reader.u32(), reader.u32(), reader.u16()
        after, has_buckets = reader.u64(), reader.u8()
        if has_buckets > 1 or reader.left > BUCKETS * has_buckets:
            raise WireError("start: list of buckets too long")
        return cls(attempt, number, target, after, tuple(reader.rest()) if has_buckets else None)


@dataclass(slots=True)
class Have:
    """Lists the entries that the target of a transfer already has in the hash buckets that differ from the source's.

    Each entry is identified by the first 16 bytes of its digest.

    everything: True if there are too many digests, so the source must transfer all entries in these buckets.
    """

    number: int
    everything: bool
    digests: bytes

    def body(self, writer: Writer) -> None:
        writer.u32(self.number).u8(self.everything).raw(self.digests)

    @classmethod
    def read(cls, reader: Reader) -> Have:
        number, everything = reader.u32(), reader.u8()
        if everything > 1 or reader.left > MAX_HAVE * HAVE_BYTES or reader.left % HAVE_BYTES:
            raise WireError(f"have: invalid list of digests ({reader.left} bytes)")
        return cls(number, bool(everything), reader.rest())


@dataclass(slots=True)
class Chunk:
    """A part of a transfer's stream of items (cfs/replication/transfer_send.py).

    number: number of the transfer.
    position: position of this chunk in the stream, starting at 1.
    last:   True for the last chunk.
    """

    number: int
    position: int
    last: bool
    data: bytes

    def body(self, writer: Writer) -> None:
        writer.u32(self.number).u32(self.position).u8(self.last).raw(self.data)

    @classmethod
    def read(cls, reader: Reader) -> Chunk:
        number, position, last = reader.u32(), reader.u32(), reader.u8()
        if last > 1 or reader.left > CHUNK_BYTES:
            raise WireError(f"chunk too large: {reader.left} bytes (maximum {CHUNK_BYTES})")
        return cls(number, position, bool(last), reader.rest())


@dataclass(slots=True)
class Compare:
    """Asks each up-to-date member for its tree's digest, as of the log index at which this message is delivered."""

    def body(self, writer: Writer) -> None:
        pass

    @classmethod
    def read(cls, reader: Reader) -> Compare:
        return cls()


@dataclass(slots=True)
class Tree:
    """The digest of the sender's tree at log index `index`."""

    index: int
    digest: bytes

    def body(self, writer: Writer) -> None:
        writer.u64(self.index).raw(self.digest)

    @classmethod
    def read(cls, reader: Reader) -> Tree:
        return cls(read_number(reader), reader.raw(DIGEST_BYTES))


Message = Report | Ready | Lost | Propose | ProposeSet | Barrier | Need | Start | Have | Chunk | Compare | Tree

_TYPES: dict[type[Message], Type] = {
    Report: Type.REPORT,
    Ready: Type.READY,
    Lost: Type.LOST,
    Propose: Type.OPERATION,
    ProposeSet: Type.VOTER_SET,
    Barrier: Type.BARRIER,
    Need: Type.NEED,
    Start: Type.START,
    Have: Type.HAVE,
    Chunk: Type.CHUNK,
    Compare: Type.COMPARE,
    Tree: Type.TREE,
}
_CLASSES: dict[int, type[Message]] = {int(number): made for made, number in _TYPES.items()}


def encode(ring: RingId, message: Message) -> bytes:
    """Encode a message for the configuration `ring`."""
    writer = Writer().u8(VERSION).u8(_TYPES[type(message)]).raw(encode_ring_id(ring))
    message.body(writer)
    return writer.done()


def decode(payload: bytes) -> tuple[RingId, Message]:
    """Decode a message. Return the ring in which it was sent, and the message. Raises WireError."""
    reader = Reader(payload)
    version, number, ring = reader.u8(), reader.u8(), read_ring_id(reader)
    made = _CLASSES.get(number)
    if version != VERSION or made is None:
        raise WireError(f"store message: unknown version {version} or type {number}")
    message = made.read(reader)
    return ring, message


def encode_mark(mark: Mark) -> bytes:
    """Encode the log position `LogRank.majority`, which each member sends during the synchronization barrier."""
    writer = Writer()
    _write_mark(writer, mark)
    return writer.done()


def decode_mark(state: bytes) -> Mark:
    """Decode the log position `LogRank.majority` from a member's synchronization state.

    Raises WireError if the state is malformed.
    """
    return _read_mark(Reader(state))


def _write_mark(writer: Writer, mark: Mark) -> None:
    writer.raw(encode_ring_id(mark[0])).u64(mark[1])


def _read_mark(reader: Reader) -> Mark:
    return read_ring_id(reader), read_number(reader)


def _read_epochs(reader: Reader, end: int) -> tuple[EpochSpan, ...]:
    """Read the newest epochs of a log that ends at index `end`. Raises WireError if they are not in order."""
    count = reader.u16()
    if count > TAIL_EPOCHS:
        raise WireError(f"too many epochs: {count} (maximum {TAIL_EPOCHS})")
    tail = tuple(EpochSpan(read_ring_id(reader), read_number(reader), _read_epoch_kind(reader)) for _ in range(count))
    for before, after in pairwise(tail):
        if before.ring_id > after.ring_id or before.first_index >= after.first_index:
            raise WireError(f"epoch {after.ring_id} does not follow {before.ring_id}")
    if tail and tail[-1].first_index > end:
        raise WireError(f"epoch {tail[-1].ring_id} begins after the log's end")
    return tail


def _read_epoch_kind(reader: Reader) -> EpochKind:
    kind = _EPOCH_KINDS.get(reader.u8())
    if kind is None:
        raise WireError("epoch of unknown kind")
    return kind


def _read_node_count(reader: Reader) -> int:
    count = reader.u16()
    if count > MAX_NODES:
        raise WireError(f"too many nodes in a list: {count} (maximum {MAX_NODES})")
    return count
