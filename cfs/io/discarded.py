"""Manages quarantined data: dropped log tails, and replaced or damaged stores.

See docs/reference/guarantees.md, S5 and S6. Each item has a description, and either a log segment or a store:

    discarded/<id>/description.json     what was quarantined, when and why
    discarded/<id>/<first index>.log    the records of a dropped log tail
    discarded/<id>/store                a whole generation (tree.db and log/), or just a damaged database

The description is on disk before any data is moved or dropped. clusterd never deletes quarantined data.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from cfs.io import files
from cfs.io.database import StoreTooNew
from cfs.io.logfile import RecoveredLog, read_log, write_segment
from cfs.io.salvage import salvage, salvage_database
from cfs.log.dropped_tail import DiscardedEntry, entries_written
from cfs.log.records import Lineage, LogPosition, LogRecord, RecordKind
from cfs.tree.operations import Operation
from cfs.tree.state import TreeState

FOLDER = "discarded"
_DESCRIPTION = "description.json"

PLANNED = "-planned"
"""The end of the id of data that was given up on purpose. Version 0.3 could not read a description with a new field."""


@dataclass(frozen=True, slots=True)
class DiscardedItem:
    """The description of one quarantined item.

    time:      Unix seconds.
    kind:      tail | store | damaged.
    revisions: the first and last revisions of a whole tree; (0, 0) for other data.
    entries:   the number of records in a tail, or of entries in a store's tree (0 if damaged).
    file:      the path of the quarantined data.
    """

    id: str
    time: float
    kind: str
    reason: str
    revisions: tuple[int, int]
    indexes: tuple[int, int]
    epoch: str
    entries: int
    file: str

    @property
    def planned(self) -> bool:
        """True if an operator discarded the data on purpose, for example by joining a cluster."""
        return self.id.endswith(PLANNED)

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> DiscardedItem:
        """Create the description from parsed JSON. Raises TypeError or KeyError."""
        pairs = {name: tuple(fields[name]) for name in ("revisions", "indexes")}
        return cls(**(fields | pairs))


def new_id(what: str) -> str:
    """Return an id that sorts by time, in the form 20260102T030405.678Z-WHAT."""
    now = time.time()
    return f"{time.strftime('%Y%m%dT%H%M%S', time.gmtime(now))}.{int(now * 1000) % 1000:03d}Z-{what}"


def describe_damaged(root: Path, what: str, reason: str) -> DiscardedItem:
    """Return a DiscardedItem for a damaged copy of the store with unknown content.

    what: the suffix of the new item's id.
    """
    ident = new_id(what)
    return DiscardedItem(
        id=ident,
        time=time.time(),
        kind="damaged",
        reason=reason,
        revisions=(0, 0),
        indexes=(0, 0),
        epoch="",
        entries=0,
        file=str(quarantined_store(root, ident)),
    )


def write_description(root: Path, found: DiscardedItem) -> Path:
    """Create the folder for a quarantined item and write the item's description to disk. Return the folder."""
    folder = root / FOLDER / found.id
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.write_atomic(folder / _DESCRIPTION, json.dumps(asdict(found), indent=1).encode() + b"\n")
    files.sync_path(root / FOLDER)
    files.sync_path(root)
    return folder


def quarantine_tail(root: Path, after: LogPosition, records: list[LogRecord], reason: str) -> DiscardedItem:
    """Quarantine `records`, the log tail that follows the position `after`. They are on disk when this returns."""
    ident = new_id(f"tail-{after.index + 1}-{records[-1].index}")
    path = root / FOLDER / ident / f"{after.index + 1:020d}.log"
    indexes = (after.index + 1, records[-1].index)
    made = DiscardedItem(
        id=ident,
        time=time.time(),
        kind="tail",
        reason=reason,
        revisions=(0, 0),
        indexes=indexes,
        epoch=str(records[-1].epoch),
        entries=len(records),
        file=str(path),
    )
    folder = write_description(root, made)
    write_segment(path, after, records)
    files.sync_path(folder)
    return made


def quarantined_store(root: Path, ident: str) -> Path:
    """Return the path to which `move_to_quarantine` moves the data of the item `ident`."""
    return root / FOLDER / ident / "store"


def move_to_quarantine(root: Path, generation: Path, found: DiscardedItem) -> None:
    """Move a whole generation, or just a damaged database, to quarantine. This is safe to repeat after a crash."""
    write_description(root, found)
    if generation.exists():
        files.replace(generation, quarantined_store(root, found.id))


def list_discarded(root: Path) -> list[DiscardedItem]:
    """Return all quarantined items, oldest first, including data whose description is unreadable."""
    found: list[DiscardedItem] = []
    for folder in sorted((root / FOLDER).glob("*/")):
        data = next((path for pattern in ("store", "*.log") for path in folder.glob(pattern)), None)
        try:
            item = DiscardedItem.from_json(json.loads((folder / _DESCRIPTION).read_bytes()))
        except (OSError, ValueError, TypeError, KeyError, RecursionError):
            if data is None:
                continue
            item = describe_damaged(root, "", "its description is unreadable")
            item = replace(item, time=folder.stat().st_mtime)
        found.append(replace(item, id=folder.name, file=str(data or item.file)))
    return found


def read_contents(folder: Path) -> tuple[dict[str, DiscardedEntry], str]:
    """Return a quarantined item's entries by path, and a message describing any unreadable parts ("" if none).

    If the item is a store, the result is its tree with the last writes from its log applied. The item is not changed.
    Raises OSError.
    """
    store = folder / "store"
    if not store.exists():
        found, _ = read_log(folder)
        return entries_written(found.records), found.damage
    return read_tree(store)


def read_tree(store: Path) -> tuple[dict[str, DiscardedEntry], str]:
    """Read the tree from a generation that no daemon has open, or from a single database file.

    Return the entries by path, and a sentence about unreadable parts ("" if there are none).
    """
    if not store.is_dir():  # a damaged database alone, which earlier versions quarantined
        database = salvage_database(store)
        entries = {path: DiscardedEntry.of(entry) for path, entry in sorted(database.entries.items())}
        return entries, "" if database.intact else "the database is damaged: files may be missing"
    try:
        found = salvage(store, Lineage())
    except StoreTooNew as error:
        return {}, str(error)
    state = TreeState(found.image.state)
    _replay(state, found.image.tail)
    entries = {entry.path: DiscardedEntry.of(entry) for entry in state.ls(recursive=True)}
    return dict(sorted((entries | entries_written(found.stranded)).items())), found.image.loss


def replay_log(state: TreeState, directory: Path) -> RecoveredLog:
    """Bring `state` up to date by applying the newer records of the log in `directory`.

    Return the whole log. Raises OSError.
    """
    log, _ = read_log(directory)
    _replay(state, log.records)
    return log


def _replay(state: TreeState, records: Iterable[LogRecord]) -> None:
    for record in records:
        if record.index <= state.index:
            continue
        if record.kind is RecordKind.OPERATION:
            state.apply(Operation.decode(record.body), record.index)
        else:
            state.advance(record.index)
