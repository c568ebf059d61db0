"""Tests damage in every kind of page of the database, and in its rollback journal (docs/reference/guarantees.md, S6).

Pages are changed in many places, and both files are truncated at and within every page or record. The damage must be
detected or harmless.
"""

from __future__ import annotations

import random
import shutil
import sqlite3
import struct
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from cfs.io.database import Database, DatabaseDamaged
from cfs.io.store import Store
from cfs.log.disk_requests import AppendLog, ReplaceStore, StoreHealth
from cfs.log.records import Lineage, LogPosition, VoterSet
from cfs.tree.operations import Kind
from cfs.tree.state import TreeState
from tests.cfs.building import EPOCH, mkdir, op, put, records, rm, run, whole
from tests.cfs.calls import watching
from tests.cfs.disks import RealDisk
from tests.cfs.pages import HEADER, Pages

RECEIPTS = count(1)
LINEAGE = Lineage((), VoterSet(1, {1: 1}))
KINDS = (
    "schema root",
    "table interior",
    "table leaf",
    "index interior",
    "index leaf",
    "overflow",
    "freelist trunk",
    "freelist leaf",
)


def position_of(state: TreeState) -> LogPosition:
    return LogPosition(state.index, EPOCH, bytes([state.index % 256]) * 32)


def large_state() -> TreeState:
    """Return a state with long names, so that the index has two levels, and with files of all sizes."""
    state = TreeState()
    run(state, mkdir("d"), *(put(f"d/{n:03}-{'x' * 120}", bytes([n]) * (n % 40)) for n in range(120)))
    run(state, put("d/large", bytes(range(256)) * 60), put("gone", b"g" * 30_000), put("d/middle", b"m" * 5000))
    run(state, op(Kind.STAGE, "", b"part", staging=bytes(16)))
    return state


@pytest.fixture(scope="module")
def intact(tmp_path_factory: pytest.TempPathFactory) -> tuple[bytes, TreeState]:
    """A database with pages of every kind, and its content."""
    path = tmp_path_factory.mktemp("sound") / "tree.db"
    state = large_state()
    database = Database.create(path, state.image(), position_of(state), LINEAGE)
    state.take_delta()
    run(state, rm("gone"))
    database.update(state.take_delta(), position_of(state), LINEAGE)
    database.close()
    return path.read_bytes(), state


