"""Sends the leader's state to a member that lacks it, as a stream of items split into chunks. Each chunk is multicast.

There are two kinds of transfer. The first contains only log records, and is used if all of these conditions hold:

- The member's tree is usable.
- The two logs are identical at least up to the last record that the member has applied.
- This node still has the records that the member lacks.

Otherwise, this node sends the tree entries that the member lacks, from the hash buckets whose sums differ. These are
followed by the operations' outcomes, the staged uploads and the subsequent log records. In both cases, the member
buffers the records that are logged after the START message is delivered.

At most MAX_OUTSTANDING bytes are in flight at a time, so a transfer never saturates the ring. The number of entries in
flight and per turn is also limited, because all members must process them quickly.
cfs/replication/transfer_receive.py implements the receiving side. See docs/internals/store-protocol.md, "Transfer".

An item consists of a u32 length, a u8 kind and a body:

    HEAD     position, u64 revision, limits, lineage
    ENTRY    one entry
    DROP     digests of entries to remove
    OUTCOME  ids and results
    STAGED   id, u64 touched, u32 number of chunks
    PIECE    one chunk of the upload
    RECORD   one log record
    END      position, u64 committed, 32-byte tree digest (zero without HEAD)
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterator
from enum import IntEnum
from itertools import islice

from cfs import turns
from cfs.log.log import ReplicatedLog
from cfs.log.records import MAX_LINEAGE, LogPosition, LogRecord
from cfs.replication.messages import CHUNK_BYTES, HAVE_BYTES, Chunk, Have, Need, Start
from cfs.tree.digest import DIGEST_BYTES, MAX_ENTRY, bucket_of, encode_entry
from cfs.tree.entries import Entry, StateImage
from cfs.tree.entry_table import drain
from cfs.tree.operations import ID_BYTES, RESULT_BYTES
from cfs.tree.outcome_table import make_table
from cfs.tree.state import TreeState
from transport.codec import Writer

MAX_OUTSTANDING = 256 << 10
MAX_ITEM = max(MAX_ENTRY, MAX_LINEAGE) + 4096
ITEM = struct.Struct("!IB")
OUTCOME_BYTES = ID_BYTES + RESULT_BYTES
_BYTES_PER_ITEM = 1024  # bytes that cost as much to transfer as one small item
_BATCH = 2  # outcomes or dropped digests per item; together they cost the receiver about as much as one entry


class Item(IntEnum):
    """A kind of item in a transfer."""

    HEAD = 1
    ENTRY = 2
    DROP = 3  # identified by the digests that the member sent in HAVE
    OUTCOME = 4
    STAGED = 5
    PIECE = 6
    RECORD = 7
    END = 8


def short_digest(entry: Entry) -> bytes:
    """Return the part of an entry's digest that is sent in HAVE and DROP."""
    return entry.digest.to_bytes(DIGEST_BYTES, "big")[:HAVE_BYTES]


def differing_buckets(state: TreeState, need: Need) -> tuple[int, ...]:
    """Return the buckets in which the member's tree differs from this node's; all buckets for a full transfer."""
    ours = state.bucket_sums()
    if need.everything:
        return tuple(range(len(ours)))
    theirs = (need.sums[i * DIGEST_BYTES : (i + 1) * DIGEST_BYTES] for i in range(len(ours)))
    return tuple(bucket for bucket, (one, other) in enumerate(zip(ours, theirs, strict=True)) if one != other)


def expects_have(need: Need) -> bool:
    """Return True if the member will answer START with a HAVE message, which lists the entries that it already has."""
    return not need.everything and any(need.sums)


_Items = Iterator[tuple[Item, bytes] | None]  # None: no item found in this turn
_LAST = (Item.END, b"")  # marks the end of the iterator; a real END item has a body


