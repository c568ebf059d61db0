"""Opens a store, and checks whether its contents can be trusted (docs/reference/guarantees.md, S6)."""

from __future__ import annotations

import errno
import sqlite3
from dataclasses import replace
from pathlib import Path

from cfs.io import generations
from cfs.io.database import Database, DatabaseContent, DatabaseDamaged, StoreTooNew
from cfs.io.discarded import describe_damaged
from cfs.io.generations import Generation, Marker
from cfs.io.logfile import LogFile, RecoveredLog, read_log
from cfs.io.salvage import salvage
from cfs.limits import LEVEL
from cfs.log.disk_requests import ReplaceStore, StoreHealth, StoreImage
from cfs.log.records import START, highest_level

_UNKNOWN_AGE = "this store may be an older copy"
_NOTHING_LEFT = "no file is readable: /etc/pve will be empty"


def open_store(root: Path) -> tuple[Generation | None, Marker | None, StoreImage]:
    """Open the store. Return the generation to write to, the content of MARKER, and the image for the replica.

    The generation is None if nothing may be appended to the store. Only these repairs are made on disk:
    - Steps that a crash interrupted are completed.
    - The CURRENT file is restored if there is only one generation.
    - A damaged generation is rebuilt if its readable parts prove that nothing is lost.

    Raises OSError if the directory itself cannot be read or written. Raises StoreTooNew if a newer version of clusterd
    has raised the store's feature level (cfs/limits.py).
    """
    marker, doubt = _read_marker(root)
    existing = generations.list_numbers(root)
    current = _find_current(root, existing)
    if existing and (text := _find_confusion(current, existing, marker)):
        image = _salvage(root, existing[-1])
        return None, marker, replace(image, message=text, loss=image.loss or _UNKNOWN_AGE)
    if not existing:
        generations.clean_up(root, None)
        traces = [name for name in ("CURRENT", "MARKER") if (root / name).exists()]  # valid or damaged
        text = f"the store is missing, but {traces[0]} shows that it existed" if traces else "no store yet"
        image = StoreImage(StoreHealth.MISSING, text, existed=bool(traces), loss=_NOTHING_LEFT, partial=True)
        return None, marker, image
    assert current is not None
    generations.clean_up(root, current)
    generation, image = _open_generation(root, current)
    if doubt := doubt or _find_rollback(marker, current, image):
        if generation is not None and (marker is None or marker.generation == current):
            return generation, marker, replace(image, health=StoreHealth.ROLLED_BACK, message=doubt, loss=doubt)
        if generation is not None:  # no log of this generation can ever reach the marker
            generation.close()
        text, loss = image.message or doubt, "; ".join(filter(None, (image.loss, doubt)))
        loss = _NOTHING_LEFT if image.end == START else loss
        return None, marker, replace(image, health=StoreHealth.DAMAGED, message=text, loss=loss)
    if generation is None and not image.loss:
        return _repair(root, current, marker, image)
    return generation, marker, image


def _find_confusion(current: int | None, existing: list[int], marker: Marker | None) -> str:
    """Return a message if it is unclear which generation was in use; otherwise ""."""
    if current is None:
        return "CURRENT is missing or damaged, and there are several generations"
    if current not in existing:
        return f"CURRENT names generation {current}, which is missing"
    if marker is not None and current < existing[-1] <= marker.generation:
        return f"CURRENT names generation {current}, but MARKER shows that generation {existing[-1]} was in use"
    return ""


def _find_rollback(marker: Marker | None, number: int, image: StoreImage) -> str:
    """Return a message if the store ends before the log position in its MARKER file; otherwise ""."""
    if marker is None or Marker(number, image.end).order >= marker.order:
        return ""
    was, now = marker.position, image.end
    return (
        f"the store ends at index {now.index} of epoch {now.epoch}, "
        f"but this node had reached index {was.index} of epoch {was.epoch}"
    )


def _read_marker(root: Path) -> tuple[Marker | None, str]:
    try:
        return generations.read_marker(root), ""
    except ValueError as error:
        return None, f"{error}, so {_UNKNOWN_AGE}"


def _find_current(root: Path, existing: list[int]) -> int | None:
    """Return the number of the generation in use, or None.

    If CURRENT is missing or damaged and there is only one generation, activate it.
    """
    try:
        current = generations.read_current(root)
    except ValueError:
        current = None
    if current is None and len(existing) == 1:
        current = existing[0]
        generations.activate(root, current)
    return current


