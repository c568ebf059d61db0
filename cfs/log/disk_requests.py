"""Defines the replica's disk requests, and the store image that is read from disk at startup.

The replica issues requests as events (`next_event`). cfs/io/store.py executes them in order; in the simulator,
tests/sim/disk.py does. Each request has a number, its receipt. Each request except MarkCommit is answered once, with
its receipt and an error (`Replica.on_persisted`). If the error is None, the request and every append before it are on
disk. Otherwise, the error is a message, and no part of the request can be relied on. A Checkpoint may be answered after
appends that were requested later.

While a disk is failing (full, read-only, I/O error), every request fails. Receipt 0, which no request uses, reports the
first failure with a message and the recovery with None. During that time, the log on disk still ends where the last
successful answer left it, and the replica appends from there.

A working disk can also reject a single request. For example, the records may not follow the log's end, a truncation
might drop committed records, or there may be no store yet. A second later, receipt 0 reports a recovery, and the
replica repeats everything after the last successful answer.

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
    """Appends `records`, which directly follow the end of the log. After a crash, all of them or only a prefix remains.

    Appends queued together share one fsync. The store remains in its old epoch until the new epoch's EPOCH record is on
    disk.

    commit_index: the highest index known to be committed, stored with the records.
    sync:         if False (`durability: memory`), the request is answered once the records are written, before they are
                  on disk.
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
    """Replaces the whole store atomically. After a crash, either the old or the new one is present and complete.

    This request also creates a node's first store, with an empty image.

    image, lineage:     the state at `position`; image.index == position.index.
    records:            the log records after `position`.
    commit_index:       the highest index known to be committed, >= position.index.
    revisions, entries: the old tree's first and last revisions and its number of entries. `fs discarded` shows them.
                        The disk cannot provide them, because it has only the tree as of the last checkpoint and the log
                        after it.
    repair:             True if the new store has the same content as the old one, whose files are damaged. The request
                        is refused unless the logs end at the same position, and the entries match their digests.
                        Appends may be requested before it is answered: they follow either store.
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
    """Updates the database to `position`, so that older log records can be dropped.

    Request a checkpoint after every CHECKPOINT_BYTES or CHECKPOINT_RECORDS of log and on shutdown, but not while idle.

    delta: the changes since the last checkpoint (`TreeState.take_delta`). Each delta is passed only once: after an
           error, the disk keeps it and writes it with the next one.
    """

    receipt: int
    delta: StateDelta
    position: LogPosition
    lineage: Lineage


@dataclass(frozen=True, slots=True)
class ProbeDisk:
    """Writes and syncs a small file beside the store, to find out whether the disk works. The store is not changed."""

    receipt: int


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
    state, lineage: the tree's state and its lineage at `position`.
    retained:       the records up to `position` that are still in the log, for members that have fallen behind.
    tail:           the records after `position`, oldest first.
    commit_index:   the highest index known to be committed, >= position.index.
    existed:        True if the store is missing, but this node has had one before.
    loss:           what a store that is not OK may lack, in one sentence.
    partial:        True if the tree is not the one that belongs to `position`, because entries are missing.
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
