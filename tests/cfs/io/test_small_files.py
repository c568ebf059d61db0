"""Tests flipped bits and truncation in the small files of a store's directory (cfs/io/generations.py).

Each file is either accepted as a whole or rejected.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from cfs.io import generations
from cfs.io.discarded import FOLDER, read_contents
from cfs.io.store import Store
from cfs.log.disk_requests import AppendLog, ReplaceStore, StoreHealth
from cfs.log.records import START, Lineage, LogPosition
from cfs.tree.entries import StateImage
from cfs.tree.state import TreeState
from tests.cfs.building import EPOCH, put, records, tree, whole
from tests.cfs.disks import RealDisk

RECEIPTS = count(1)


def corrupt_versions(raw: bytes) -> Iterator[bytes]:
    """Yield a copy of the content for each byte, with one bit of that byte flipped, and then every fifth prefix."""
    for at in range(len(raw)):
        flipped = bytearray(raw)
        flipped[at] ^= 1 << (at % 8)
        yield bytes(flipped)
    for size in range(0, len(raw), 5):
        yield raw[:size]


@pytest.fixture
def replaced(memory: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A replaced store whose daemon was killed before the old store had been moved away."""
    root = memory / "store"
    disk = RealDisk(root)
    disk.open()
    disk.execute(
        ReplaceStore(next(RECEIPTS), tree(put("mine", b"1")).image(), LogPosition(1, EPOCH, b"a" * 32), Lineage())
    )
    with monkeypatch.context() as killed:
        killed.setattr(generations, "retire_old", lambda root, current: None)
        new = tree(put("theirs", b"2"))
        position = LogPosition(1, EPOCH, b"b" * 32)
        (done,) = disk.execute(
            ReplaceStore(next(RECEIPTS), new.image(), position, Lineage(), (), 1, True, "lost the merge")
        )
        assert done is None
        disk.close()
    assert generations.list_numbers(root) == [1, 2]
    return root


@pytest.mark.full
def test_corrupt_replaces_loses_nothing(replaced: Path, memory: Path) -> None:
    """If the file `replaces` is corrupt, the replaced tree is still quarantined and listed.

    See docs/reference/guarantees.md, S5.
    """
    raw = (generations.generation_path(replaced, 2) / "replaces").read_bytes()
    for bad in corrupt_versions(raw):
        root = memory / "rotten"
        shutil.copytree(replaced, root)
        (generations.generation_path(root, 2) / "replaces").write_bytes(bad)
        store = Store(root)
        image = store.open()
        store.close()
        assert (image.health, whole(TreeState(image.state))) == (StoreHealth.OK, {"theirs": b"2"})
        (found,) = store.discarded()
        assert Path(found.file) == root / FOLDER / found.id / "store"
        kept, _ = read_contents(root / FOLDER / found.id)
        assert {path: one.data for path, one in kept.items()} == {"mine": b"1"}
        shutil.rmtree(root)


@pytest.mark.parametrize("name", ["CURRENT", "MARKER", "gen-00000001/origin"])
def test_corrupt_small_file_does_not_change_the_tree(memory: Path, name: str) -> None:
    """If another small file is corrupt, the tree is unchanged, but without a valid MARKER the store does not count."""
    root = memory / "store"
    disk = RealDisk(root)
    disk.open()
    made = records([put(f"f{n}") for n in range(3)])
    assert disk.execute(ReplaceStore(next(RECEIPTS), StateImage(), START, Lineage())) == [None]
    assert disk.execute(AppendLog(next(RECEIPTS), tuple(made), 3)) == [None]
    disk.close()
    raw = (root / name).read_bytes()
    for bad in corrupt_versions(raw):
        (root / name).write_bytes(bad)
        store = Store(root)
        image = store.open()
        store.close()
        assert image.tail == tuple(made)
        assert image.health is (StoreHealth.ROLLED_BACK if name == "MARKER" else StoreHealth.OK)
