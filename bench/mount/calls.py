"""Measures file operations on one node's mount, for a round of the suite `mount`."""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.arguments import Options
from bench.cluster import Cluster
from bench.contest import Figures
from bench.filling import WIDE
from bench.mount import bare, files, recorded
from bench.mount.mounts import Mounts
from bench.place import Trouble
from bench.summary import OURS
from bench.usage import Usage

CREATE, READ, READ_OPEN = "create 1 kB", "open, read 1 kB, close", "read 1 kB of an open file"
FIRST_READ = "read for the first time"
"""The kernel's page cache does not contain the file yet."""
REPLACE_FIXED = "replace by rename from a fixed name"
"""The name could be a lock, so the cluster decides its creation (docs/reference/cluster-file-system.md)."""
LISTED = 10_000
LIST, STAT = "list 10,000 files", "list 10,000 files with their attributes"
ON_DISK = "written to disk for 100 B"
REFUSED = "refused without quorum"
THREADS = (1, 16)

_KB = 1000
_REFUSALS = 200
_PATIENCE = 30.0  # seconds until a node detects that it is alone


@dataclass(frozen=True, slots=True)
class Round:
    """One round. Each round uses a different node's mount.

    turn: the number of the round.
    """

    options: Options
    found: Figures
    turn: int
    cluster: Cluster
    mounts: Mounts

    @property
    def node(self) -> int:
        return self.turn % len(self.cluster.ids) + 1

    def directory(self, name: str) -> Path:
        """Create a directory on the mount."""
        path = self.mounts.path(self.node) / name
        path.mkdir()
        return path

    def times(self, case: str, took: list[int], subject: str = OURS) -> None:
        self.found.times(case, subject, "", self.turn, took)

    def recorded(self, case: str, p50: float, p99: float | None = None) -> None:
        self.found.recorded(case, recorded.NAME, self.turn, p50, p99)

    def value(self, case: str, measure: str, unit: str, value: float, subject: str = OURS) -> None:
        self.found.value(case, subject, measure, unit, self.turn, value)


