"""Collects everything that is readable in a damaged generation, and describes what may be missing.

The tree is taken from the database if the database matches its digest. Otherwise, it is rebuilt from the log, provided
that the log goes back to the first record. Later log records are added as long as their chain hashes match.

If neither source is complete, the tree is pieced together from the log and from the rows that match their checksums.
Only an operator may accept such a tree.
"""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

from cfs.io.database import Database, DatabaseContent, DatabaseRemains, StoreTooNew, copy_with_new_header
from cfs.io.log_salvage import LogRemains, salvage_log
from cfs.limits import LEVEL, Limits
from cfs.log.disk_requests import StoreHealth, StoreImage
from cfs.log.dropped_tail import DiscardedEntry, entries_written
from cfs.log.records import START, EpochRecord, Lineage, LogPosition, LogRecord, RecordKind, highest_level
from cfs.tree.digest import LARGE_BYTES, make_entry
from cfs.tree.entries import DIRECTORY, FILE, Entry, StateImage
from cfs.tree.guests import parse_guest_path
from cfs.tree.operations import Operation, Result
from cfs.tree.paths import parent

_NAMED = 5  # paths in a sentence


@dataclass(slots=True)
class Salvage:
    """The readable content of a damaged generation.

    image:    the salvaged store, with health DAMAGED. Its `loss` is empty if it is proven to be complete.
    stranded: readable records that the image lacks, because they follow a gap in the log.
    """

    image: StoreImage
    stranded: list[LogRecord]


def salvage(generation: Path, origin: Lineage | None) -> Salvage:
    """Read as much as possible of a damaged generation, without changing it.

    Raises OSError on a file system error. Raises StoreTooNew if the store needs a newer version of clusterd.

    origin: the initial epochs and voter set, if the generation began with the empty tree.
    """
    log = salvage_log(generation / "log")
    intact = log.intact()
    if (level := highest_level(intact)) > LEVEL:  # its operations are unknown here
        raise StoreTooNew(level)
    database = salvage_database(generation / "tree.db", intact)
    sources = [database.content] if database.content and database.intact else []
    if origin is not None:
        sources.append(DatabaseContent(StateImage(), START, origin))
    images = [_continue(source, log) for source in sources]
    known = database.content.position.index if database.content else log.commit_index or 1
    # The longest is best. In a tie, the one from the first record keeps the log as a second copy of the tree.
    best = max(images, key=lambda one: (one.end.index, -one.position.index), default=None)
    if best is None or not (database.intact or best.end == log.end or best.end.index >= known):
        best = _piece_together(database, log)
    stranded = [record for record in intact if record.index > best.end.index]
    losses = [best.loss] if best.loss else []
    if paths := entries_written(stranded):
        losses.append(f"changes to {_name(paths)} follow a gap in the log, and are only kept in quarantine")
    if best.end != log.end:
        losses.append("part of the log is unreadable, so the last writes may be missing")
    return Salvage(replace(best, loss="; ".join(losses)), stranded)


def salvage_database(path: Path, records: Iterable[LogRecord] = ()) -> DatabaseRemains:
    """Return the readable parts of a database, which need not exist. Raises StoreTooNew.

    records: log records whose writes may supply the content of a damaged row.
    """
    spare = {name: bytes(one.data) for name, one in entries_written(records, ()).items() if one.data is not None}
    found = _read_remains(path, spare)
    if found.entries or found.content or not path.is_file():
        return found
    with suppress(OSError), TemporaryDirectory() as folder:  # without its first page, SQLite reads nothing
        found = _read_remains(copy_with_new_header(path, Path(folder)), spare)
    return found


def _read_remains(path: Path, spare: Mapping[str, bytes]) -> DatabaseRemains:
    try:
        with closing(Database(path, only_read=True)) as database:
            return database.salvage(spare)
    except sqlite3.Error:
        return DatabaseRemains()


def _continue(base: DatabaseContent, log: LogRemains) -> StoreImage:
    """Return a StoreImage with the database content `base` and the consecutive log records that follow it."""
    tail = tuple(log.following(base.position))
    committed = base.position.index + max(0, min(log.commit_index - base.position.index, len(tail)))
    return StoreImage(StoreHealth.DAMAGED, "", base.state, base.position, base.lineage, (), tail, committed)


def _piece_together(database: DatabaseRemains, log: LogRemains) -> StoreImage:
    """Build an incomplete StoreImage from the intact database rows and the log.

    The resulting tree lacks entries, so it differs from the tree on every other node.
    """
    if database.content is not None:
        base = database.content
        applied = [record for record in log.intact() if record.index <= base.position.index]
        added = fill_from_log(base.state, applied, log.following(base.position))
        missing = set(database.lost) - added
        loss = f"the database is damaged: {_name(missing) if missing else 'some files'} may be missing or outdated"
        if added:
            loss += f" (taken from the log: {_name(added)})"
    else:
        base = _guess_state(database, log)
        loss = "the database is lost: any file may be missing or outdated, and writes that were refused may appear"
        if not base.state.entries:
            loss = "no file is readable: /etc/pve will be empty"
    _add_parents(base.state, [*base.state.entries, *database.lost])
    return replace(_continue(base, log), loss=loss, partial=True)


