"""Reads and writes the database in which pmxcfs stores the cluster's files.

The database has one table, `tree`, with a row for each file and directory. Row 0 is the root. It holds the version of
the whole tree, which increases by one with each change. On import, this version becomes the revision of clusterd's
tree. When the import is undone, the revision becomes the version again.

When pmxcfs starts, the node with the highest version provides the files for all nodes. A node with older files
therefore does no harm.
"""

from __future__ import annotations

import contextlib
import os
import re
import sqlite3
import time
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from shlex import quote
from typing import NamedTuple

from cfs.limits import PATH_BYTES, Limits
from cfs.tree.digest import make_entry
from cfs.tree.entries import DIRECTORY, FILE, Entry
from cfs.tree.guests import parse_guest_path
from cfs.tree.operations import Code
from cfs.tree.paths import check_path
from clusterd.admin.importing.findings import Findings
from clusterd.client import Failed
from clusterd.paths import CONFIGURATION
from transport.ids import MAX_NODE_ID
from transport.io.files import sync_directory

PATH = Path("/var/lib/pve-cluster/config.db")
_NANOSECONDS = 10**9
_LAST_SECOND = 2**32 - 1
_ROOT = "__version__"
_MAX_FILE, _MAX_TOTAL = 1 << 20, 128 << 20  # bytes in pmxcfs
_LIMITS = Limits()
_DIRECTORIES = re.compile(r"priv|nodes|nodes/[^/]+/(lxc|priv|qemu-server)")
"""The paths at which the import creates directories."""
_SCHEMA = """
CREATE TABLE tree (
    inode INTEGER PRIMARY KEY NOT NULL,
    parent INTEGER NOT NULL CHECK (typeof(parent) = 'integer'),
    version INTEGER NOT NULL CHECK (typeof(version) = 'integer'),
    writer INTEGER NOT NULL CHECK (typeof(writer) = 'integer'),
    mtime INTEGER NOT NULL CHECK (typeof(mtime) = 'integer'),
    type INTEGER NOT NULL CHECK (typeof(type) = 'integer'),
    name TEXT NOT NULL,
    data BLOB
)
"""


class _Row(NamedTuple):
    """A row as SQLite returns it. In a damaged row, the values can be of any type."""

    inode: int
    parent: int
    version: int
    writer: int
    mtime: int
    kind: int
    name: bytes
    data: bytes | None

    @property
    def is_damaged(self) -> bool:
        if not all(isinstance(number, int) for number in self[:6]) or not isinstance(self.data, bytes | None):
            return True
        return (
            self.inode < 0
            or self.kind not in (FILE, DIRECTORY)
            or not isinstance(self.name, bytes)
            or b"/" in self.name
        )


class Version(NamedTuple):
    """The version of a pmxcfs tree. pmxcfs uses the tree with the highest version, and on a tie the lowest node id."""

    version: int
    mtime: int


def read_version(path: Path) -> Version | None:
    """Return the version of the files, or None if there is no database. pmxcfs may be running. Raises Failed."""
    if not path.exists():
        return None
    with _open(path) as database:
        row = database.execute("SELECT version, mtime FROM tree WHERE inode = 0").fetchone()
    return Version(*row) if row else Version(0, 0)


def read_entries(path: Path, findings: Findings) -> list[Entry]:
    """Return all files and directories, even while pmxcfs is running. Raises Failed if the database is unreadable.

    Rows that clusterd cannot store are skipped, and added to `findings` as problems.
    """
    with _open(path) as database:
        database.text_factory = bytes  # a name need not be UTF-8
        query = "SELECT inode, parent, version, writer, mtime, type, name, data FROM tree WHERE inode != 0"
        rows = {row[0]: _Row(*row) for row in database.execute(query)}
    entries: dict[str, Entry] = {}
    for inode, row in sorted(rows.items()):
        name = _find_path(rows, inode)
        if name is None or row.is_damaged or name in entries:
            what = "is damaged" if row.is_damaged else "has no directory" if name is None else f"is a second {name}"
            hint = f"stop pve-cluster, copy the database, and repair or delete the row with sqlite3 {path}"
            findings.refuse(Failed(f"{path}: the row with inode {inode} {what}", hint))
        elif reason := _find_obstacle(name, row):
            shown = name.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")
            findings.refuse(Failed(f"/etc/pve/{shown} {reason}", "rename, move or delete it"))
        else:
            entries[name] = make_entry(
                name,
                DIRECTORY if row.kind == DIRECTORY else FILE,
                b"" if row.kind == DIRECTORY else row.data or b"",
                revision=max(row.version, inode),
                created=inode,
                mtime=min(max(row.mtime, 0), _LAST_SECOND) * _NANOSECONDS,
                writer=row.writer if 0 <= row.writer <= MAX_NODE_ID else 0,
            )
    _check_guests(entries.values(), findings)
    return list(entries.values())


def _check_guests(entries: Iterable[Entry], findings: Findings) -> None:
    """Refuse a guest number that has two files, because both nodes would start that guest."""
    first: dict[int, str] = {}
    for path in sorted(entry.path for entry in entries if not entry.is_directory):
        if (guest := parse_guest_path(path)) and first.setdefault(guest.number, path) != path:
            text = f"guest {guest.number} has two files: /etc/pve/{first[guest.number]} and /etc/pve/{path}"
            findings.refuse(Failed(text, "copy the one that is not in use to a place outside /etc/pve, and delete it"))


