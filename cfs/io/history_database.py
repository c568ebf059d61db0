"""Stores earlier versions of the tree's entries in SQLite.

Only versions that are no longer in the tree are stored. Creating a file therefore adds nothing to the history. Current
versions are read from the tree itself.

    versions   one row per version that was overwritten or removed; it was in the tree from `revision` to `until` - 1
    moves      one row per rename or removal, because these cannot be derived from `versions`
    gaps       revisions whose changes are missing: not recorded, skipped by a resync, or deleted because of their age
    meta       the last revision recorded

Losing or damaging this database does not harm the store, so writes to it do not wait for the disk.
"""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from heapq import merge, nsmallest
from itertools import accumulate, zip_longest
from pathlib import Path

from cfs.errors import NoSuchEntry
from cfs.io.background import paced
from cfs.io.rows import Columns, insert_rows
from cfs.tree.entries import DIRECTORY, Entry, ReplacedEntry
from cfs.tree.entry_table import drain
from cfs.tree.operations import TreeChange
from transport.errors import Refused

FORMAT = 1
MAX_AGE = 30 * 86400
"""Seconds for which earlier versions are kept."""
MAX_BYTES = 240 << 20
"""Maximum size of the file. With SQLite's write-ahead log, the history stays below 256 MiB."""
PAGE_BYTES = 8 << 20
PAGE_ENTRIES = 1000
_COMMIT_BYTES = 4 << 20  # written or deleted in one transaction, which limits the write-ahead log
_COMMIT_VERSIONS = 2000  # written in one transaction, and freed at once
REST = 3.0  # see `paced`; all nodes record the same changes at the same time
_RESTING_COMMITS = 2  # a larger batch is written without rests, because readers and the shutdown wait for it
_LAST = 2**63 - 1
_SORTED = 1000  # entries sorted at once, which blocks all other threads
_SCHEMA = f"""
PRAGMA user_version = {FORMAT};
CREATE TABLE versions (id INTEGER PRIMARY KEY, path TEXT NOT NULL, revision INTEGER NOT NULL, until INTEGER NOT NULL,
    type INTEGER NOT NULL, created INTEGER NOT NULL, mtime INTEGER NOT NULL, writer INTEGER NOT NULL,
    recorded INTEGER NOT NULL, size INTEGER NOT NULL, data BLOB NOT NULL);
CREATE UNIQUE INDEX versions_by_path ON versions (path, revision, until);
CREATE INDEX versions_by_revision ON versions (revision);
CREATE TABLE moves (id INTEGER PRIMARY KEY, revision INTEGER NOT NULL, op TEXT NOT NULL, path TEXT NOT NULL,
    target TEXT, writer INTEGER, time INTEGER NOT NULL, recorded INTEGER NOT NULL);
CREATE INDEX moves_by_path ON moves (path);
CREATE INDEX moves_by_target ON moves (target);
CREATE TABLE gaps (last INTEGER PRIMARY KEY, first INTEGER NOT NULL);
CREATE TABLE meta (revision INTEGER NOT NULL);
INSERT INTO meta VALUES (0);
"""


@dataclass(slots=True)
class HistoryBatch:
    """Consecutive changes that are written together.

    first, last: their revisions.
    moves:       the renames and removals among them.
    """

    first: int
    last: int
    replaced: list[ReplacedEntry] = field(default_factory=list)
    moves: list[TreeChange] = field(default_factory=list)


@dataclass(slots=True)
class PastChange:
    """One change in the history of a path.

    writer: the node that made the change; None if that is unknown.
    time:   the time of the change in Unix nanoseconds, as set by the client.
    size:   the size after the change; None if the entry was removed.
    new:    True if the change created the entry.
    until:  the revision that replaced the version written by this change. It is 0 if that version is still current, or
            if the change is not a write to the requested file itself.
    gap:    True if changes between this one and the previous one may be missing.
    """

    revision: int
    op: str
    path: str
    to: str | None
    writer: int | None
    time: int
    size: int | None
    new: bool = False
    until: int = 0
    gap: bool = False