def fill_from_log(state: StateImage, applied: Iterable[LogRecord], tail: Iterable[LogRecord]) -> set[str]:
    """Add the entries that the log has written and that `state` lacks, and return their paths.

    The log holds requests, not results. A write is left out if it is known to have been refused, or if it contradicts
    an entry of `state`. Parent directories are not created.

    applied: the readable records that `state` should contain.
    tail:    the records that follow. Their conditions reveal the revisions that lost entries had.
    """
    refused = {ident for ident, result in state.outcomes.items() if not Result.decode(result).ok}
    accepted = [one for one in applied if not any(operation.id in refused for operation in _operations([one]))]
    guests = {guest.number for path in state.entries if (guest := parse_guest_path(path))}
    used = {entry.created for entry in state.entries.values()}
    expected = {path: one for path, one in sorted(_conditions(tail)) if 0 < one <= state.revision and one not in used}
    unused, added = _unused_numbers(used | set(expected.values())), set[str]()
    for path, written in entries_written(accepted, ()).items():
        guest = parse_guest_path(path)
        if written.data is None or not path or path in state.entries or _is_below_file(state, path):
            continue
        if guest is not None and guest.number in guests:  # it could run twice
            continue
        revision = expected[path] if path in expected and expected[path] not in used else next(unused)
        state.revision = max(state.revision, revision)
        state.entries[path] = _make_entry(written, revision, state.limits.level)
        guests.update([guest.number] if guest else [])
        used.add(revision)
        added.add(path)
    return added


def _operations(records: Iterable[LogRecord]) -> list[Operation]:
    return [Operation.decode(record.body) for record in records if record.kind is RecordKind.OPERATION]


def _conditions(records: Iterable[LogRecord]) -> Iterator[tuple[str, int]]:
    for operation in _operations(records):
        yield from operation.conditions
        yield from ((one.path, one.condition) for one in (operation, *operation.parts) if one.condition)


def _is_below_file(state: StateImage, path: str) -> bool:
    while path := parent(path):
        if path in state.entries and not state.entries[path].is_directory:
            return True
    return False


def _unused_numbers(used: Collection[int]) -> Iterator[int]:
    return (number for number in count(1) if number not in used)


def _guess_state(database: DatabaseRemains, log: LogRemains) -> DatabaseContent:
    """Merge the intact rows and the log's writes into one state, for a database whose log position is unreadable."""
    records = log.intact()
    position = records[-1].position if records else log.end or START
    revision = max([position.index, *(entry.revision for entry in database.entries.values())])
    if position == START and revision:  # every other node takes START for the empty tree
        position = LogPosition(revision)
    limits = replace(Limits(), level=max(1, highest_level(records)))
    state = StateImage(position.index, revision, limits, dict(database.entries))
    for path, written in entries_written(records, database.entries).items():
        if written.type == "removed":
            for below in [one for one in state.entries if one == path or one.startswith(f"{path}/")]:
                del state.entries[below]
        elif written.data is not None and path:
            state.revision += 1
            state.entries[path] = _make_entry(written, state.revision, limits.level)
    epochs = [EpochRecord.decode(record.body) for record in records if record.kind is RecordKind.EPOCH]
    unknown_origin = [replace(one, ring_id=START.epoch, first_index=0, holders=()) for one in epochs[:1]]
    return DatabaseContent(state, position, Lineage((*unknown_origin, *epochs[-1:])))


def _add_parents(state: StateImage, paths: list[str]) -> None:
    """Create any missing parent directories of these paths.

    The new directories get unused revision numbers from the past where possible. New numbers would raise the tree's
    revision, and the conditional writes that follow in the log would then fail.
    """
    unused = _unused_numbers({entry.created for entry in state.entries.values()})
    for path in paths:
        while path := parent(path):
            if path not in state.entries or not state.entries[path].is_directory:
                inode = next(unused)
                state.revision = max(state.revision, inode)
                state.entries[path] = make_entry(path, DIRECTORY, b"", revision=inode, created=inode, mtime=0, writer=0)


def _make_entry(written: DiscardedEntry, revision: int, level: int) -> Entry:
    data = bytes(written.data or b"")
    return make_entry(
        written.path,
        DIRECTORY if written.type == "dir" else FILE,
        data,
        revision=revision,
        created=revision,
        mtime=written.mtime,
        writer=written.writer,
        content_digest=hashlib.sha256(data).digest() if len(data) > LARGE_BYTES and level > 1 else b"",
    )


def _name(paths: Collection[str]) -> str:
    more = f" and {len(paths) - _NAMED} more" if len(paths) > _NAMED else ""
    return ", ".join(path[:100] for path in sorted(paths)[:_NAMED]) + more