def _small(at: Round) -> None:
    """Create and read 1 kB, and measure the same on the disk and on a FUSE file system that does no work."""
    here, data, count = at.directory("small"), os.urandom(_KB), max(1, at.options.samples // 8)
    at.times(CREATE, files.timed(lambda turn: files.write(here / f"{turn}", data), count))
    at.recorded(CREATE, recorded.CREATE_1_KB)
    with files.scratch(at.options.directory) as disk:
        at.times(CREATE, files.timed(lambda turn: files.replace(disk / f"{turn}", data, sync=True), count), "floor")
    file = here / "0"
    files.read(file)
    at.times(READ, files.timed(lambda _: files.read(file), at.options.samples))
    at.recorded(READ, recorded.READ_1_KB)
    with files.scratch(at.options.directory) as place, bare.mounted(place) as idle:
        at.times(READ, files.timed(lambda _: files.read(idle), at.options.samples), "floor")
    with file.open("rb", buffering=0) as opened:
        took = files.timed(lambda _: os.pread(opened.fileno(), files.AT_ONCE, 0), at.options.samples)
    at.times(READ_OPEN, took)
    at.recorded(READ_OPEN, recorded.READ_1_KB)


def _sizes(at: Round) -> None:
    """Measure every operation for which there are figures of pmxcfs, with the same sizes, as well as a first read."""
    for place, (name, size) in enumerate(recorded.SIZES.items()):
        here, data = at.directory(f"of-{size}"), os.urandom(size)
        count = max(1, at.options.samples // (20 if size < 1 << 16 else 80))
        for operation in _OPERATIONS:
            case = f"{operation}, {name}"
            at.times(case, files.timed(_on(operation, here, data, count), count))
            if operation in recorded.TIMES:
                at.recorded(case, *recorded.TIMES[operation][place])


def _on(operation: str, here: Path, data: bytes, among: int) -> Callable[[int], object]:
    """Return a function that runs the operation on `among` files in turn."""
    work = _OPERATIONS[operation]
    return lambda turn: work(here / f"{turn % among}", data)


_OPERATIONS: dict[str, Callable[[Path, bytes], object]] = {
    recorded.CREATE: files.write,
    recorded.OVERWRITE: partial(files.write, flags=os.O_WRONLY),
    recorded.TRUNCATE: files.write,
    recorded.REPLACE: files.replace,
    REPLACE_FIXED: partial(files.replace, suffix=".new"),
    FIRST_READ: lambda path, _: files.read(path),
    recorded.READ: lambda path, _: files.read(path),
    recorded.READ_STEPS: lambda path, _: files.read(path, 4096),
    recorded.UNLINK: lambda path, _: path.unlink(),
}
"""Ordered so that each operation finds what it needs, and leaves no files behind."""


def _threads(at: Round) -> None:
    """Measure one and many threads: times, rates and written bytes."""
    here, data = at.directory("threads"), os.urandom(100)
    for number in range(max(THREADS)):
        files.write(here / f"{number}", data)
    count = max(max(THREADS), at.options.samples // 20)
    for threads in THREADS:
        name = f"{threads} thread{'s'[: threads > 1]}"
        for operation, unit, times in (
            (recorded.OVERWRITE, "writes/s", 1),
            (recorded.TRUNCATE, "writes/s", 1),
            (recorded.REPLACE, "writes/s", 1),
            (recorded.READ, "reads/s", 10),
        ):
            before = _written(at.cluster)
            work = _on(operation, here, data, max(THREADS))
            took, rate = files.together(work, threads, count * times)
            case = f"{operation}, 100 B, {name}"
            at.times(case, took)
            at.value(case, "rate", unit, rate)
            if operation == recorded.OVERWRITE:
                at.value(case, "rate", unit, recorded.OVERWRITES[threads], recorded.NAME)
            if operation == recorded.TRUNCATE:
                most = max(now - was for now, was in zip(_written(at.cluster), before, strict=True))
                at.value(ON_DISK, name, "bytes", most / len(took))
                at.value(ON_DISK, name, "bytes", recorded.BYTES_ON_DISK, recorded.NAME)


def _written(cluster: Cluster) -> list[int]:
    """Return the bytes written by each daemon since its start."""
    return [Usage.of([cluster.pid(ident)]).written for ident in cluster.ids]


def _listed(at: Round) -> None:
    """List a large directory that the kernel has read before."""
    path = at.mounts.path(at.node) / WIDE
    if (there := files.list_names(path)) != LISTED:
        raise Trouble(f"{path}: has {there} files instead of {LISTED}")
    count = max(1, at.options.samples // 200)
    at.times(LIST, files.timed(lambda _: files.list_names(path), count))
    at.recorded(LIST, recorded.LIST_10_000)
    at.times(STAT, files.timed(lambda _: files.list_whole(path), max(1, count // 4)))
    at.recorded(STAT, recorded.STAT_10_000)


def _refused(at: Round) -> None:
    """Measure a refused write.

    Kills the other nodes and does not restart them, so it must be the last part.
    """
    file = at.directory("alone") / "0"
    began = time.monotonic()
    for other in at.cluster.ids:
        if other != at.node:
            at.cluster.kill(other)
    while at.mounts.writable(at.node):
        if time.monotonic() - began > _PATIENCE:
            raise Trouble(f"node {at.node} is alone, but its mount is still writable after {_PATIENCE:g} s")
        time.sleep(0.001)
    at.value(REFUSED, "from the others' death until the mode shows it", "ms", (time.monotonic() - began) * 1e3)
    at.times(REFUSED, files.timed(lambda _: _refusal(file), _REFUSALS))


def _refusal(path: Path) -> None:
    try:
        files.write(path, b"")
    except OSError as error:
        if error.errno != errno.EROFS:
            raise
    else:
        raise Trouble(f"{path}: a write succeeded without quorum")


PARTS: dict[str, Callable[[Round], None]] = {
    "1 kB": _small,
    "all operations and sizes": _sizes,
    "1 and 16 threads": _threads,
    "a large directory": _listed,
    "without quorum": _refused,
}
"""Parts of a round, in this order, on one cluster."""
