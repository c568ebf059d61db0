"""Tests a store whose log is truncated at any byte, has garbage after its end, or lacks sectors.

See docs/reference/guarantees.md, S6.

The result must be a prefix of what was written. After a clean stop, the marker is at the end of the log, so every
truncation is detected. After a kill, the marker is at the last epoch or checkpoint. A log truncated after that point
looks as if the crash had happened earlier, and only the other members can tell the difference
(docs/internals/store-format.md, "Directory").
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count, pairwise, product
from pathlib import Path

import pytest

from cfs.io import logfile
from cfs.io.logfile import HEAD_BYTES
from cfs.io.store import Store
from cfs.log.disk_requests import AppendLog, MarkCommit, ProbeDisk, ReplaceStore, StoreHealth, StoreImage
from cfs.log.records import START, EpochKind, EpochRecord, Lineage, LogRecord, RecordKind, VoterSet
from cfs.tree.entries import StateImage
from tests.cfs.building import EPOCH, put, records
from tests.cfs.disks import RealDisk
from tests.harness.tiers import first_are_fast
from transport.ids import NO_RING

RECEIPTS = count(1)
LINEAGE = Lineage((), VoterSet(1, {1: 1}))
SECTOR = 512


@dataclass
class StoppedStore:
    """A store as a daemon left it.

    ends: the segments' frames, as (file, offset after the frame, number of records so far).
    """

    root: Path
    log: list[LogRecord]
    ends: list[tuple[Path, int, int]]

    @property
    def last(self) -> Path:
        return self.ends[-1][0]


def create_store(root: Path, groups: list[int], size: int, clean: bool, zeros: bool = False) -> StoppedStore:
    """Create a store with an epoch record and groups of records, and stop it cleanly or kill it.

    zeros: keep the zeros that follow the last frame of a killed store.
    """
    disk = RealDisk(root)
    disk.open()
    opening = EpochRecord(EPOCH, NO_RING, 1, 1, EpochKind.MAJORITY, 0, (1,))
    log = [LogRecord.after(START, EPOCH, RecordKind.EPOCH, opening.encode())]
    assert disk.execute(ReplaceStore(next(RECEIPTS), StateImage(), START, LINEAGE, tuple(log))) == [None]
    ends = [_end(root, log)]
    for number, many in enumerate(groups):
        made = records([put(f"g{number}-{n}", bytes([n]) * size) for n in range(many)], log[-1].position)
        assert disk.execute(AppendLog(next(RECEIPTS), tuple(made))) == [None]
        log += made
        ends.append(_end(root, log))
    if not clean:
        disk.execute(ProbeDisk(next(RECEIPTS)))  # the store's thread replaces the marker after it has answered
        shutil.copytree(root, root.with_name("killed"))
        disk.close()
        shutil.rmtree(root)
        root.with_name("killed").rename(root)
        if not zeros:
            os.truncate(*ends[-1][:2])
    else:
        disk.submit(MarkCommit(len(log)))
        disk.close()
    return StoppedStore(root, log, ends)


def _end(root: Path, log: list[LogRecord]) -> tuple[Path, int, int]:
    segment = max(root.glob("gen-*/log/*.log"))
    return segment, logfile.read_log(segment.parent)[1], len(log)


def open_image(root: Path) -> StoreImage:
    store = Store(root)
    image = store.open()
    store.close()
    return image


class Copies:
    """Damages the log of the same store repeatedly."""

    def __init__(self, kept: StoppedStore) -> None:
        self.kept = kept
        self.raw = {path: path.read_bytes() for path in kept.root.glob("gen-*/log/*.log")}
        self.marker = (kept.root / "MARKER").read_bytes()
        self.saved = Path(shutil.copytree(kept.root, kept.root.with_name("saved")))

    def open_damaged(self, path: Path, data: bytes | None) -> StoreImage:
        """Open the store with `data` as the content of this segment, or without the segment if `data` is None.

        A start changes only the log and MARKER, unless it repairs the store. These changes are undone first.
        """
        if not self.kept.last.parent.exists():
            shutil.rmtree(self.kept.root)
            shutil.copytree(self.saved, self.kept.root)
        for other in self.kept.root.glob("gen-*/log/*.log"):
            other.unlink()
        for other, raw in (self.raw | {path: data}).items():
            if raw is not None:
                other.write_bytes(raw)
        (self.kept.root / "MARKER").write_bytes(self.marker)
        return open_image(self.kept.root)

    def open_without(self, path: Path) -> bytes:
        return path.read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize("clean", [True, False])
def test_log_cut_at_every_byte(memory: Path, clean: bool) -> None:
    """A prefix of whole groups remains, and the store counts only if nothing before the marker is missing."""
    kept = create_store(memory / "store", [1, 2, 1], 20, clean)
    copies = Copies(kept)
    raw = copies.raw[kept.last]
    healths = set()
    near = {end + n for _, end, _ in kept.ends for n in (-1, 0, 1)}
    for size in range(len(raw) + 1):
        if clean and size % 5 and size not in near:
            continue  # only the killed store is tested at every byte
        image = copies.open_damaged(kept.last, raw[:size])
        healths.add(image.health)
        whole = max((many for _, end, many in kept.ends if end <= size), default=0)
        if size < HEAD_BYTES:
            assert image.health is StoreHealth.DAMAGED and image.tail == ()
            assert copies.open_without(kept.last) == raw[:size]  # a damaged log is not changed
            continue
        assert image.tail == tuple(kept.log[:whole])
        assert image.commit_index <= image.end.index
        sound = whole >= (len(kept.log) if clean else 1)  # the marker is at the end, or at the epoch's record
        assert image.health is (StoreHealth.OK if sound else StoreHealth.ROLLED_BACK), size
    assert healths == {StoreHealth.OK, StoreHealth.DAMAGED, StoreHealth.ROLLED_BACK}


@pytest.mark.slow
def test_frame_torn_while_it_overwrites_zeros(memory: Path) -> None:
    """The earlier frames remain, and the zeros are not damage."""
    kept = create_store(memory / "store", [1, 2], 20, clean=False, zeros=True)
    copies = Copies(kept)
    raw, (_, begin, before), (_, end, _) = copies.raw[kept.last], *kept.ends[-2:]
    assert len(raw) > end + SECTOR and not any(raw[end:])
    for size in range(begin, end + 1):
        torn = raw[:size].ljust(len(raw), b"\0")
        image = copies.open_damaged(kept.last, torn)
        is_whole = (int.from_bytes(torn) ^ int.from_bytes(raw)).bit_count() <= 1  # one bit is corrected
        assert (image.health, image.tail) == (StoreHealth.OK, tuple(kept.log if is_whole else kept.log[:before]))


def _garbage(raw: bytes) -> Iterator[bytes]:
    yield from (bytes(size) for size in (1, 4, 25, SECTOR, 5000))
    yield from (b"\xff" * 700, raw[HEAD_BYTES:][::-1], raw, raw[HEAD_BYTES:], b"\xc7CL1" * 100)


@pytest.mark.parametrize("clean", [True, False])
def test_garbage_after_the_end(memory: Path, clean: bool) -> None:
    """Garbage after the end does not affect the records before it, and the next append overwrites it.

    A copy of a valid frame does not continue the log, so it is reported as damage and kept.
    """
    kept = create_store(memory / "store", [1, 2, 1], 20, clean)
    copies = Copies(kept)
    raw = copies.raw[kept.last]
    for more in _garbage(raw):
        image = copies.open_damaged(kept.last, raw + more)
        assert image.tail == tuple(kept.log)
        repeats = more == raw[HEAD_BYTES:]
        assert image.health is (StoreHealth.DAMAGED if repeats else StoreHealth.OK)
        if repeats:
            assert copies.open_without(kept.last) == raw + more
            continue
        disk = RealDisk(kept.root)
        disk.open()
        later = records([put("later")], kept.log[-1].position)
        assert disk.execute(AppendLog(next(RECEIPTS), tuple(later))) == [None]
        disk.close()
        assert open_image(kept.root).tail == (*kept.log, *later)


@pytest.mark.slow
def test_unfinished_group_with_missing_sectors(memory: Path) -> None:
    """If power fails while a group is being written, the group is found complete or not at all; earlier groups are
    intact."""
    kept = create_store(memory / "store", [2, 10], 350, clean=False)
    copies = Copies(kept)
    raw = copies.raw[kept.last]
    begin = kept.ends[-2][1]
    edges = [begin, *range((begin // SECTOR + 1) * SECTOR, len(raw), SECTOR), len(raw)]
    sectors = list(pairwise(edges))
    assert len(sectors) >= 8
    found = set()
    for there in product((True, False), repeat=8):
        data = bytearray(raw)
        for (first, last), is_there in zip(sectors[-8:], there, strict=True):
            if not is_there:
                data[first:last] = bytes(last - first)
        image = copies.open_damaged(kept.last, bytes(data))
        assert image.health is StoreHealth.OK
        assert image.tail in (tuple(kept.log), tuple(kept.log[:3]))
        assert (len(image.tail) == len(kept.log)) == all(there)
        found.add(len(image.tail))
    assert found == {3, len(kept.log)}


@pytest.mark.slow
@pytest.mark.parametrize("clean", [True, False])
def test_log_of_many_segments_cut(memory: Path, monkeypatch: pytest.MonkeyPatch, clean: bool) -> None:
    """A log of many segments survives cuts at and near each frame's end, and missing segments are detected."""
    monkeypatch.setattr(logfile, "SEGMENT_BYTES", 6000)
    kept = create_store(memory / "store", [1, 3, 2, 5, 1, 4, 2, 6, 3], 400, clean)
    copies = Copies(kept)
    assert len(copies.raw) >= 3
    counted = 0
    for path, raw in copies.raw.items():
        last = path == kept.last
        ends = {end: many for file, end, many in kept.ends if file == path}
        before = max((many for file, _, many in kept.ends if file < path), default=0)
        for size in sorted({n + d for n in ends for d in (-1, 0, 1)} | set(range(0, len(raw), 61))):
            if size >= len(raw):
                continue
            counted += 1
            image = copies.open_damaged(path, raw[:size])
            whole = max((many for end, many in ends.items() if end <= size), default=before)
            assert image.tail == tuple(kept.log[:whole])
            if not last:
                assert image.health is StoreHealth.DAMAGED, "what follows in the next segment was on disk"
                assert copies.open_without(path) == raw[:size]
            elif size < HEAD_BYTES and path == min(copies.raw):
                assert image.health is StoreHealth.DAMAGED
            else:
                sound = whole >= (len(kept.log) if clean else min(ends.values()))  # the segment's first group
                assert image.health is (StoreHealth.OK if sound else StoreHealth.ROLLED_BACK)
        image = copies.open_damaged(path, None)
        assert image.tail == tuple(kept.log[: len(image.tail)])
        assert image.health is not StoreHealth.OK
    assert counted > 150