class TransferSender:
    """Sends one transfer, which contains this node's state as of the delivery of the START message."""

    def __init__(self, start: Start, need: Need, state: TreeState, log: ReplicatedLog, committed: int) -> None:
        self.start = start
        self._position = 0
        self._in_flight: deque[int] = deque()  # the number of items in each chunk in flight
        self._buffer = bytearray()
        self._buffered_items = 0  # number of items in the next chunk so far
        self._done = False
        self._cost = 0  # of the chunks of this turn, measured in small items
        self._have: set[bytes] = set()
        self.paused = False  # True if the turn has ended; call `resume` in the next turn
        end = (log.end, committed, bytes(DIGEST_BYTES))
        if start.differing is None:
            self._ready = True
            self._items = self._log_items(log.slice(start.after, log.end.index), end)
        else:
            self._ready = not expects_have(need)
            position = log.position_at(state.index)
            assert position is not None  # the log is never compacted beyond the applied index
            head = Writer().raw(position.encode()).u64(state.revision)
            head.blob(state.limits.encode()).raw(log.lineage(state.index).encode())
            image = state.image()
            end = (end[0], end[1], state.digest())
            records = log.slice(state.index, log.end.index)
            self._items = self._state_items(head.done(), frozenset(start.differing), image, records, end)

    def on_have(self, message: Have) -> None:
        """Record which entries the member has in the differing buckets."""
        digests = message.digests
        if not message.everything:
            self._have = {digests[i : i + HAVE_BYTES] for i in range(0, len(digests), HAVE_BYTES)}
        self._ready = True

    def on_delivered(self) -> None:
        """Handle the delivery of one of this node's chunks."""
        self._in_flight.popleft()

    def resume(self) -> None:
        """Resume sending after a pause, with a fresh budget of work."""
        self.paused, self._cost = False, 0

    def next_chunk(self) -> Chunk | None:
        """Return the next chunk to send now, or None."""
        if not self._ready or self._done or self.paused:
            return None
        if len(self._in_flight) * CHUNK_BYTES >= MAX_OUTSTANDING or sum(self._in_flight) >= turns.ARRIVING:
            return None
        while self._buffered_items < turns.SENT:
            if len(self._buffer) >= CHUNK_BYTES:
                break
            item = next(self._items, _LAST)
            if item is None:
                self.paused = True
                return None
            if item == _LAST:
                self._done = True
                break
            self._buffer += ITEM.pack(len(item[1]), item[0])
            self._buffer += item[1]
            self._buffered_items += 1
        data = bytes(self._buffer[:CHUNK_BYTES])
        del self._buffer[:CHUNK_BYTES]
        self._done = self._done and not self._buffer
        self._in_flight.append(self._buffered_items)
        self._cost += self._buffered_items + len(data) // _BYTES_PER_ITEM
        self.paused = self._cost >= turns.TRANSFERRED and not self._done
        self._buffered_items = 0
        self._position += 1
        return Chunk(self.start.number, self._position, self._done, data)

    def _log_items(self, records: list[LogRecord], end: tuple[LogPosition, int, bytes]) -> _Items:
        for record in records:
            yield Item.RECORD, record.encode()
        yield Item.END, Writer().raw(end[0].encode()).u64(end[1]).raw(end[2]).done()

    def _state_items(
        self,
        head: bytes,
        differing: frozenset[int],
        image: StateImage,
        records: list[LogRecord],
        end: tuple[LogPosition, int, bytes],
    ) -> _Items:
        yield Item.HEAD, head
        have = self._have  # digests that remain at the end are not in this node's tree
        for count, entry in enumerate(drain(image.entries), 1):
            if not count % turns.VISITED:
                yield None
            if bucket_of(entry.path) not in differing:
                continue
            digest = short_digest(entry)
            if digest in have:
                have.discard(digest)
            else:
                yield Item.ENTRY, encode_entry(entry)
        drop = sorted(have)
        for first in range(0, len(drop), _BATCH):
            yield Item.DROP, b"".join(drop[first : first + _BATCH])
        outcomes = make_table(image.outcomes).each_outcome()
        while batch := b"".join(ident + result for ident, result in islice(outcomes, _BATCH)):
            yield Item.OUTCOME, batch
        for ident, staged in image.staging.items():
            yield Item.STAGED, Writer().raw(ident).u64(staged.touched).u32(len(staged.chunks)).done()
            for piece in staged.chunks:
                yield Item.PIECE, piece
        yield from self._log_items(records, end)
