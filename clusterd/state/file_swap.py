"""Replaces a joining host's files with those of the cluster, and can restore the old ones until the join is complete.

The previous files are moved to two folders called `before-joining`, one in the configuration directory and one in the
state directory. The folder in the state directory also contains the file `journal`, which records the progress.

Until `keep_new_files` is called, `restore` can move the previous files back. If a join fails, `restore` is called by
the join command itself, by the next command or by the daemon. Each operation can be interrupted at any point and
repeated.
"""

from __future__ import annotations

import fcntl
import json
import os
import shutil
from pathlib import Path
from typing import Any

from clusterd.host.waiting import wait_until
from clusterd.state import old_cluster
from clusterd.state.node_paths import NodePaths
from transport.io import spare_files

FOLDER = "before-joining"
_JOURNAL = "journal"


class FileSwap:
    """A joining host's previous and new files.

    Invariant: each previous file is either in its original directory or in the `before-joining` folder below it.
    """

    def __init__(self, paths: NodePaths) -> None:
        self._paths = paths
        self._lock: int | None = None
        self._folders = {paths.config.parent: paths.config.parent / FOLDER, paths.state: paths.state / FOLDER}

    @property
    def _files(self) -> list[Path]:
        """The paths to move aside for a join. corosync.conf comes first, so that no daemon can start meanwhile."""
        paths = self._paths
        small = [paths.state / name for name in (*old_cluster.STATE_FILES, "store")]
        return [paths.config, paths.authkey, paths.identity, *small]

    @property
    def _journal(self) -> Path:
        return self._paths.state / FOLDER / _JOURNAL

    @property
    def pending(self) -> bool:
        """True until the join has been completed or rolled back."""
        return self._journal.exists() or spare_files.spare_of(self._journal).exists()

    @property
    def complete(self) -> bool:
        """True if all new files exist. The configuration is written last."""
        journal = self._read()
        return journal is not None and journal["moved"] and self._paths.config.exists()

    @property
    def vote_requested(self) -> bool:
        """True if this host has asked the cluster for a vote, and may have been given one (`mark_vote_requested`)."""
        journal = self._read()
        return journal is not None and journal.get("asked", False)

    def mark_vote_requested(self) -> None:
        """Record that this host is about to ask the cluster to give it a vote. Raises OSError.

        From now on, whether the new files are kept depends on whether the cluster has granted the vote.
        """
        journal = self._read()
        assert journal is not None
        self._write({**journal, "asked": True})

    def lock(self, timeout: float = 0.0) -> bool:
        """Lock the swap for this process, until it exits or calls `unlock`.

        While it is locked, no other process can complete or roll back the join. Return False if another process still
        holds the lock after `timeout` seconds.
        """
        return wait_until(self._lock_now, timeout, 0.05)

    def _lock_now(self) -> bool:
        with self._paths.owner_rights():
            if self._lock is None:
                path = self._paths.state / f"{FOLDER}.lock"
                self._lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return False
            for folder in self._folders.values():
                if folder.is_symlink():  # a link would lead outside the node's directories
                    folder.unlink()
        return True

    def unlock(self) -> None:
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    def move_old_files(self) -> None:
        """Move the previous files to the `before-joining` folders. The daemon must not be running. Raises OSError."""
        with self._paths.owner_rights():
            had = [path.name for path in self._files if path.exists()]
            for folder in self._folders.values():
                folder.mkdir(mode=0o700, exist_ok=True)
            self._write({"had": had, "moved": False})
            for path in self._files:
                if path.name in had:
                    path.replace(self._beside(path))
            self._write({"had": had, "moved": True})

    def restore(self) -> bool:
        """Restore the previous files. Return True if they include a configuration.

        The daemon must not be running. Raises OSError.
        """
        with self._paths.owner_rights():
            journal = self._read()
            if journal is None:  # nothing has been moved yet, or everything has been restored
                self._delete_folders()
                return self._paths.config.exists()
            for path in self._files:  # incomplete new files
                _remove(path.with_name(f"{path.name}.new"))
            for path in self._files if journal["moved"] else []:
                if path.name not in journal["had"]:
                    _remove(path)
            for path in reversed(self._files):
                if (kept := self._beside(path)).exists():
                    _remove(path)
                    kept.replace(path)
            self._delete_folders()
            return self._paths.config.exists()

    def keep_new_files(self, reason: str) -> str | None:
        """Complete the join and quarantine the previous store. The daemon may be running. Raises OSError.

        Return the id of the quarantined store, or None if there was none.
        """
        with self._paths.owner_rights():
            kept = old_cluster.quarantine_replaced_store(self._paths, self._paths.state / FOLDER / "store", reason)
            self._delete_folders()
        return kept

    def _delete_folders(self) -> None:
        """Delete the `before-joining` folders, removing the journal last. Without a journal, leftovers are ignored."""
        for folder in self._folders.values():
            for path in folder.glob("*") if folder.exists() else []:
                if path not in (self._journal, spare_files.spare_of(self._journal)):
                    _remove(path)
        spare_files.remove_both(self._journal)
        for folder in self._folders.values():
            if folder.exists():
                folder.rmdir()

    def _beside(self, path: Path) -> Path:
        return self._folders[path.parent] / path.name

    def _write(self, journal: dict[str, Any]) -> None:
        with self._paths.owner_rights():
            spare_files.write_both(self._journal, json.dumps(journal).encode())

    def _read(self) -> dict[str, Any] | None:
        with self._paths.owner_rights():
            raw = spare_files.read_intact(self._journal, spare_files.is_json)
            if raw is None and self.pending:  # assume the worst: delete nothing, and let the cluster decide
                return {"had": [path.name for path in self._files], "moved": True, "asked": True}
        return None if raw is None else dict(json.loads(raw))


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
