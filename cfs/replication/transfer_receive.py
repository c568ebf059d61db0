"""Receives a transfer. cfs/replication/transfer_send.py describes the format and implements the sender.

Each item is checked when it arrives: limits, paths and the chain of records. The digest of the whole tree is checked
when the tree is adopted (cfs/replication/local_store.py). No matter what a member sends, memory use is bounded by the
maximum size of a store, and a chunk's processing time by its length.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

from cfs import turns
from cfs.limits import CEILINGS, INLINE_BYTES, OUTCOMES, Limits
from cfs.log.records import Lineage, LogPosition, LogRecord, RecordKind, read_number
from cfs.replication.messages import HAVE_BYTES, MAX_HAVE, Chunk, Have, Need, Start
from cfs.replication.transfer_send import ITEM, MAX_ITEM, OUTCOME_BYTES, Item, expects_have, short_digest
from cfs.tree.digest import DIGEST_BYTES, bucket_of, decode_entry
from cfs.tree.entries import Entry, StagedUpload, StateImage
from cfs.tree.entry_table import EntryTable
from cfs.tree.operations import ID_BYTES, Code, Result
from cfs.tree.outcome_table import OutcomeTable
from cfs.tree.paths import check_path
from cfs.tree.state import TreeState
from cfs.turns import Turns
from transport.codec import Reader
from transport.errors import ClusterError, WireError

MAX_KEPT_BYTES = 64 << 20  # bytes of operations kept by the target during a transfer
MAX_KEPT = 100_000
MAX_RECORDS = 200_000  # per transfer; exceeds a node's retained and unwritten records together
MAX_RECORD_BYTES = 128 << 20


@dataclass(slots=True)
class ReceivedTransfer:
    """A completely received transfer.

    image:   the sender's state; None if only log records were sent.
    records: consecutive log records. With an image, they follow `position`. Without one, they follow the index `after`
             of the START message.
    digest:  the digest of the sender's tree at image.index.
    """

    image: StateImage | None
    position: LogPosition
    lineage: Lineage
    records: list[LogRecord]
    end: LogPosition
    committed: int
    digest: bytes


@dataclass(slots=True)
class _Head:
    position: LogPosition
    revision: int
    limits: Limits
    lineage: Lineage


@dataclass(slots=True)
class _Upload:
    ident: bytes
    touched: int
    missing: int
    chunks: list[bytes] = field(default_factory=list)


class KeptRecords:
    """Keeps the records logged during a transfer, in order. The receiver appends them after the transferred records."""

    def __init__(self) -> None:
        self.records: deque[tuple[RecordKind, bytes]] = deque()
        self._bytes = 0

    def keep(self, kind: RecordKind, body: bytes) -> bool:
        """Keep a record. Return False if the records exceed a limit, in which case the transfer must start over."""
        self.records.append((kind, body))
        self._bytes += len(body) + 64
        return len(self.records) <= MAX_KEPT and self._bytes <= MAX_KEPT_BYTES

    def take_records(self, count: int) -> list[tuple[RecordKind, bytes]]:
        """Remove and return up to `count` of the oldest records."""
        taken = [self.records.popleft() for _ in range(min(count, len(self.records)))]
        self._bytes -= sum(len(body) + 64 for _, body in taken)
        return taken


class TransferReceiver:
    """Receives one transfer. Created when START is delivered.

    chunks, bytes: the number of chunks and bytes received so far.
    """

    def __init__(self, start: Start, need: Need, state: TreeState, base: LogPosition | None) -> None:
        """Create the receiver.

        base: the position in this node's log after which the received records are appended. It is used only if the
              transfer contains nothing but records. None if this node's log does not contain that position.
        """
        self.start = start
        self.chunks = 0
        self.bytes = 0
        self._buffer = bytearray()
        self._head: _Head | None = None
        self._last_position = base if start.differing is None else None
        self._records: list[LogRecord] = []
        self._record_bytes = 0
        self._outcomes = OutcomeTable()
        self._outcome_index = 0
        self._staging: dict[bytes, StagedUpload] = {}
        self._staged = 0
        self._upload: _Upload | None = None
        self._end: tuple[LogPosition, int, bytes] | None = None
        self._entries = EntryTable()
        self._bytes = 0
        self._by_digest: dict[bytes, str] = {}
        self._have_pending = start.differing is not None and expects_have(need)
        if self._have_pending:
            self._entries = state.copy_entries()
            self._bytes = state.data_bytes

    @property
    def must_send_have(self) -> bool:
        """True if the sender is waiting for this node's HAVE."""
        return self._have_pending

    def make_have(self) -> Turns[Have]:
        """Build the HAVE message that answers START."""
        buckets = frozenset(self.start.differing or ())
        rest = EntryTable()
        rest_bytes = 0
        for count, entry in enumerate(self._entries.each_entry(), 1):
            if bucket_of(entry.path) in buckets:
                self._by_digest[short_digest(entry)] = entry.path
            else:
                rest[entry.path] = entry
                rest_bytes += entry.size
            if not count % turns.VISITED:
                yield
        self._have_pending = False
        if len(self._by_digest) <= MAX_HAVE:
            return Have(self.start.number, False, b"".join(self._by_digest))
        self._by_digest, self._entries, self._bytes = {}, rest, rest_bytes
        return Have(self.start.number, True, b"")

    def receive_chunk(self, chunk: Chunk) -> ReceivedTransfer | None:
        """Handle a chunk. Return the complete transfer after the last chunk, otherwise None. Raises WireError."""
        self.chunks += 1
        self.bytes += len(chunk.data)
        if chunk.position != self.chunks or self._have_pending:
            raise WireError(f"transfer: chunk {chunk.position}, expected {self.chunks}")
        self._buffer += chunk.data
        start = 0
        while len(self._buffer) - start >= ITEM.size:
            length, kind = ITEM.unpack_from(self._buffer, start)
            if length > MAX_ITEM:
                raise WireError(f"transfer: item too large: {length} bytes (maximum {MAX_ITEM})")
            begin = start + ITEM.size
            if len(self._buffer) < begin + length:
                break
            self._receive_item(kind, bytes(self._buffer[begin : begin + length]))
            start = begin + length
        del self._buffer[:start]
        return self._finish() if chunk.last else None

    def _receive_item(self, kind: int, body: bytes) -> None:
        if self._end is not None:
            raise WireError("transfer: item after the end")
        if self.start.differing is None:
            expected = kind in (Item.RECORD, Item.END)
        else:
            expected = (kind == Item.HEAD) == (self._head is None)
        if not expected:
            raise WireError(f"transfer: unexpected item of kind {kind}")
        match kind:
            case Item.HEAD:
                self._receive_head(body)
            case Item.ENTRY:
                self._receive_entry(decode_entry(body))
            case Item.DROP:
                self._drop_entries(body)
            case Item.OUTCOME:
                for one in _split(body, OUTCOME_BYTES):
                    self._receive_outcome(one)
            case Item.STAGED:
                self._begin_upload(body)
            case Item.PIECE:
                self._receive_piece(body)
            case Item.RECORD:
                self._receive_record(LogRecord.decode(body))
            case Item.END:
                reader = Reader(body)
                self._end = (LogPosition.read(reader), reader.u64(), reader.raw(DIGEST_BYTES))
                reader.expect_end()
            case _:
                raise WireError(f"transfer: item of unknown kind {kind}")

    def _receive_head(self, body: bytes) -> None:
        reader = Reader(body)
        position, revision = LogPosition.read(reader), read_number(reader)
        limits = Limits.decode(reader.blob(1024))
        try:
            limits.check()
        except ClusterError as error:
            raise WireError(f"transfer: {error}") from error
        self._head = _Head(position, revision, limits, Lineage.decode(reader.rest()))
        self._last_position = position

    def _receive_entry(self, entry: Entry) -> None:
        if check_path(entry.path, CEILINGS.depth) is not Code.OK:
            raise WireError(f"transfer: {entry.path!r} is not a valid path")
        old = self._entries.find(entry.path)
        self._entries[entry.path] = entry
        self._bytes += entry.size - (old.size if old else 0)
        if self._bytes > CEILINGS.total_bytes or len(self._entries) > CEILINGS.entries:
            raise WireError("transfer: exceeds the maximum size of a tree")

    def _drop_entries(self, body: bytes) -> None:
        for digest in _split(body, HAVE_BYTES):
            path = self._by_digest.pop(digest, None)
            if path is None:
                raise WireError("transfer: unknown entry in the list of deletions")
            entry = self._entries[path]
            if short_digest(entry) == digest:  # otherwise, a received entry has already replaced it
                del self._entries[path]
                self._bytes -= entry.size

    def _receive_outcome(self, one: bytes) -> None:
        index = Result.decode(one[ID_BYTES:]).index
        assert self._head is not None
        if not self._outcome_index <= index <= self._head.position.index or len(self._outcomes) >= OUTCOMES:
            raise WireError(f"transfer: outcome of index {index} out of order, or more than {OUTCOMES}")
        if self._outcomes.find(one[:ID_BYTES]) is not None:
            raise WireError(f"transfer: outcome of index {index} has the id of an earlier one")
        self._outcome_index = index
        self._outcomes.add(one[:ID_BYTES], one[ID_BYTES:])

    def _begin_upload(self, body: bytes) -> None:
        reader = Reader(body)
        upload = _Upload(reader.raw(ID_BYTES), reader.u64(), reader.u32())
        reader.expect_end()
        if self._upload is not None or len(self._staging) >= CEILINGS.staging_count:
            raise WireError("transfer: nested upload, or too many uploads")
        if self._head is None or upload.touched > self._head.position.index:
            raise WireError(f"transfer: upload has invalid log index {upload.touched}")
        # Two adjacent chunks together exceed a full one.
        if upload.missing > CEILINGS.staging_bytes // INLINE_BYTES * 2:
            raise WireError(f"transfer: upload has too many chunks: {upload.missing}")
        self._upload = upload
        self._end_upload()

    def _receive_piece(self, data: bytes) -> None:
        if self._upload is None:
            raise WireError("transfer: chunk without an upload")
        self._staged += len(data)
        if self._staged > CEILINGS.staging_bytes or len(data) > INLINE_BYTES:
            raise WireError("transfer: uploads exceed their limit")
        self._upload.chunks.append(data)
        self._end_upload()

    def _end_upload(self) -> None:
        upload = self._upload
        if upload is not None and len(upload.chunks) == upload.missing:
            size = sum(len(chunk) for chunk in upload.chunks)
            self._staging[upload.ident] = StagedUpload(tuple(upload.chunks), size, upload.touched)
            self._upload = None

    def _receive_record(self, record: LogRecord) -> None:
        if self._last_position is None or not record.follows(self._last_position):
            raise WireError(f"transfer: log record {record.index} does not follow the previous one")
        self._last_position = record.position
        self._records.append(record)
        self._record_bytes += len(record.body)
        if len(self._records) > MAX_RECORDS or self._record_bytes > MAX_RECORD_BYTES:
            raise WireError("transfer: too many log records")

    def _finish(self) -> ReceivedTransfer:
        if self._end is None or self._buffer or self._upload is not None:
            raise WireError("transfer: incomplete")
        end, committed, digest = self._end
        if self._last_position != end:
            raise WireError("transfer: the records do not end where the sender's log does")
        head = self._head
        if head is None:
            return ReceivedTransfer(
                image=None,
                position=end,
                lineage=Lineage(),
                records=self._records,
                end=end,
                committed=committed,
                digest=digest,
            )
        image = StateImage(
            index=head.position.index,
            revision=head.revision,
            limits=head.limits,
            entries=self._entries,
            outcomes=self._outcomes,
            staging=self._staging,
        )
        return ReceivedTransfer(
            image=image,
            position=head.position,
            lineage=head.lineage,
            records=self._records,
            end=end,
            committed=committed,
            digest=digest,
        )


def _split(data: bytes, size: int) -> list[bytes]:
    if len(data) % size:
        raise WireError(f"transfer: list of {len(data)} bytes, not a multiple of {size}")
    return [data[i : i + size] for i in range(0, len(data), size)]
