"""Tests that the files of pmxcfs survive the way to clusterd and back."""

from __future__ import annotations

import sqlite3
from pathlib import Path

import pytest

from cfs.tree.digest import make_entry
from cfs.tree.entries import DIRECTORY, FILE, Entry
from clusterd.admin.importing import pmxcfs_database as pmxcfs
from clusterd.admin.importing.findings import Findings

SECOND = 10**9


def entry(path: str, data: bytes | None, created: int, revision: int = 0) -> Entry:
    kind = DIRECTORY if data is None else FILE
    made = max(created, revision)
    return make_entry(path, kind, data or b"", revision=made, created=created, mtime=7 * SECOND, writer=11)


def read_entries(path: Path) -> list[Entry]:
    found = pmxcfs.read_entries(path, findings := Findings())
    assert not findings.problems
    return found


ENTRIES = [entry("priv", None, 2), entry("priv/key", b"\0secret\xff", 3, revision=9), entry("empty", b"", 5)]


def test_entries_come_back_unchanged(tmp_path: Path) -> None:
    """Even the inode numbers stay, by which pmxcfs compares the files of its nodes."""
    path = tmp_path / "config.db"
    pmxcfs.write_entries(path, 9, ENTRIES)
    assert read_entries(path) == ENTRIES
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_new_database_is_newer_than_the_tree_it_replaces(tmp_path: Path) -> None:
    """Otherwise, the old files of a node that was switched off could win."""
    path = tmp_path / "config.db"
    pmxcfs.write_entries(path, 9, ENTRIES)
    first = pmxcfs.read_version(path)
    assert first is not None and first.version > 9
    pmxcfs.write_entries(path, first.version, ENTRIES)
    assert pmxcfs.read_version(path) > first


def test_entries_of_one_transaction_get_numbers_of_their_own(tmp_path: Path) -> None:
    """clusterd can create several entries in one revision; pmxcfs needs unique numbers."""
    path = tmp_path / "config.db"
    pmxcfs.write_entries(path, 4, [entry("a", None, 4), entry("a/b", None, 4), entry("a/b/c", b"1", 4)])
    found = read_entries(path)
    assert [(one.path, one.created) for one in found] == [("a", 4), ("a/b", 5), ("a/b/c", 6)]
    assert pmxcfs.read_version(path) == (7, 7)


def test_a_log_of_the_old_database_is_not_applied_to_the_new_one(tmp_path: Path) -> None:
    """A killed pmxcfs leaves its write-ahead log beside the database."""
    path = tmp_path / "config.db"
    pmxcfs.write_entries(path, 9, ENTRIES)
    old = sqlite3.connect(path)
    old.execute("PRAGMA journal_mode = WAL")
    old.execute("UPDATE tree SET name = 'renamed' WHERE inode = 5")
    old.commit()
    copies = {name: (tmp_path / name).read_bytes() for name in ("config.db", "config.db-wal")}
    old.close()
    for name, data in copies.items():
        (tmp_path / name).write_bytes(data)
    pmxcfs.write_entries(path, 10, ENTRIES)
    assert read_entries(path) == ENTRIES
    assert "renamed" in {one.path for one in read_entries(tmp_path / "config.db.before-import")}


def test_the_configuration_is_added_if_it_is_missing() -> None:
    """Without corosync.conf, pmxcfs would run alone and accept changes."""
    found = pmxcfs.replace_config(ENTRIES, 10, b"totem {}")
    assert (bytes(found["corosync.conf"].data), found["corosync.conf"].created) == (b"totem {}", 10)
    assert len(found) == 4


@pytest.mark.parametrize(
    "change, problem",
    [
        ("parent = 77", "inode 5 has no directory"),
        ("parent = 5", "inode 5 has no directory"),
        ("parent = 3", "inode 5 has no directory"),  # a file
        ("name = 'priv'", "inode 5 is a second priv"),
        ("name = 'a/b'", "inode 5 is damaged"),
        ("type = 1", "inode 5 is damaged"),
        ("data = 7", "inode 5 is damaged"),
        ("name = CAST(x'e4' AS TEXT)", "/etc/pve/\\xe4 has a name that is not UTF-8"),
        ("name = '..'", "invalid or too long name"),
        ("name = 'nodes'", "must be a directory"),
        ("data = zeroblob(1048577)", "is larger than"),
    ],
)
def test_a_row_that_cannot_be_stored_is_named(tmp_path: Path, change: str, problem: str) -> None:
    path = tmp_path / "config.db"
    pmxcfs.write_entries(path, 9, ENTRIES)
    with sqlite3.connect(path) as database:
        database.execute(f"UPDATE tree SET {change} WHERE inode = 5")
    database.close()
    assert pmxcfs.read_entries(path, findings := Findings()) == ENTRIES[:2]
    assert [problem in found["text"] for found in findings.problems] == [True]


def test_a_guest_number_on_two_nodes_is_refused(tmp_path: Path) -> None:
    folders = ["nodes", "nodes/a", "nodes/b", "nodes/a/qemu-server", "nodes/b/lxc"]
    entries = [entry(path, None, number) for number, path in enumerate(folders, 2)]
    entries += [entry("nodes/a/qemu-server/100.conf", b"", 8), entry("nodes/b/lxc/100.conf", b"", 9)]
    pmxcfs.write_entries(tmp_path / "config.db", 9, entries)
    pmxcfs.read_entries(tmp_path / "config.db", findings := Findings())
    (problem,) = findings.problems
    assert "nodes/a/qemu-server/100.conf" in problem["text"] and "nodes/b/lxc/100.conf" in problem["text"]
