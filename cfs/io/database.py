"""Stores the tree in SQLite, so that old log records can be deleted.

The database may lag behind the log. Each checkpoint advances it to a later log position in a single transaction.

Checksums protect all rows and are verified on read. Each entry has a SHA-256, the tree's digest covers all entries
together, and everything else has a CRC-32. SQLite's own integrity_check covers the index. A flipped bit is therefore
detected at startup (docs/reference/guarantees.md, S6).

    tree       one row per file or directory; its inode number is the revision that created it
    outcomes   one row per checkpoint, with the packed outcomes of the operations since the previous checkpoint
    staging    one row per unfinished upload
    meta       `state` (position, revision, digest, limits) and `lineage` (epochs, voter set)

While the daemon is stopped, an operator can read the database with sqlite3. The files are in the `tree` table.
"""

from __future__ import annotations

import shutil
import sqlite3
import struct
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cfs.io import files
from cfs.io.background import paced
from cfs.io.rows import insert_rows
from cfs.limits import LEVEL, OUTCOMES, Limits
from cfs.log.records import Lineage, LogPosition
from cfs.tree.chunked_bytes import ChunkedBytes
from cfs.tree.digest import DIGEST_BYTES, TreeDigest, decode_entry, encode_entry, encoded_type
from cfs.tree.entries import Entry, StagedUpload, StateDelta, StateImage, outcomes_after
from cfs.tree.operations import ID_BYTES, RESULT_BYTES
from cfs.tree.staging import make_upload
from transport.codec import Reader, Writer
from transport.errors import ClusterError

FORMAT = 1
_OUTCOME = ID_BYTES + RESULT_BYTES
_INODE_RANGES = 1024  # a new database is filled in this many ranges of inodes
_U32 = struct.Struct("!I")
_U64 = struct.Struct("!Q")
_UNREADABLE = (sqlite3.Error, ClusterError, ValueError, TypeError, OverflowError, AttributeError, struct.error)
_TREE = "SELECT * FROM tree"
_SCHEMA = f"""
PRAGMA user_version = {FORMAT};
CREATE TABLE tree (inode INTEGER PRIMARY KEY NOT NULL, path TEXT NOT NULL UNIQUE, type INTEGER NOT NULL,
    revision INTEGER NOT NULL, mtime INTEGER NOT NULL, writer INTEGER NOT NULL, checksum BLOB NOT NULL, data BLOB NOT
    NULL);
CREATE TABLE outcomes (last INTEGER PRIMARY KEY NOT NULL, packed BLOB NOT NULL);
CREATE TABLE staging (id BLOB PRIMARY KEY NOT NULL, touched INTEGER NOT NULL, crc INTEGER NOT NULL, data BLOB NOT NULL);
CREATE TABLE meta (key TEXT PRIMARY KEY NOT NULL, value BLOB NOT NULL);
"""


class DatabaseDamaged(ClusterError):  # noqa: N818
    """The database cannot be read, or a checksum does not match. The message names the problem."""


class StoreTooNew(DatabaseDamaged):
    """The store is intact, but only a newer version of clusterd can read it.

    level: the store's feature level (cfs/limits.py).
    """

    def __init__(self, level: int) -> None:
        super().__init__(
            f"the store has level {level}, but this version of clusterd supports only levels up to {LEVEL}: "
            "install the newer version that ran here before"
        )


@dataclass(slots=True)
class DatabaseContent:
    """The verified contents of the database."""

    state: StateImage
    position: LogPosition
    lineage: Lineage


@dataclass(slots=True)
class DatabaseRemains:
    """The readable parts of a damaged database.

    entries: the entries that match their checksums, by path.
    content: the tree state built from these entries, with its log position; None if the metadata is unreadable.
    intact:  True if `content` matches the tree's digest, and no other row is damaged.
    lost:    the paths of the damaged entries, where they could be determined.
    """

    entries: dict[str, Entry] = field(default_factory=dict)
    content: DatabaseContent | None = None
    intact: bool = False
    lost: list[str] = field(default_factory=list)