def _open_generation(root: Path, number: int) -> tuple[Generation | None, StoreImage]:
    """Open a generation. Return the open generation and a StoreImage of its contents.

    If the generation is damaged, return None and an image of its readable parts.
    """
    path = generations.generation_path(root, number)
    try:
        database, loaded = open_database(path / "tree.db")
    except StoreTooNew:
        raise
    except DatabaseDamaged as error:
        return None, replace(_salvage(root, number), message=str(error))
    try:
        found, keep = read_log_or_damage(path / "log")
        image, damage = _make_image(loaded, found), found.damage or find_mismatch(loaded, found)
        if (level := highest_level(image.tail)) > LEVEL:
            raise StoreTooNew(level)
        if damage or found.torn:
            salvaged = _salvage(root, number)
            # A last frame with one flipped bit looks torn, but may have been acknowledged.
            if damage or (not salvaged.loss and salvaged.end.index > found.end.index):
                database.close()
                return None, replace(salvaged, message=damage or "the checksum of the log's last frame does not match")
        log, _ = LogFile.open(path / "log", (found, keep))
    except BaseException:
        database.close()
        raise
    assert log is not None
    return Generation(number, database, log), image


def _salvage(root: Path, number: int) -> StoreImage:
    path = generations.generation_path(root, number)
    return salvage(path, generations.read_origin(path)).image


def _repair(
    root: Path, number: int, marker: Marker | None, image: StoreImage
) -> tuple[Generation | None, Marker | None, StoreImage]:
    """Build a new generation from the complete salvaged `image`, and quarantine the damaged generation.

    Return the generation, the marker and the image, as `open_store` does.
    """
    request = ReplaceStore(0, image.state, image.position, image.lineage, image.tail, image.commit_index)
    described = describe_damaged(root, f"gen-{number}", f"{image.message}; repaired without loss")
    try:
        new = generations.build(root, number + 1, request, described, number)
    except (OSError, sqlite3.Error) as error:
        return None, marker, replace(image, message=f"{image.message}; the repair failed: {error}")
    try:
        generations.activate(root, new.number)
        marker = Marker(new.number, image.end)
        generations.write_marker(root, marker)
        generations.retire_old(root, new.number)
    except BaseException:
        new.close()
        raise
    return new, marker, replace(image, health=StoreHealth.OK, message=described.reason)


def open_database(path: Path, only_read: bool = False) -> tuple[Database, DatabaseContent]:
    """Open and verify a database.

    Raises DatabaseDamaged if it is missing or corrupt. Raises StoreTooNew if it needs a newer version of clusterd.
    """
    if not path.exists():
        raise DatabaseDamaged(f"{path.name} is missing")
    try:
        database = Database(path, only_read)
    except Exception as error:  # sqlite3.connect and the pragmas raise various exceptions for a damaged file
        raise DatabaseDamaged(f"{path.name}: {error}") from error
    try:
        return database, database.load()
    except DatabaseDamaged:
        database.close()
        raise


def read_log_or_damage(directory: Path) -> tuple[RecoveredLog, int]:
    """Call `read_log`, but report a missing log or an unreadable block as damage instead of raising OSError."""
    try:
        return read_log(directory)
    except FileNotFoundError:
        return RecoveredLog(START, [], 0, "the log is missing"), -1
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return RecoveredLog(START, [], 0, f"the log is unreadable: {error.strerror}"), -1


def find_mismatch(loaded: DatabaseContent, found: RecoveredLog) -> str:
    """Return a message if the log does not contain the database's log position; otherwise ""."""
    position, first = loaded.position, found.first
    if not first.index <= position.index <= found.end.index:
        return f"the tree is at index {position.index}, but the log covers {first.index + 1} to {found.end.index}"
    expected = first if position.index == first.index else found.records[position.index - first.index - 1].position
    return "" if expected == position else f"the tree and the log differ at index {position.index}"


def _make_image(loaded: DatabaseContent, found: RecoveredLog) -> StoreImage:
    behind = max(0, loaded.position.index - found.first.index)
    return StoreImage(
        health=StoreHealth.OK,
        state=loaded.state,
        position=loaded.position,
        lineage=loaded.lineage,
        retained=tuple(found.records[:behind]),
        tail=tuple(found.records[behind:]),
        commit_index=max(loaded.position.index, min(found.commit_index, found.end.index)),
    )
