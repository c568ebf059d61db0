"""Defines the replica's disk requests, and the store image that is read from disk at startup.

The replica issues requests as events (`next_event`). They are executed in order by cfs/io/store.py, or by
tests/sim/disk.py in the simulator. Each request has a number, called its receipt. Each request except MarkCommit gets
one answer, which consists of the receipt and an error (`Replica.on_persisted`). If the error is None, the request and
every append before it are on disk. Otherwise, the error is a message, and no part of the request can be relied on.
A Checkpoint may be answered after appends that were requested later.

While a disk is failing (full, read-only, I/O error), every request fails. Answers with receipt 0 belong to no request
and report the disk's state. Such an answer carries an error message when the disk fails, and None when it recovers.
After a failure, the log on disk ends with the last successful request, and the replica resumes appending from there.
During a repair, an answer with the receipt PROGRESS reports each completed step.

A working disk can also reject a single request. Examples are records that do not follow the log's end, a truncation
that would drop committed records, and a request before any store exists. One second later, an answer with receipt 0
reports a recovery. The replica then repeats everything after the last successful request.

A truncation never drops records that are committed or in the database. If requested, it quarantines records before it
drops them. A new store is complete before it replaces the old one.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from cfs.log.records import START, Lineage, LogPosition, LogRecord
from cfs.tree.entries import StateDelta, StateImage


@dataclass(frozen=True, slots=True)
class AppendLog:
    """A request to append `records`, which must directly follow the end of the log.

    After a crash, the log may contain only a prefix of these records. Appends that are queued together share one fsync.
    The store remains in its old epoch until the new epoch's EPOCH record is on disk.

    commit_index: the highest index known to be committed. It is stored with the records.
    sync:         False to answer the request as soon as the records are written, without waiting for an fsync
                  (`durability: memory`).
    """

    receipt: int
    records: tuple[LogRecord, ...]
    commit_index: int = 0
    sync: bool = True


@dataclass(frozen=True, slots=True)
class MarkCommit:
    """Records that everything up to `index` is committed.

    This request is never answered. The mark is written with the next append, or within 1 s.
    """

    index: int


@dataclass(frozen=True, slots=True)
class TruncateTail:
    """Drops the log records after `after_index`, which must not be below the last checkpoint or the commit index."""

    receipt: int
    after_index: int
    quarantine: bool  # first quarantine the records under discarded/ with `reason`
    reason: str


@dataclass(frozen=True, slots=True)
class ReplaceStore:
    """A request to replace the whole store atomically. A crash leaves either the complete old store or the new one.

    With an empty image, this request also creates a node's first store.

    image, lineage:     the state at `position`; image.index == position.index.
    records:            the log records after `position`.
    commit_index:       the highest index known to be committed, >= position.index.
    revisions, entries: the old tree's first and last revisions and its number of entries, for `fs discarded`. The
                        caller must supply them, because the database on disk is only as recent as the last checkpoint.
    repair:             True if the new store is an intact copy of the old one, whose files are damaged. The request is
                        refused unless both logs end at the same position and all entries match their digests. Later
                        appends need not wait for the repair, because they are valid for both stores.
    """

    receipt: int
    image: StateImage
    position: LogPosition
    lineage: Lineage
    records: tuple[LogRecord, ...] = ()
    commit_index: int = 0
    quarantine: bool = False  # quarantine the old store under discarded/ with `reason`; always done if it is damaged
    reason: str = ""
    revisions: tuple[int, int] = (0, 0)
    entries: int = 0
    repair: bool = False


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """A request to update the database to `position`, so that older log records can be dropped.

    Request a checkpoint on shutdown, and whenever the log has grown by CHECKPOINT_BYTES or CHECKPOINT_RECORDS. Do not
    request one while the store is idle.

    delta: the changes since the last checkpoint (`TreeState.take_delta`). Pass each delta only once. After an error,
           the disk worker keeps the delta and writes it together with the next one.
    """

    receipt: int
    delta: StateDelta
    position: LogPosition
    lineage: Lineage


@dataclass(frozen=True, slots=True)
class ProbeDisk:
    """Writes and syncs a small file beside the store, to find out whether the disk works. The store is not changed."""

    receipt: int


PROGRESS = -1
CHECKPOINT_BYTES = 16 << 20
CHECKPOINT_RECORDS = 20_000

DiskRequest = AppendLog | MarkCommit | TruncateTail | ReplaceStore | Checkpoint | ProbeDisk


class StoreHealth(StrEnum):
    """The condition of the store at startup.

    Only a store that is OK counts toward a data majority or can lead (docs/reference/guarantees.md, S6).
    """

    OK = "ok"
    MISSING = "missing"  # no store; `existed` shows whether there has ever been one
    DAMAGED = "damaged"  # a checksum does not match; the image has the readable part (cfs/io/salvage.py)
    ROLLED_BACK = "rolled_back"  # older than this node's own marker


@dataclass(slots=True)
class StoreImage:
    """The store as found at startup.

    message:        one sentence for the log and the status, if health is not OK or the store was repaired.
    state, lineage: the tree's state and its lineage (epochs and voter set) at `position`.
    retained:       the records up to `position` that are still in the log, for members that have fallen behind.
    tail:           the records after `position`, oldest first.
    commit_index:   the highest index known to be committed, >= position.index.
    existed:        True if the store is missing, but this node has had one before.
    loss:           if health is not OK, one sentence that describes which data may be missing.
    partial:        True if the tree lacks entries that existed at `position`.
    """

    health: StoreHealth = StoreHealth.MISSING
    message: str = ""
    state: StateImage = field(default_factory=StateImage)
    position: LogPosition = START
    lineage: Lineage = field(default_factory=Lineage)
    retained: tuple[LogRecord, ...] = ()
    tail: tuple[LogRecord, ...] = ()
    commit_index: int = 0
    existed: bool = False
    loss: str = ""
    partial: bool = False

    @property
    def fresh(self) -> bool:
        """True if this node has never had a store."""
        return self.health is StoreHealth.MISSING and not self.existed

    @property
    def end(self) -> LogPosition:
        """The position of the last record in the log."""
        return self.tail[-1].position if self.tail else self.position