class Database:
    """An open database. Its methods block, and raise sqlite3.Error or OSError if the disk fails.

    Different threads may use it, but only one at a time.
    """

    def __init__(self, path: Path, only_read: bool = False) -> None:
        """Open the database.

        only_read: open the file in read-only mode.
        """
        self.path = path
        if only_read:
            self._sql = sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True, isolation_level=None)
            return
        self._sql = sqlite3.connect(path, isolation_level=None, check_same_thread=False, cached_statements=32)
        # A rollback journal writes a new page once, WAL twice. There are no concurrent readers that would need WAL.
        for pragma in ("journal_mode = TRUNCATE", "synchronous = FULL", "temp_store = MEMORY", "cache_size = -4096"):
            self._sql.execute(f"PRAGMA {pragma}").fetchall()

    @classmethod
    def create(cls, path: Path, image: StateImage, position: LogPosition, lineage: Lineage) -> Database:
        """Create a database with this state and flush it to disk. The caller must sync the directory."""
        made = cls(path)
        path.chmod(0o600)
        made._sql.execute("PRAGMA journal_mode = MEMORY").fetchall()  # an incomplete new database is never used
        made._sql.executescript(_SCHEMA)
        staging: dict[bytes, StagedUpload | None] = dict(image.staging)
        digest = TreeDigest(paced(image.entries.values())).digest(image.revision)
        delta = StateDelta(
            index=image.index,
            revision=image.revision,
            digest=digest,
            limits=image.limits,
            entries={},
            outcomes=image.outcomes,
            outcomes_after=0,
            staging=staging,
        )
        made._commit(_by_inode(image), delta, position, lineage)
        made._sql.execute("PRAGMA journal_mode = TRUNCATE").fetchall()
        files.sync_path(path)
        return made

    def update(self, delta: StateDelta, position: LogPosition, lineage: Lineage) -> None:
        """Apply `delta` in one transaction, advancing the database to the log position `position`.

        After an exception, the database is usually unchanged. However, if the disk failed at the very end, the update
        may have completed. In either case, it is safe to apply the delta again, alone or merged with later deltas.
        """
        self._commit((entry for entry in delta.entries.values() if entry is not None), delta, position, lineage)

    def _commit(self, entries: Iterable[Entry], delta: StateDelta, position: LogPosition, lineage: Lineage) -> None:
        """Write `delta` in one transaction: delete the rows of all changed paths, then insert `entries`."""
        sql = self._sql
        sql.execute("BEGIN IMMEDIATE")
        try:
            sql.executemany("DELETE FROM tree WHERE path = ?", ((path,) for path in paced(delta.entries)))
            # With OR FAIL, SQLite needs no journal for each statement.
            insert_rows(sql, "INSERT OR FAIL", "tree", ((_columns_of(entry), entry.data) for entry in entries))
            if delta.outcomes:
                packed = bytearray()
                for ident, result in paced(delta.outcomes.items()):
                    packed += ident + result
                sql.execute(
                    "INSERT OR REPLACE INTO outcomes VALUES (?,?)",
                    (delta.index, _add_crc(bytes(packed), _U64.pack(delta.index))),
                )
            sql.execute("DELETE FROM outcomes WHERE last <= ?", (delta.outcomes_after,))
            for ident, staged in delta.staging.items():
                sql.execute("DELETE FROM staging WHERE id = ?", (ident,))
                if staged is not None:
                    crc = zlib.crc32(ident + _U64.pack(staged.touched))
                    for chunk in staged.chunks:
                        crc = zlib.crc32(chunk, crc)
                    row = (ident, staged.touched, crc), ChunkedBytes(staged.chunks)
                    insert_rows(sql, "INSERT OR FAIL", "staging", [row])
            self._write_meta(delta, position, lineage)
            sql.execute("COMMIT")
        except BaseException:
            if sql.in_transaction:
                sql.execute("ROLLBACK")
            raise

    def _write_meta(self, delta: StateDelta, position: LogPosition, lineage: Lineage) -> None:
        state = Writer().raw(position.encode()).u64(delta.revision).raw(delta.digest).blob(delta.limits.encode())
        for key, value in (("state", state.done()), ("lineage", lineage.encode())):
            self._sql.execute("INSERT OR REPLACE INTO meta VALUES (?,?)", (key, _add_crc(value)))

    def load(self) -> DatabaseContent:
        """Load the database and verify all checksums.

        Raises DatabaseDamaged if it is unreadable or corrupt. Raises StoreTooNew if it needs a newer clusterd.
        """
        try:
            version = self._sql.execute("PRAGMA user_version").fetchone()[0]
            if version != FORMAT:
                raise DatabaseDamaged(f"{self.path.name}: format {version}, expected {FORMAT}")
            check = self._sql.execute("PRAGMA integrity_check(1)").fetchone()[0]
            if check != "ok":
                raise DatabaseDamaged(f"{self.path.name}: {check}")
            return self._load()
        except StoreTooNew:
            raise
        except _UNREADABLE as error:
            text = str(error)
            raise DatabaseDamaged(
                text if text.startswith(f"{self.path.name}: ") else f"{self.path.name}: {text}"
            ) from error

    def _load_meta(self) -> tuple[DatabaseContent, bytes]:
        """Read the `meta` table. Return a DatabaseContent that has no entries yet, and the tree's stored digest."""
        meta = {key: _strip_crc(value, key) for key, value in self._sql.execute("SELECT key, value FROM meta")}
        if "state" not in meta or "lineage" not in meta:
            raise DatabaseDamaged(f"{self.path.name}: metadata is missing")
        reader = Reader(meta["state"])
        position, revision, digest = LogPosition.read(reader), reader.u64(), reader.raw(DIGEST_BYTES)
        image = StateImage(position.index, revision, Limits.decode(reader.blob(1024)))
        if image.limits.level > LEVEL:  # the digest and the rows may follow rules that are unknown here
            raise StoreTooNew(image.limits.level)
        return DatabaseContent(image, position, Lineage.decode(meta["lineage"])), digest

    def _load(self) -> DatabaseContent:
        content, digest = self._load_meta()
        image = content.state
        for row in self._sql.execute(_TREE):
            entry = _entry_of(row)
            image.entries[entry.path] = entry
        if TreeDigest(image.entries.values()).digest(image.revision) != digest:
            raise DatabaseDamaged(f"{self.path.name}: the tree's digest does not match its rows")
        self._load_outcomes_and_uploads(image)
        return content

    def _load_outcomes_and_uploads(self, image: StateImage) -> None:
        outcomes = {}
        for last, packed in self._sql.execute("SELECT last, packed FROM outcomes ORDER BY last"):
            rows = _strip_crc(packed, f"outcomes up to {last}", _U64.pack(last))
            for start in range(0, len(rows), _OUTCOME):
                outcomes[rows[start : start + ID_BYTES]] = rows[start + ID_BYTES : start + _OUTCOME]
        image.outcomes = outcomes_after(outcomes, image.index - OUTCOMES)
        for ident, touched, crc, data in self._sql.execute("SELECT id, touched, crc, data FROM staging ORDER BY id"):
            if _crc(data, ident + _U64.pack(touched)) != crc:
                raise DatabaseDamaged(f"{self.path.name}: upload {ident.hex()}: checksum does not match")
            image.staging[ident] = make_upload(data, touched)

    def salvage(self, spare: Mapping[str, bytes]) -> DatabaseRemains:
        """Return the readable parts of a damaged database. The only exception raised is StoreTooNew.

        spare: file contents from another source, by path. If one matches a damaged row's checksum, it replaces that
               row's data.
        """
        self._sql.text_factory = lambda raw: raw.decode(errors="replace")
        self._rows("PRAGMA writable_schema = ON")  # otherwise, SQLite refuses a file that was cut
        found = DatabaseRemains()
        # A scan ends at the first damaged page. The index of the paths leads to the rows behind it.
        inodes = {inode: path for path, inode in self._rows("SELECT path, inode FROM tree ORDER BY path")}
        rows = {row[0]: row for order in ("ASC", "DESC") for row in self._rows(f"{_TREE} ORDER BY inode {order}")}
        for inode in inodes.keys() - rows.keys():
            rows.update({row[0]: row for row in self._rows(f"{_TREE} WHERE inode = ?", inode)})
        for row in rows.values():
            for data in (row[-1], spare.get(row[1])):
                with suppress(*_UNREADABLE):
                    entry = _entry_of((*row[:-1], data))
                    found.entries[entry.path] = entry
                    break
        paths = {inode: row[1] for inode, row in rows.items()} | inodes
        intact = {entry.created for entry in found.entries.values()}
        lost = {path for inode, path in paths.items() if inode not in intact and isinstance(path, str)}
        found.lost = sorted(lost - found.entries.keys())
        try:
            found.content, digest = self._load_meta()
            image = found.content.state
            image.entries = found.entries
            self._load_outcomes_and_uploads(image)
            found.intact = TreeDigest(image.entries.values()).digest(image.revision) == digest
        except StoreTooNew:
            raise
        except _UNREADABLE:
            pass
        return found

    def _rows(self, query: str, *values: object) -> list[Any]:
        """Run a query and return its rows. If an error occurs, return the rows read so far."""
        rows: list[Any] = []
        with suppress(*_UNREADABLE):
            rows.extend(self._sql.execute(query, values))
        return rows

    def close(self) -> None:
        self._sql.close()


