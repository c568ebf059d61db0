"""Tests the tree in SQLite: checkpoints and damage detection (cfs/io/database.py; docs/reference/guarantees.md, S6)."""

from __future__ import annotations

import random
import sqlite3
from pathlib import Path

import pytest

from cfs.io.database import Database, DatabaseDamaged
from cfs.log.records import EpochKind, EpochRecord, Lineage, LogPosition, VoterSet
from cfs.tree.operations import Flag, Kind
from cfs.tree.state import TreeState
from tests.cfs.building import EPOCH, mkdir, mv, op, put, rm, run, tree
from transport.ids import NO_RING

LINEAGE = Lineage((EpochRecord(EPOCH, NO_RING, 1, 1, EpochKind.MAJORITY, 0, (1, 2)),), VoterSet(1, {1: 1, 2: 1}))


def position_of(state: TreeState) -> LogPosition:
    return LogPosition(state.index, EPOCH, bytes([state.index % 256]) * 32)


def sample_state() -> TreeState:
    return tree(mkdir("d"), put("d/f", b"1" * 5000), put("ü", b""), op(Kind.STAGE, "", b"part", staging=bytes(16)))


def save(path: Path, state: TreeState) -> None:
    Database.create(path, state.image(), position_of(state), LINEAGE).close()
    state.take_delta()


def test_state_is_read_as_written(tmp_path: Path) -> None:
    """Tree, outcomes, uploads, limits, position and lineage are read back unchanged."""
    state = sample_state()
    save(tmp_path / "t.db", state)
    loaded = Database(tmp_path / "t.db").load()
    assert (loaded.state, loaded.position, loaded.lineage) == (state.image(), position_of(state), LINEAGE)
    assert TreeState(loaded.state).digest() == state.digest()


def test_deltas_update_the_database(tmp_path: Path) -> None:
    """After each checkpoint, the database equals the state, whatever changed in the tree."""
    state = sample_state()
    save(tmp_path / "t.db", state)
    database = Database(tmp_path / "t.db")
    steps = [
        [put("d/f", b"2"), put("g"), mv("d/f", "h")],
        [put("d/f", b"3"), mv("h", "g"), op(Kind.PUT_STAGED, "s", staging=bytes(16), size=4)],
        [rm("d", recursive=True), mkdir("d/e", flags=Flag.PARENTS), put("no/such")],
        [],
    ]
    for operations in steps:
        run(state, *operations)
        state.advance(state.index + 1)
        database.update(state.take_delta(), position_of(state), LINEAGE)
        assert database.load().state == state.image()


def test_an_interrupted_checkpoint_leaves_the_old_state(tmp_path: Path) -> None:
    """If a checkpoint fails, the error is raised and the database is unchanged."""
    state = sample_state()
    save(tmp_path / "t.db", state)
    database = Database(tmp_path / "t.db")
    before = database.load()
    run(state, put("g"), rm("ü"))
    delta = state.take_delta()
    delta.limits = None  # type: ignore[assignment]  # what makes it fail near its end
    with pytest.raises(AttributeError):
        database.update(delta, position_of(state), LINEAGE)
    assert database.load() == before


@pytest.mark.slow
def test_flipped_bits_are_detected(tmp_path: Path) -> None:
    """Every flipped bit that changes the content is detected."""
    state = sample_state()
    run(state, put("large", bytes(60_000)))
    save(tmp_path / "t.db", state)
    whole = (tmp_path / "t.db").read_bytes()
    image = state.image()
    chance = random.Random(7)
    found = 0
    for _ in range(150):
        raw = bytearray(whole)
        raw[chance.randrange(len(raw))] ^= 1 << chance.randrange(8)
        (tmp_path / "bad.db").write_bytes(raw)
        try:
            assert Database(tmp_path / "bad.db").load().state == image
        except (DatabaseDamaged, sqlite3.DatabaseError):
            found += 1
    assert found > 50


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE tree SET data = x'00' WHERE path = 'ü'",
        "UPDATE tree SET mtime = mtime + 1",
        "DELETE FROM tree WHERE path = 'd/f'",
        "UPDATE tree SET path = 'v' WHERE path = 'ü'",
        "UPDATE outcomes SET packed = substr(packed, 1, length(packed) - 41)",
        "UPDATE staging SET data = x'00'",
        "UPDATE staging SET touched = touched + 1",
        "UPDATE staging SET id = x'00000000000000000000000000000001'",
        "UPDATE outcomes SET last = last + 1",
        "UPDATE meta SET value = x'0000' WHERE key = 'state'",
        "DELETE FROM meta WHERE key = 'lineage'",
        "PRAGMA user_version = 99",
        "DROP TABLE staging",
        "UPDATE tree SET data = 'text'",
    ],
)
def test_changed_rows_are_detected(tmp_path: Path, statement: str) -> None:
    """Changed rows are detected by the checksums, although SQLite finds the database valid."""
    save(tmp_path / "t.db", sample_state())
    with sqlite3.connect(tmp_path / "t.db") as sql:
        sql.execute(statement)
    with pytest.raises(DatabaseDamaged):
        Database(tmp_path / "t.db").load()


@pytest.mark.parametrize("content", [b"", b"garbage" * 1000])
def test_foreign_file_is_damaged(tmp_path: Path, content: bytes) -> None:
    """An empty or foreign file is reported as damaged, never as an empty tree."""
    (tmp_path / "t.db").write_bytes(content)
    with pytest.raises((DatabaseDamaged, sqlite3.DatabaseError)):
        Database(tmp_path / "t.db").load()
