"""Manages the store's directory. Each complete copy of the data is a generation, and only one of them is in use.

    LOCK               locked with flock, to prevent two daemons from sharing a store
    CURRENT            `generation N`: the generation in use. Replacing this file activates another generation
    MARKER             `marker GENERATION SEQ REP INCARNATION INDEX`: the latest log position that this node is known to
                       have reached. It is kept outside the generation, to detect a manual restore of an older copy
    gen-NNNNNNNN/      tree.db, log/*.log, and `replaces`, which specifies what to do with the previous generation.
                       A generation that began with the empty tree also has `origin`. That file holds the initial
                       epochs and voter set, which the log does not contain
    new-NNNNNNNN/      a generation that is being built
    discarded/         quarantined data (cfs/io/discarded.py)

When the store is replaced, new-N+1 is completed, synced and renamed to gen-N+1. Then CURRENT is replaced, MARKER is
written, and the old generation is deleted or quarantined. If the process is interrupted before CURRENT is replaced,
`clean_up` removes the stray directories. If it is interrupted later, `clean_up` finishes the replacement according to
the `replaces` file.
"""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import zlib
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

from cfs.io import files
from cfs.io.database import Database
from cfs.io.discarded import DiscardedItem, describe_damaged, move_to_quarantine
from cfs.io.logfile import LogFile, RecoveredLog
from cfs.log.disk_requests import ReplaceStore
from cfs.log.records import START, Lineage, LogPosition
from transport.errors import ClusterError, WireError
from transport.ids import RingId

_PREFIX = "gen-"
_NEW_PREFIX = "new-"


class StoreBusy(ClusterError):  # noqa: N818
    """Another process is using this store."""


@dataclass(frozen=True, slots=True)
class Marker:
    """A generation and a log position within it. The position's chain hash is not stored."""

    generation: int
    position: LogPosition

    @property
    def order(self) -> tuple[int, RingId, int]:
        """The marker's sort key. Later markers have greater keys."""
        return self.generation, self.position.epoch, self.position.index


@dataclass(slots=True)
class Generation:
    """An open generation of the store."""

    number: int
    database: Database
    log: LogFile

    def close(self) -> None:
        self.database.close()
        self.log.close()