def copy_with_new_header(path: Path, folder: Path) -> Path:
    """Copy a damaged database into `folder` with a new first page, and return the copy's path. Raises OSError.

    That page has only the header and the schema, and the tables of every database begin on the same pages.
    """
    with closing(sqlite3.connect(":memory:")) as empty:
        empty.executescript(_SCHEMA)
        page = bytearray(empty.serialize()[: empty.execute("PRAGMA page_size").fetchone()[0]])
    page[28:32] = bytes(4)  # the number of pages then follows from the file's size
    copy = Path(shutil.copyfile(path, folder / path.name))
    with copy.open("r+b") as file:
        file.write(page)
    return copy


def _by_inode(image: StateImage) -> Iterator[Entry]:
    """Yield the entries roughly in inode order, so that SQLite need not revisit pages that it has already written.

    An exact sort would hold the interpreter lock for too long.
    """
    ranges: dict[int, list[Entry]] = {}
    for entry in paced(image.entries.values()):
        ranges.setdefault(entry.created * _INODE_RANGES // (image.revision + 1), []).append(entry)
    for number in sorted(ranges):
        yield from ranges.pop(number)


def _columns_of(entry: Entry) -> tuple[int, str, int, int, int, int, bytes]:
    """Return the values of an entry's row, except for its data."""
    checksum = entry.digest.to_bytes(DIGEST_BYTES, "big")
    return entry.created, entry.path, encoded_type(entry), entry.revision, entry.mtime, entry.writer, checksum


def is_intact(entry: Entry) -> bool:
    """Return True if an entry in memory still matches its digest."""
    try:
        return decode_entry(encode_entry(entry)).digest == entry.digest
    except _UNREADABLE:
        return False


def _entry_of(row: tuple[int, str, int, int, int, int, bytes, bytes]) -> Entry:
    inode, path, kind, revision, mtime, writer, checksum, data = row
    entry = decode_entry(encode_entry(Entry(path, kind, data, revision, inode, mtime, writer, 0)))
    if entry.digest != int.from_bytes(checksum, "big"):
        raise DatabaseDamaged(f"{path}: checksum does not match")
    return entry


def _crc(value: bytes, about: bytes = b"") -> int:
    """Return the CRC-32 of a value and its key."""
    return zlib.crc32(value, zlib.crc32(about))


def _add_crc(value: bytes, about: bytes = b"") -> bytes:
    return _U32.pack(_crc(value, about)) + value


def _strip_crc(value: bytes, what: str, about: bytes = b"") -> bytes:
    if len(value) < 4 or _U32.pack(_crc(value[4:], about)) != value[:4]:
        raise DatabaseDamaged(f"{what}: checksum does not match")
    return value[4:]