def _columns_of(entry: Entry, until: int, now: int) -> Columns:
    """Return the column values for a row of the `versions` table, excluding the file content."""
    identity = (None, entry.path, entry.revision, until, entry.type, entry.created)
    return *identity, entry.mtime, entry.writer, now, entry.size


class HistoryDatabase:
    """An open history. Its methods block and raise sqlite3.Error or OSError. Only one thread at a time may use it."""

    def __init__(self, path: Path, most: int = MAX_BYTES) -> None:
        """Open the database file, creating it if necessary.

        most: the maximum file size in bytes. The file is also limited to a quarter of the available disk space.
        """
        self._path = path
        self.most = most
        self._sql = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        try:
            path.chmod(0o600)  # before the first content
            for pragma in (
                "auto_vacuum = INCREMENTAL",  # before the file has any content
                "journal_mode = WAL",
                "synchronous = NORMAL",
                f"journal_size_limit = {_COMMIT_BYTES}",
            ):
                self._sql.execute(f"PRAGMA {pragma}").fetchall()
            version = self._sql.execute("PRAGMA user_version").fetchone()[0]
            if version == 0:
                self._sql.executescript(f"BEGIN;{_SCHEMA}COMMIT;")
            elif version != FORMAT:
                raise sqlite3.DatabaseError(f"format {version}, expected {FORMAT}")
            self.revision: int = self._sql.execute("SELECT revision FROM meta").fetchone()[0]
            """The last revision recorded."""
            self.latest = self.revision
            """The tree's revision. Any changes after `revision` are missing."""
        except BaseException:
            self._sql.close()
            raise

    def close(self) -> None:
        self._sql.close()

    # --- recording -----------------------------------------------------------------------------------------------

    def write(self, batch: HistoryBatch, now: int, rests: bool = True) -> None:
        """Record consecutive changes. Changes that have already been recorded are ignored.

        now:   Unix time in seconds, for deleting old versions.
        rests: pause often to leave the CPU to other programs, unless the batch is large.
        """
        if batch.last <= self.revision:
            return
        before = self.revision
        moves = [move for move in batch.moves if move.revision > before]
        size = sum(entry.size for _, entry in paced(batch.replaced))
        commits = max(size / _COMMIT_BYTES, len(batch.replaced) / _COMMIT_VERSIONS)
        rest = REST if rests and commits <= _RESTING_COMMITS else 0.0
        self._write_versions((one for one in batch.replaced if one[0] > before), now, rest)
        with self._sql:
            self._sql.execute("BEGIN")
            self._add_gap(before + 1, batch.first - 1)
            self._write_moves(moves, now)
            self._set_revision(batch.last)

    def resume(self, revision: int) -> None:
        """Bring the history in line with the tree after a restart.

        If the history is behind the tree, record a gap. If it is ahead, delete the extra changes. At startup, the store
        does not yet know that those changes are committed, and it will apply them again later.

        revision: the tree's revision.
        """
        with self._sql:
            self._sql.execute("BEGIN")
            self._sql.execute("DELETE FROM versions WHERE until > ?", (revision,))
            self._sql.execute("DELETE FROM moves WHERE revision > ?", (revision,))
            self._add_gap(self.revision + 1, revision)
            self._set_revision(revision)

    def replace_tree(
        self, old_revision: int, old: Mapping[str, Entry], revision: int, new: Mapping[str, Entry], now: int
    ) -> None:
        """Record that the whole tree has been replaced. All differences between the two trees appear as one step.

        old: the old tree's entries. They are freed gradually, because freeing them at once would block other threads.
        """
        if revision < self.revision:  # these revisions will be used again, for other changes
            self.resume(revision)
        until = min(old_revision + 1, revision)
        removed: list[TreeChange] = []

        def changed() -> Iterable[ReplacedEntry]:
            for entry in paced(drain(old)):
                if entry.revision >= until:
                    continue
                current = new.get(entry.path)
                if current is None:
                    above = entry.path.rpartition("/")[0]
                    if not above or above in new:
                        removed.append(TreeChange(revision, "rm", entry.path, None, 0, now * 10**9))
                elif current.digest == entry.digest:
                    continue
                yield until, entry

        self._write_versions(changed(), now)
        with self._sql:
            self._sql.execute("BEGIN")
            self._add_gap(min(max(old_revision, self.revision) + 1, revision), revision)
            self._write_moves(removed, now)
            self._set_revision(revision)

    def _write_versions(self, replaced: Iterable[ReplacedEntry], now: int, rest: float = 0.0) -> None:
        """Write versions in transactions of limited size. An interrupted call can be repeated."""
        versions: list[ReplacedEntry] = []
        size = 0
        for version in paced(replaced):
            versions.append(version)
            size += version[1].size
            if size >= _COMMIT_BYTES or len(versions) >= _COMMIT_VERSIONS:
                self._insert_versions(versions, now, rest)
                versions, size = [], 0
        if versions:
            self._insert_versions(versions, now, rest)

    def _insert_versions(self, versions: list[ReplacedEntry], now: int, rest: float) -> None:
        rows = ((_columns_of(entry, until, now), entry.data) for until, entry in versions)
        self._sql.execute("PRAGMA temp_store = MEMORY")  # for the journal of each statement, but not for large sorts
        try:
            with self._sql:
                self._sql.execute("BEGIN")
                insert_rows(self._sql, "INSERT OR REPLACE", "versions", rows, rest)
        finally:
            self._sql.execute("PRAGMA temp_store = DEFAULT")
        self.prune(now)

    def _write_moves(self, moves: Sequence[TreeChange], now: int) -> None:
        self._sql.executemany(
            "INSERT INTO moves VALUES (NULL,?,?,?,?,?,?,?)",
            ((one.revision, one.op, one.path, one.to, one.writer or None, one.time, now) for one in paced(moves)),
        )

    def _add_gap(self, first: int, last: int) -> None:
        if first <= last:
            self._sql.execute("INSERT OR REPLACE INTO gaps VALUES (?,?)", (last, first))

    def _set_revision(self, revision: int) -> None:
        self._sql.execute("UPDATE meta SET revision = ?", (revision,))
        self.revision = revision

    # --- deleting ------------------------------------------------------------------------------------------------

    def prune(self, now: int) -> None:
        """Delete versions older than MAX_AGE. If the database is still too large, delete more, oldest first."""
        size = self._pragma("page_count") * self._pragma("page_size")
        most = min(self.most, (size + shutil.disk_usage(self._path.parent).free) // 4)
        while rows := self._sql.execute("SELECT id, recorded, size FROM versions ORDER BY id LIMIT 100").fetchall():
            too_large = self._used() > most
            if not too_large and rows[0][1] >= now - MAX_AGE:
                return
            sizes = accumulate(row[2] for row in rows[1:])
            few = 1 + sum(size < _COMMIT_BYTES for size in sizes)
            condition, values = "id <= ? AND (? OR recorded < ?)", (rows[few - 1][0], too_large, now - MAX_AGE)
            last = self._sql.execute(f"SELECT max(until) FROM versions WHERE {condition}", values).fetchone()[0]
            with self._sql:
                self._sql.execute("BEGIN")
                self._sql.execute(f"DELETE FROM versions WHERE {condition}", values)
                self._sql.execute("DELETE FROM moves WHERE revision < ?", (last,))
                self._sql.execute("DELETE FROM gaps WHERE last < ?", (last,))
                self._add_gap(0, last)
            if most < self.most:  # others need the space
                self._sql.executescript("PRAGMA incremental_vacuum(2000)")  # `execute` would free only one page

    def _used(self) -> int:
        return (self._pragma("page_count") - self._pragma("freelist_count")) * self._pragma("page_size")

    def _pragma(self, name: str) -> int:
        return int(self._sql.execute(f"PRAGMA {name}").fetchone()[0])

    # --- reading -------------------------------------------------------------------------------------------------

    def log(
        self, path: str, live: Collection[Entry], limit: int, show: Callable[[PastChange], PastChange | None]
    ) -> list[PastChange]:
        """Return the latest changes to `path` and its descendants, newest first.

        If the entry was renamed, include the changes under its earlier names. Do not follow a rename that overwrote
        another file, because editors save files by renaming a temporary file over the original.

        live: the tree's current entries.
        show: a function that takes a change and returns the part that the caller may see, or None to hide the change.
        """
        found: list[PastChange] = []
        name: str | None = path
        upper = _LAST
        while name is not None and len(found) <= limit:
            name_then: str | None = None
            for change in self._changes(name, live, upper):
                if (shown := show(change)) is not None:
                    found.append(shown)
                if change.to == name and not self._has_replaced(name, change.revision):
                    name_then, upper = change.path, change.revision
                if name_then is not None or len(found) > limit:
                    break
            name = name_then
        for change, previous in zip_longest(found, found[1:]):
            complete = change.new or (previous is not None and previous.until == change.revision)
            change.gap = not complete and self._in_gap(previous.revision + 1 if previous else 0, change.revision)
        return found[:limit]

    def _changes(self, path: str, live: Collection[Entry], upper: int) -> Iterator[PastChange]:
        """Yield the changes before revision `upper` that affected `path` or anything below it, newest first."""
        below, values = _subtree("path", path)
        order = "revision" if not path else "+revision"  # the + keeps SQLite from reading everything by revision
        columns = "revision, path, type, created, mtime, writer, size, until"
        sql = f"SELECT {columns} FROM versions WHERE {below} AND revision < ?"
        old = self._sql.execute(f"{sql} ORDER BY {order} DESC", (*values, upper))
        current = [
            (one.revision, one.path, one.type, one.created, one.mtime, one.writer, one.size, 0)
            for one in paced(live)
            if one.revision < upper and _is_below(one.path, path)
        ]
        at_target, _ = _subtree("target", path)
        above = _directories_above(path)
        removed = f"op = 'rm' AND path IN ({','.join('?' * len(above))})"
        sql = f"SELECT revision, op, path, target, writer, time FROM moves WHERE ({below} OR {at_target} OR {removed})"
        moves = self._sql.execute(
            f"{sql} AND revision < ? ORDER BY revision DESC, id", (*values, *values, *above, upper)
        )
        sizes: dict[tuple[int, str | None], int] = {(row[0], row[1]): row[6] for row in paced(current)}
        parts = (current[start : start + _SORTED] for start in range(0, len(current), _SORTED))
        versions = merge(old, *(sorted(part, reverse=True) for part in paced(parts)), key=lambda row: -row[0])
        arrived: tuple[int, str | None] = (0, None)
        for row in merge(moves, versions, key=lambda row: -row[0]):  # for the same revision, the move comes first
            if len(row) == 6:
                revision, op, name, to, writer, time = row
                arrived = (revision, to)
                size = sizes[arrived] if arrived in sizes else self._size(revision, to)
                yield PastChange(revision, op, name, to, writer, time, size)
            elif (row[0], row[1]) != arrived:
                revision, name, kind, created, mtime, writer, size, until = row
                change = PastChange(revision, "put", name, None, writer, mtime, size, created == revision)
                if kind == DIRECTORY:
                    change.op = "mkdir"
                elif name == path:
                    change.until = until
                yield change

    def _has_replaced(self, path: str, revision: int) -> bool:
        """Return True if a change at this revision replaced or removed an entry at `path`."""
        sql = "SELECT 1 FROM versions WHERE path = ? AND until = ? LIMIT 1"
        return self._sql.execute(sql, (path, revision)).fetchone() is not None

    def _size(self, revision: int, path: str | None) -> int | None:
        sql = "SELECT size FROM versions WHERE path = ? AND revision = ?"
        row = self._sql.execute(sql, (path, revision)).fetchone()
        return None if row is None else int(row[0])

    def _in_gap(self, first: int, last: int) -> bool:
        """Return True if any change from revision `first` to `last` may be missing."""
        if last > self.revision and first <= self.latest:
            return True
        sql = "SELECT 1 FROM gaps WHERE last >= ? AND first <= ? LIMIT 1"
        return self._sql.execute(sql, (first, last)).fetchone() is not None

    def at(self, path: str, revision: int, live: Collection[Entry], after: str = "") -> tuple[list[Entry], bool]:
        """Return one page of the entries that were at or below `path` at `revision`, and whether more pages follow.

        The entries are sorted by path. If `path` had another name at that revision, they are returned under that name.

        revision: a value above the latest revision selects the current state.
        after:    return only paths that sort after this one.

        Raises NoSuchEntry if the entry did not exist. Raises Refused if the history of that revision is incomplete.
        """
        revision = min(revision, self.latest)
        name, upper = path, _LAST
        while not (found := self._find(name, revision, live)):
            sql = "SELECT path, revision FROM moves WHERE target = ? AND revision > ? AND revision < ? ORDER BY id DESC"
            origin = self._sql.execute(sql, (name, revision, upper)).fetchone()
            if origin is None:
                break
            name, upper = origin
        # The state at the last revision of a gap is known, because the next changes are recorded.
        if self._in_gap(revision + 1, revision) and found.keys() != {name}:
            raise Refused(f"{path or '/'}: this node has no complete record of revision {revision}")
        if self._lacks_versions(name, revision, found.keys(), live):  # which ones may be private
            raise Refused(f"{path or '/'}: this node has only a partial record of revision {revision}")
        if not found:
            raise NoSuchEntry(f"{path}: did not exist at revision {revision}")
        taken, size = list[Entry](), 0
        for each in nsmallest(PAGE_ENTRIES + 1, (one for one in paced(found) if one > after)):
            entry = found[each]
            if isinstance(entry, int):
                sql = "SELECT path, type, data, revision, created, mtime, writer, 0 FROM versions WHERE id = ?"
                entry = Entry(*self._sql.execute(sql, (entry,)).fetchone())
            size += entry.size
            if taken and (size > PAGE_BYTES or len(taken) >= PAGE_ENTRIES):
                return taken, True
            taken.append(entry)
        return taken, False

    def _find(self, path: str, revision: int, live: Collection[Entry]) -> dict[str, int | Entry]:
        """Find all entries that were at or below `path` at `revision`.

        Return a dict that maps each path to a row id in `versions`, or to the current entry if it has not changed.
        """
        below, values = _subtree("path", path)
        sql = f"SELECT path, id FROM versions WHERE {below} AND revision <= ? AND until > ? ORDER BY id"
        found: dict[str, int | Entry] = dict(self._sql.execute(sql, (*values, revision, revision)))
        found |= {one.path: one for one in paced(live) if one.revision <= revision and _is_below(one.path, path)}
        return found

    def _lacks_versions(self, path: str, revision: int, found: Collection[str], live: Collection[Entry]) -> bool:
        """Return True if an entry at or below `path` existed at `revision`, but is missing from `found`.

        Such entries are detected through their later versions, which record when they were created. Entries that have
        been moved since are ignored, because they may have had another path at `revision`.
        """
        below, values = _subtree("path", path)
        sql = f"SELECT path FROM versions WHERE {below} AND revision > ? AND created <= ?"
        existed = {row[0] for row in self._sql.execute(sql, (*values, revision, revision))}
        existed |= {
            one.path for one in paced(live) if one.created <= revision < one.revision and _is_below(one.path, path)
        }
        existed.difference_update(found)
        if not existed:
            return False
        moved = {row[0] for row in self._sql.execute("SELECT target FROM moves WHERE revision > ?", (revision,))}
        return any(moved.isdisjoint([one, *_directories_above(one)]) for one in existed)


def _is_below(path: str, directory: str) -> bool:
    return path == directory or not directory or path.startswith(f"{directory}/")


def _directories_above(path: str) -> list[str]:
    return [path[:position] for position, letter in enumerate(path) if letter == "/"]


def _subtree(column: str, path: str) -> tuple[str, tuple[str, ...]]:
    """Return an SQL condition that matches `path` and its descendants, and the parameters to bind to it."""
    if not path:
        return f"{column} >= ?", ("",)
    return f"({column} = ? OR ({column} > ? AND {column} < ?))", (path, f"{path}/", f"{path}0")  # 0 follows /
