"""Quarantines the store of a cluster that this host is no longer part of, instead of deleting it.

The old store is moved to the new store's quarantined data, where `clusterctl fs discarded` lists it. The small state
files next to the old store are deleted, because their ring numbers and keys are useless outside the old cluster.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path

from cfs.io import generations
from cfs.io.database import Database, DatabaseDamaged
from cfs.io.discarded import (
    FOLDER,
    PLANNED,
    DiscardedItem,
    move_to_quarantine,
    new_id,
    quarantined_store,
    read_tree,
    replay_log,
)
from cfs.io.history import HISTORY, remove_history
from cfs.log.records import LogPosition
from cfs.tree.state import TreeState
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig
from clusterd.state import cluster_log_file, damage, last_config
from clusterd.state.node_paths import NodePaths
from transport.core import Log
from transport.errors import WireError
from transport.io.spare_files import SPARE

STATE_FILES = (
    *(name + SPARE for name in (damage.IDENTITY, *damage.SPARED)),
    last_config.NAME,
    *(name for name in damage.SPARED if name != last_config.NAME),
    cluster_log_file.NAME,
)
"""Files in the state directory that become invalid when this host leaves its cluster.

If they are removed in this order, those that remain neither bring the others back nor show that they have existed.
"""


def quarantine_store(paths: NodePaths, reason: str) -> str | None:
    """Quarantine the store, and delete the state files.

    Return the id of the quarantined store, or None if there was none. The daemon must not be running. An interrupted
    call can be repeated. Raises OSError and StoreBusy.
    """
    root = paths.state / "store"
    kept = None
    with paths.owner_rights():
        if root.is_dir():
            lock = generations.lock(root)
            try:
                kept = _move(root, root, reason)
                for name in ("CURRENT", "MARKER"):
                    (root / name).unlink(missing_ok=True)
                remove_history(root / HISTORY)
            finally:
                os.close(lock)
    remove_state_files(paths)
    return kept


def check_movable(paths: NodePaths) -> str | None:
    """Return why the store cannot be quarantined, or None if it can.

    The store cannot be quarantined if its directory is a symbolic link, for example to another disk.
    """
    store = paths.state / "store"
    if not store.is_symlink():
        return None
    return f"{store} is a link; replace it with its target, or mount that disk at {paths.state}"


def quarantine_standalone_tree(paths: NodePaths, config: ClusterConfig, log: Log) -> None:
    """Quarantine the tree of a standalone host that an administrator has manually added to a cluster's nodelist.

    Call this before the daemon starts, because the cluster must not receive the host's files.
    Raises StoreBusy if a daemon is using the store, and OSError if a file operation fails.
    """
    if len(config.transport.nodes) == 1:
        return
    try:
        last = last_config.read(paths.state, log)
    except (WireError, ConfigError):
        return  # it is unknown whether this host was standalone
    if last is None or not last.standalone:
        return
    kept = quarantine_store(paths, f"before this host was added to the cluster {config.cluster_name}")
    if kept is not None:  # there may be no store, or an interrupted start has already moved it
        command = f"clusterctl fs discarded {kept}"
        log.warning(f"this host was standalone until now: old files quarantined; to list them, run {command}")


def read_files(paths: NodePaths, is_wanted: Callable[[str], bool]) -> dict[str, bytes]:
    """Return path -> content for the wanted files of the current tree, as far as it is intact. Raises OSError.

    The daemon must not be running.
    """
    root = paths.state / "store"
    with paths.owner_rights():
        return {
            path: bytes(entry.data)
            for number in generations.list_numbers(root)[-1:]
            for path, entry in read_tree(generations.generation_path(root, number))[0].items()
            if entry.type == "file" and entry.data is not None and is_wanted(path)
        }


def read_state(paths: NodePaths) -> TreeState | None:
    """Read the current tree from disk, or return None if there is no store. The daemon must not be running.

    Raises DatabaseDamaged or ValueError if the store is damaged, and OSError if it cannot be read.
    """
    root = paths.state / "store"
    with paths.owner_rights():
        for number in generations.list_numbers(root)[-1:]:
            return _load(generations.generation_path(root, number))[0]
    return None


def _load(path: Path) -> tuple[TreeState, LogPosition]:
    """Load one generation of the store from disk. Return its tree and the position at which its log ends."""
    database = Database(path / "tree.db")
    try:
        loaded = database.load()
    finally:
        database.close()
    state = TreeState(loaded.state)
    end = replay_log(state, path / "log").end  # a small tree may exist only in the log
    return state, end


def remove_state_files(paths: NodePaths) -> None:
    """Delete STATE_FILES and their temporary and damaged copies, which may contain cluster keys."""
    with paths.owner_rights():
        for name in STATE_FILES:
            for path in paths.state.glob(f"{name}*"):
                if path.name in (name, f"{name}.new", f"{name}.damaged"):
                    path.unlink(missing_ok=True)


def quarantine_replaced_store(paths: NodePaths, old: Path, reason: str) -> str | None:
    """Quarantine a store from another directory, including the data that was already quarantined in it.

    The daemon may already be using the new store. Return the id of the quarantined store, or None if there was
    none.
    """
    root = paths.state / "store"
    with paths.owner_rights():
        if not old.is_dir():
            return None
        (root / FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
        for path in (old / FOLDER).glob("*"):
            path.replace(root / FOLDER / path.name)
        return _move(old, root, reason)


def _move(old: Path, root: Path, reason: str) -> str | None:
    """Move every generation of the store `old` into the quarantine of the store `root`.

    Return the quarantine id of the last generation, or None if there were none.
    """
    kept = None
    for number in generations.list_numbers(old):
        path = generations.generation_path(old, number)
        kept = _described(root, path, number, reason)
        move_to_quarantine(root, path, kept)
    return kept.id if kept is not None else None


def _described(root: Path, path: Path, number: int, reason: str) -> DiscardedItem:
    ident = new_id(f"gen-{number}{PLANNED}")
    entries, revision, index, epoch, kind = 0, 0, 0, "", "store"
    try:
        state, end = _load(path)
        entries, revision = state.entry_count, state.revision
        index, epoch = end.index, str(end.epoch)
    except (DatabaseDamaged, ValueError, OSError):
        kind = "damaged"
    return DiscardedItem(
        id=ident,
        time=time.time(),
        kind=kind,
        reason=reason,
        revisions=(1, revision) if revision else (0, 0),
        indexes=(0, index),
        epoch=epoch,
        entries=entries,
        file=str(quarantined_store(root, ident)),
    )