@pytest.mark.parametrize("step", first_are_fast(1, [97, 1]))
def test_one_flipped_bit_is_corrected(memory: Path, step: int) -> None:
    """No record is lost by one bit of the log, not even in the last frame, which would otherwise count as torn."""
    kept = create_store(memory / "store", [1, 2], 20, clean=False)
    copies = Copies(kept)
    for place in range(0, len(copies.raw[kept.last]), step):
        rotten = bytearray(copies.raw[kept.last])
        rotten[place] ^= 1 << place % 8
        image = copies.open_damaged(kept.last, bytes(rotten))
        assert (image.health, image.tail) == (StoreHealth.OK, tuple(kept.log)), place


def test_misplaced_copy_of_a_frame_does_not_shorten_the_log(memory: Path) -> None:
    kept = create_store(memory / "store", [1, 2], 20, clean=False)
    copies = Copies(kept)
    raw = copies.raw[kept.last]
    image = copies.open_damaged(kept.last, raw + raw[kept.ends[0][1] : kept.ends[1][1]])
    assert (image.health, image.tail) == (StoreHealth.DAMAGED, tuple(kept.log))


def test_damaged_log_is_quarantined(memory: Path) -> None:
    """The files of a damaged store are kept unchanged in discarded/ after it has been replaced."""
    kept = create_store(memory / "store", [1, 2, 1], 20, clean=True)
    copies = Copies(kept)
    rotten = bytearray(copies.raw[kept.last])
    rotten[kept.ends[0][1] + 40] ^= 3
    assert copies.open_damaged(kept.last, bytes(rotten)).health is StoreHealth.DAMAGED
    disk = RealDisk(kept.root)
    disk.open()
    (refused,) = disk.execute(AppendLog(next(RECEIPTS), tuple(records([put("x")], kept.log[-1].position))))
    assert refused is not None
    assert disk.execute(ReplaceStore(next(RECEIPTS), StateImage(), START, LINEAGE, tuple(kept.log))) == [None]
    disk.close()
    image = open_image(kept.root)
    assert (image.health, image.tail) == (StoreHealth.OK, tuple(kept.log))
    (aside,) = kept.root.glob("discarded/*/store/log/*.log")
    assert aside.read_bytes() == bytes(rotten)