def test_there_are_pages_of_every_kind(intact: tuple[bytes, TreeState]) -> None:
    """Each page of the file is accounted for, and every kind occurs.

    Only pointer maps are missing, because auto_vacuum is off.
    """
    pages = Pages(intact[0])
    assert sorted(pages.kinds) == list(range(1, len(intact[0]) // pages.size + 1))
    assert set(pages.kinds.values()) == set(KINDS)
    assert not pages.pointer_maps


def sample_offsets(pages: Pages, kind: str) -> Iterator[int]:
    """Return offsets in some pages of this kind: headers, cell pointers, and the start, middle and end of cells."""
    draw = random.Random(kind)
    numbers = pages.of(kind)
    for number in dict.fromkeys((numbers[0], numbers[len(numbers) // 2], numbers[-1])):
        begin = (number - 1) * pages.size
        if kind == "schema root":
            yield from range(HEADER)
        head = HEADER if number == 1 else 0
        inside = [*range(head, head + 16), pages.size // 2, pages.size - 1]
        if kind not in ("overflow", "freelist trunk", "freelist leaf"):
            inside += [cell + n for cell in pages.cells(number)[:2] for n in range(8)]
        inside += [draw.randrange(head, pages.size) for _ in range(12)]
        yield from (begin + offset for offset in dict.fromkeys(inside) if offset < pages.size)


def load_or_damage(path: Path) -> TreeState | None:
    """Return the content of the database, or None if it is damaged."""
    try:
        database = Database(path)
    except (DatabaseDamaged, sqlite3.Error):
        return None
    try:
        return TreeState(database.load().state)
    except DatabaseDamaged:
        return None
    finally:
        database.close()


def state_after_checkpoint(path: Path, state: TreeState) -> TreeState | None:
    """Write a checkpoint that changes many rows. Return the resulting state, or None if damage is detected."""
    database = Database(path)
    try:
        run(
            state, rm(f"d/000-{'x' * 120}"), *(put(f"d/{n:03}-{'x' * 120}", b"new") for n in range(1, 120, 7)), put("n")
        )
        database.update(state.take_delta(), position_of(state), LINEAGE)
    except sqlite3.DatabaseError:
        return None
    finally:
        database.close()
    return load_or_damage(path)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_flipped_bytes_are_detected_or_harmless(intact: tuple[bytes, TreeState], memory: Path, kind: str) -> None:
    """A flipped byte is detected or does not change the content, even after the next checkpoint."""
    raw, state = intact
    path, found, harmless = memory / "tree.db", 0, 0
    for number, offset in enumerate(sample_offsets(Pages(raw), kind)):
        bad = bytearray(raw)
        bad[offset] ^= 0xFF if number % 2 else 1 << (number // 2 % 8)
        path.write_bytes(bad)
        path.with_name("tree.db-journal").unlink(missing_ok=True)
        seen = load_or_damage(path)
        if seen is None:
            found += 1
            continue
        harmless += 1
        assert seen.digest() == state.digest() and seen.image() == state.image(), offset
        after = TreeState(state.image())
        if (shown := state_after_checkpoint(path, after)) is not None:
            assert shown.digest() == after.digest(), offset
    assert found + harmless >= 20
    assert found or kind == "freelist leaf"


def test_truncated_database_is_detected(intact: tuple[bytes, TreeState], memory: Path) -> None:
    """A database truncated at any point is detected as damaged."""
    raw, _ = intact
    size, path = Pages(raw).size, memory / "tree.db"
    for end in range(0, len(raw), size):
        for cut in (end, end + 1, end + size // 2, end + size - 1):
            path.write_bytes(raw[:cut])
            assert load_or_damage(path) is None, cut


def _crash_states_of_a_checkpoint(memory: Path) -> Iterator[tuple[bytes, bytes, TreeState, TreeState]]:
    """Yield the database, journal, old state and new state for a process killed at each call of one checkpoint."""
    before = large_state()
    path = memory / "store" / "tree.db"
    path.parent.mkdir()
    database = Database.create(path, before.image(), position_of(before), LINEAGE)
    before.take_delta()
    database.close()
    after = TreeState(before.image())
    run(after, *(put(f"d/{n:03}-{'x' * 120}", b"new") for n in range(0, 120, 5)), rm("gone"))
    seen: list[tuple[bytes, bytes]] = []
    with watching(path.parent) as calls:
        database = Database(path)
        calls.before = lambda: seen.append(_files(path))
        database.update(after.take_delta(), position_of(after), LINEAGE)
        database.close()
    for raw, journal in dict.fromkeys(seen):
        yield raw, journal, before, after


def _files(path: Path) -> tuple[bytes, bytes]:
    journal = path.with_name("tree.db-journal")
    return path.read_bytes(), journal.read_bytes() if journal.exists() else b""


def _record_ends(journal: bytes) -> list[int]:
    """Return the offsets at which the journal's page records end.

    The journal starts with a header of one sector. Each record consists of a page number, the page and a checksum.
    """
    if len(journal) < 28:
        return []
    sector, size = struct.unpack_from("!II", journal, 20)
    return list(range(sector, len(journal) + 1, size + 8)) if size else []


@pytest.mark.slow
def test_interrupted_checkpoint_is_undone_or_complete(memory: Path) -> None:
    """If a process is killed during a checkpoint, the tree is the old or the new one. If the journal is truncated too,
    the database may be reported as damaged."""
    path = memory / "tree.db"
    journal_path = memory / "tree.db-journal"
    states, cuts, damaged = set(), 0, 0
    for number, (raw, journal, before, after) in enumerate(_crash_states_of_a_checkpoint(memory)):
        digests = {before.digest(): "before", after.digest(): "after"}
        path.write_bytes(raw)
        journal_path.write_bytes(journal)
        seen = load_or_damage(path)
        assert seen is not None and seen.digest() in digests
        states.add(digests[seen.digest()])
        if path.read_bytes() == raw or number % 3:  # either no rollback or a complete one
            continue
        ends = _record_ends(journal)
        for cut in {0, 1, 27, 28, 511} | {end + n for end in ends for n in (0, 3, 2000)}:
            path.write_bytes(raw)
            journal_path.write_bytes(journal[:cut])
            seen = load_or_damage(path)
            cuts += 1
            damaged += seen is None
            assert seen is None or seen.digest() in digests
    assert states == {"before", "after"}
    assert cuts > 50 and damaged


@pytest.mark.parametrize("kind", KINDS)
def test_store_with_a_damaged_page_is_resynced(memory: Path, intact: tuple[bytes, TreeState], kind: str) -> None:
    """A store with a damaged page has the correct content, or counts as damaged until it is replaced."""
    raw, state = intact
    root = memory / "store"
    disk = RealDisk(root)
    disk.open()
    later = records([put("later")], position_of(state))
    assert disk.execute(ReplaceStore(next(RECEIPTS), state.image(), position_of(state), LINEAGE, (), state.index)) == [
        None
    ]
    assert disk.execute(AppendLog(next(RECEIPTS), tuple(later))) == [None]
    disk.close()
    pages = Pages(raw)
    (database,) = root.glob("gen-*/tree.db")
    for number, offset in enumerate(list(sample_offsets(pages, kind))[::9]):
        copy = shutil.copytree(root, memory / f"copy{number}")
        bad = bytearray(raw)
        bad[offset] ^= 0x55
        (copy / database.relative_to(root)).write_bytes(bad)
        disk = RealDisk(copy)
        image = disk.open()
        if image.health is StoreHealth.OK:
            assert whole(TreeState(image.state)) == whole(state) and image.tail == tuple(later)
            disk.close()
            continue
        assert image.health is StoreHealth.DAMAGED and "tree.db" in image.message
        assert disk.execute(AppendLog(next(RECEIPTS), tuple(records([put("no")], later[-1].position)))) != [None]
        assert disk.execute(
            ReplaceStore(next(RECEIPTS), state.image(), position_of(state), LINEAGE, tuple(later), state.index)
        ) == [None]
        disk.close()
        store = Store(copy)
        image = store.open()
        store.close()
        assert (image.health, image.tail) == (StoreHealth.OK, tuple(later))
        (aside,) = copy.glob("discarded/*/store/tree.db")
        assert aside.read_bytes() == bytes(bad)
        shutil.rmtree(copy)