def lock(root: Path) -> int:
    """Lock the store for this process until the returned file descriptor is closed. Raises StoreBusy."""
    fd = os.open(root / "LOCK", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(fd)
        raise StoreBusy(f"{root}: another clusterd is using this store; stop it, or use a different --state") from error
    return fd


def generation_path(root: Path, number: int) -> Path:
    return root / f"{_PREFIX}{number:08d}"


def list_numbers(root: Path) -> list[int]:
    """Return the numbers of all generations in the directory, complete or not."""
    names = (path.name.removeprefix(_PREFIX) for path in root.glob(f"{_PREFIX}*") if path.is_dir())
    return sorted(int(name) for name in names if name.isdigit())


def read_current(root: Path) -> int | None:
    """Return the number of the generation in use, or None if there is none. Raises ValueError if CURRENT is damaged."""
    line = files.read_line(root / "CURRENT")
    return None if line is None else int(line.removeprefix("generation "))


def read_marker(root: Path) -> Marker | None:
    """Return the marker, or None if there is none. Raises ValueError if MARKER is damaged."""
    line = files.read_line(root / "MARKER")
    if line is None:
        return None
    generation, seq, rep, incarnation, index = (int(word) for word in line.removeprefix("marker ").split())
    return Marker(generation, LogPosition(index, RingId(seq, rep, incarnation)))


def write_marker(root: Path, marker: Marker) -> None:
    epoch = marker.position.epoch
    text = f"marker {marker.generation} {epoch.seq} {epoch.rep} {epoch.incarnation} {marker.position.index}"
    files.write_line(root / "MARKER", text)


def build(
    root: Path,
    number: int,
    request: ReplaceStore,
    old: DiscardedItem | None,
    replaced: int | None,
    on_step: Callable[[], None] = lambda: None,
) -> Generation:
    """Build a new generation. It is complete and on disk when this returns, but not yet in use.

    old:      the description under which to quarantine the replaced generation; None to delete that generation instead.
    replaced: the number of the replaced generation, or None.
    on_step:  called whenever the disk has completed a part of the work.
    """
    path = root / f"{_NEW_PREFIX}{number:08d}"
    for stray in (path, generation_path(root, number)):
        if stray.exists():
            shutil.rmtree(stray)
    path.mkdir(mode=0o700)
    try:
        Database.create(path / "tree.db", request.image, request.position, request.lineage).close()
        on_step()
        log = LogFile.create(path / "log", request.position)
        on_step()
        try:
            log.append(request.records, max(request.commit_index, request.position.index))
        finally:
            log.close()
        on_step()
        if request.position == START:
            lineage = request.lineage.encode()
            files.write_new(path / "origin", zlib.crc32(lineage).to_bytes(4, "big") + lineage)
        write_replaces(path, replaced, old)
        files.sync_path(path)
        on_step()
        files.replace(path, generation_path(root, number))
        on_step()
    except Exception:
        shutil.rmtree(path, ignore_errors=True)  # frees space on a full disk
        raise
    return open_generation(root, number)[0]


def read_origin(path: Path) -> Lineage | None:
    """Return the initial epochs and voter set from a generation's `origin` file; None if it is missing or damaged.

    Only generations that began with the empty tree have this file.
    """
    try:
        raw = (path / "origin").read_bytes()
        return Lineage.decode(raw[4:]) if raw[:4] == zlib.crc32(raw[4:]).to_bytes(4, "big") else None
    except (OSError, WireError):
        return None


def open_generation(root: Path, number: int) -> tuple[Generation, RecoveredLog]:
    """Open a generation that is known to be complete. Return the open generation and the contents of its log."""
    path = generation_path(root, number)
    log, found = LogFile.open(path / "log")
    assert log is not None
    return Generation(number, Database(path / "tree.db"), log), found


def activate(root: Path, number: int) -> None:
    """Switch the store to this generation. This is the atomic step of a replacement."""
    files.write_line(root / "CURRENT", f"generation {number}")


@dataclass(frozen=True, slots=True)
class InitialState:
    """The state of the store's directory at startup.

    current: the content of CURRENT; None = the file does not exist.
    newest:  the highest generation number; 0 = there are no generations.
    """

    current: bytes | None
    newest: int


def read_initial_state(root: Path) -> InitialState:
    """Read the state of the store's directory. Raises OSError."""
    return InitialState(_raw_current(root), max(list_numbers(root), default=0))


def roll_back(root: Path, before: InitialState) -> None:
    """Restore the store's directory to the state `before`, after a failed attempt to install a new store.

    Call this only if no store was in use before the attempt.
    """
    if _raw_current(root) != before.current:
        if before.current is None:
            (root / "CURRENT").unlink()
            files.sync_path(root)
        else:
            files.write_atomic(root / "CURRENT", before.current)
    made = [generation_path(root, number) for number in list_numbers(root) if number > before.newest]
    for stray in (*made, *root.glob(f"{_NEW_PREFIX}*")):
        shutil.rmtree(stray)


def _raw_current(root: Path) -> bytes | None:
    try:
        return (root / "CURRENT").read_bytes()
    except FileNotFoundError:
        return None


def clean_up(root: Path, current: int | None) -> None:
    """Finish an interrupted replacement of the store.

    Remove generations that were never in use, and delete or quarantine the replaced generation.
    """
    for stray in root.glob(f"{_NEW_PREFIX}*"):
        shutil.rmtree(stray)
    if current is None:
        return
    for number in list_numbers(root):
        if number > current:
            shutil.rmtree(generation_path(root, number))
    retire_old(root, current)


def retire_old(root: Path, current: int) -> None:
    """Delete or quarantine the previous generation, as specified in the current generation's `replaces` file.

    Any other older generations are always quarantined.
    """
    replaced, described = read_replaces(generation_path(root, current))
    for number in list_numbers(root):
        if number >= current:
            continue
        if number != replaced:
            stray = describe_damaged(root, f"gen-{number}", "found next to the store in use")
            move_to_quarantine(root, generation_path(root, number), stray)
        elif described is None:
            shutil.rmtree(generation_path(root, number))
        else:
            move_to_quarantine(root, generation_path(root, number), described)


def write_replaces(path: Path, replaced: int | None, old: DiscardedItem | None) -> None:
    """Write a new generation's `replaces` file, which names the generation being replaced.

    old: the description under which to quarantine the replaced generation; None to delete that generation instead.
    """
    files.write_new(
        path / "replaces", files.checked_line(json.dumps({"generation": replaced, "as": old and asdict(old)}))
    )


def read_replaces(path: Path) -> tuple[int | None, DiscardedItem | None]:
    """Return the generation number and the quarantine description that `write_replaces` has stored.

    Return (None, None) if the file is missing or damaged. All older generations are then quarantined, not deleted.
    """
    try:
        content = json.loads(files.read_line(path / "replaces") or "{}")
        described = content.get("as")
        return content.get("generation"), described and DiscardedItem.from_json(described)
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        return None, None