def _find_path(rows: Mapping[int, _Row], inode: int) -> str | None:
    """Return the full path of a row, or None if a parent directory is missing, is a file, or is part of a cycle."""
    names: dict[int, bytes] = {}
    while inode:
        row = rows.get(inode)
        if row is None or row.is_damaged or inode in names or (names and row.kind != DIRECTORY):
            return None
        names[inode], inode = row.name, row.parent
    return b"/".join(reversed(names.values())).decode("utf-8", "surrogateescape")


def _find_obstacle(path: str, row: _Row) -> str | None:
    """Return the reason why this entry cannot be stored in clusterd's tree, or None if it can."""
    if any("\udc80" <= character <= "\udcff" for character in path):
        return "has a name that is not UTF-8"
    if check_path(path, _LIMITS.depth) is not Code.OK or len(path.encode()) > PATH_BYTES:
        return f"has an invalid or too long name, or is more than {_LIMITS.depth} directories deep"
    if len(row.data or b"") > _LIMITS.file_bytes:
        return f"is larger than {_LIMITS.file_bytes} bytes"
    if row.kind != DIRECTORY and _DIRECTORIES.fullmatch(path):
        return "must be a directory"
    if row.kind == DIRECTORY and path == CONFIGURATION:
        return "must be a file"
    return None


def check_fit(sizes: Mapping[str, int], findings: Findings) -> None:
    """Add a problem to `findings` for everything in clusterd's tree that pmxcfs could not load.

    sizes: the size of each entry in bytes, by path.
    """
    for path, size in sorted(sizes.items()):
        if size > _MAX_FILE or path == _ROOT:
            reason = "is a name that pmxcfs reserves" if path == _ROOT else f"has more than pmxcfs's {_MAX_FILE} bytes"
            findings.refuse(Failed(f"{path} {reason}", f"copy it elsewhere, then run clusterctl fs rm {quote(path)}"))
    if (total := sum(sizes.values())) > _MAX_TOTAL:
        text = f"the files have {total >> 20} MiB, but pmxcfs allows {_MAX_TOTAL >> 20} MiB"
        findings.refuse(Failed(text, "delete some with clusterctl fs rm"))


def replace_config(entries: Iterable[Entry], revision: int, text: bytes) -> dict[str, Entry]:
    """Return the entries by path, with `text` as corosync.conf. pmxcfs needs that file to join the cluster.

    revision: the revision to give the file.
    """
    found = {entry.path: entry for entry in entries}
    old = found.get(CONFIGURATION)
    created, writer = (revision, 0) if old is None else (old.created, old.writer)
    found[CONFIGURATION] = make_entry(
        CONFIGURATION, FILE, text, revision=revision, created=created, mtime=time.time_ns(), writer=writer
    )
    return found


def write_entries(path: Path, revision: int, entries: Iterable[Entry]) -> None:
    """Replace the database. The old one is kept beside it as `config.db.before-import`.

    pmxcfs must not be running. If this is interrupted, the old database stays in use. Raises Failed and OSError.

    revision: the revision of clusterd's tree.
    """
    new, old = path.with_name(f"{path.name}.new"), path.with_name(f"{path.name}.before-import")
    new.unlink(missing_ok=True)
    os.close(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))  # the files include private keys
    numbers, last = {"": 0}, 0
    rows = []
    for entry in sorted(entries, key=lambda one: (one.created, one.path)):
        last = numbers[entry.path] = max(entry.created, last + 1)  # one transaction may have created several entries
    for entry in sorted(entries, key=lambda one: numbers[one.path]):
        above, _, name = entry.path.rpartition("/")
        data = None if entry.is_directory else bytes(entry.data)
        mtime = min(entry.mtime // _NANOSECONDS, _LAST_SECOND)
        rows.append((numbers[entry.path], numbers[above], entry.revision, entry.writer, mtime, entry.type, name, data))
    version = max(revision, last) + 1
    root = (0, 0, version, 0, max((row[4] for row in rows), default=0), FILE, _ROOT, None)
    with _open(new) as database:
        database.execute(_SCHEMA)
        database.executemany("INSERT INTO tree VALUES (?, ?, ?, ?, ?, ?, ?, ?)", [root, *rows])
        database.commit()
    if path.exists():
        with _open(path) as database:  # its log must not be applied to the new database
            database.execute("PRAGMA journal_mode = DELETE").fetchall()
        old.unlink(missing_ok=True)
        os.link(path, old)
    new.replace(path)
    sync_directory(path.parent)


@contextlib.contextmanager
def _open(path: Path) -> Iterator[sqlite3.Connection]:
    """Yield a connection to an existing database. Raises Failed if it is damaged or in use."""
    try:
        with contextlib.closing(sqlite3.connect(f"{path.as_uri()}?mode=rw", uri=True, timeout=10)) as database:
            yield database
    except sqlite3.Error as error:
        raise Failed(f"{path}: {error}", "stop pve-cluster, and replace the file with that of another node") from None
