"""Tests which files can be recovered from a quarantined log tail or store (cfs/log/dropped_tail.py)."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pytest

from cfs.io.database import Database
from cfs.io.discarded import read_contents
from cfs.io.logfile import write_segment
from cfs.log.dropped_tail import DiscardedEntry, entries_written
from cfs.log.records import START, Lineage, LogPosition
from cfs.tree.operations import Flag, Kind, Operation
from tests.cfs.building import fresh_id, mkdir, mv, op, put, records, rm, tree


def recover(*operations: Operation) -> dict[str, bytes | str | None]:
    """Return the recovered entries by path: a file's bytes, None if incomplete, or the type of another entry."""
    return {path: _describe(kept) for path, kept in entries_written(records(list(operations))).items()}


def _describe(kept: DiscardedEntry) -> bytes | str | None:
    if kept.type != "file":
        return kept.type
    return None if kept.data is None else bytes(kept.data)


def test_last_content_of_a_file_is_recovered():
    """A file's last content is recovered, even if the file was deleted and created again."""
    assert recover(
        put("a", b"1"), mkdir("d"), put("d/b", b"2"), put("a", b"3"), rm("d", recursive=True), mkdir("d")
    ) == {
        "a": b"3",
        "d": "dir",
    }


def test_partial_write_is_incomplete():
    """A write into an existing file is incomplete, because its previous content is not in the tail."""
    assert recover(op(Kind.WRITE, "old", b"new", offset=4)) == {"old": None}
    assert recover(op(Kind.WRITE, "old", b"all of it", flags=Flag.TRUNCATE)) == {"old": b"all of it"}
    parts = [op(Kind.WRITE, "a", b"XY", offset=1), op(Kind.WRITE, "a", b"!", flags=Flag.APPEND)]
    assert recover(put("a", b"01234"), *parts) == {"a": b"0XY34!"}
    assert recover(put("a", b"0"), op(Kind.WRITE, "a", b"3", offset=3, flags=Flag.TRUNCATE)) == {"a": b"0\0\x003"}


def test_renamed_directory_includes_its_content():
    """A renamed directory keeps the files written in the tail. An entry that was only renamed is incomplete, because
    its content is not in the tail."""
    assert recover(mkdir("d"), put("d/a", b"1"), mv("d", "e")) == {"d": "removed", "e": "dir", "e/a": b"1"}
    assert recover(mv("old", "new")) == {"old": "removed", "new": None}


def test_large_file_needs_all_chunks():
    """A large file is complete only if all its chunks are in the tail."""
    ident = fresh_id()
    chunks = [op(Kind.STAGE, "", data, staging=ident, offset=at) for at, data in ((0, b"abc"), (3, b"de"))]
    end = op(Kind.PUT_STAGED, "big", staging=ident, size=5)
    assert recover(*chunks, end) == {"big": b"abcde"}
    assert recover(*chunks[1:], end) == {"big": None}


def test_retried_transaction_is_applied_once():
    """A retried transaction is applied once, and its parts inherit its writer and time."""
    whole = op(Kind.TRANSACTION, parts=(op(Kind.PUT, "a", b"1", time=0, writer=0), mkdir("d")), writer=3, time=77)
    found = entries_written(records([whole, put("a", b"2", writer=2), whole]))
    assert [bytes(found["a"].data or b""), found["a"].writer, found["d"].writer] == [b"2", 2, 3]


def test_tail_is_read_from_disk(tmp_path: Path):
    """A quarantined tail can be read back from disk."""
    made = records([put("a", b"1")])
    write_segment(tmp_path / f"{1:020d}.log", START, made)
    found, trouble = read_contents(tmp_path)
    assert ([*found], trouble) == (["a"], "")


@pytest.fixture
def store(tmp_path: Path) -> Path:
    """A quarantined store: a tree, and two later writes that are only in its log."""
    state = tree(put("a", b"one"), put("b", b"two"))
    position = LogPosition(state.index, chain=b"c" * 32)
    folder = tmp_path / "store"
    (folder / "log").mkdir(parents=True)
    Database.create(folder / "tree.db", state.image(), position, Lineage()).close()
    later = records([put("a", b"three"), put("c", b"four")], position)
    assert all(two.follows(one.position) for one, two in pairwise(later))
    write_segment(folder / "log" / f"{position.index + 1:020d}.log", position, later)
    return tmp_path


def test_quarantined_store_includes_its_log(store: Path):
    """Reading a quarantined store also returns the last writes in its log, and does not change a byte on disk."""
    before = {path: path.read_bytes() for path in store.rglob("*") if path.is_file()}
    found, trouble = read_contents(store)
    assert ({path: one.data for path, one in found.items()}, trouble) == (
        {"a": b"three", "b": b"two", "c": b"four"},
        "",
    )
    assert {path: path.read_bytes() for path in store.rglob("*") if path.is_file()} == before


def test_intact_entries_of_a_damaged_store_are_read(store: Path):
    """The intact entries of a damaged store can be read, with a note that some are missing."""
    path = store / "store" / "tree.db"
    path.write_bytes(path.read_bytes().replace(b"two", b"twO"))
    found, trouble = read_contents(store)
    assert {path: one.data for path, one in found.items()} == {"a": b"three", "c": b"four"}
    assert "b may be missing" in trouble
