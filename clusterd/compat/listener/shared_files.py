"""Manages the ring buffer files that programs share with the daemon.

Each clusterd-compat process keeps all its files in one directory in /dev/shm, and holds a lock on that directory.
An unlocked directory therefore belongs to a killed process, possibly in another container. The next process removes it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import tempfile
from pathlib import Path
from typing import Self

from clusterd.compat.ipc.ring_files import create_files, remove_files

_PLACE = Path("/dev/shm")


class SharedFiles:
    """This process's directory of ring buffer files in /dev/shm. Use it as a context manager.

    program: the set of services (corosync or pve2), which becomes part of the directory's name.
    """

    def __init__(self, program: str) -> None:
        self._prefix = f"clusterd-{program}-"
        self._directory = ""
        self._lock = -1

    def __enter__(self) -> Self:
        for old in _PLACE.glob(f"{self._prefix}*"):
            with contextlib.suppress(OSError):
                lock = _lock(old)
                if os.fstat(lock).st_uid == os.geteuid():  # every user can create directories here
                    shutil.rmtree(old, ignore_errors=True)
                os.close(lock)
        self._directory = tempfile.mkdtemp(prefix=self._prefix, dir=_PLACE)
        self._lock = _lock(self._directory)
        os.chmod(self._directory, 0o711)  # noqa: PTH101
        return self

    def __exit__(self, *_: object) -> None:
        shutil.rmtree(self._directory, ignore_errors=True)
        os.close(self._lock)

    def directory(self, number: int) -> str:
        """Return the path of a connection's directory."""
        return f"{self._directory}/{number}"

    def create(self, number: int, service: str, max_message: int, uid: int, gid: int) -> list[int]:
        """Create the files of a connection, and return their descriptors. Raises OSError."""
        directory = self.directory(number)
        os.mkdir(directory)  # noqa: PTH102
        try:
            os.chmod(directory, 0o711)  # noqa: PTH101
            return create_files(directory, service, max_message, uid, gid)
        except BaseException:
            self.remove(number)
            raise

    def remove(self, number: int) -> None:
        """Remove the files of a connection, if they exist.

        Also remove the files that libcpg creates for zero-copy multicasts and expects the service to delete.
        """
        with contextlib.suppress(FileNotFoundError):
            remove_files(self.directory(number))
        for file in _PLACE.glob("corosync_zerocopy-*"):
            with contextlib.suppress(OSError):
                file.unlink()


def _lock(directory: str | Path) -> int:
    """Lock a directory, and return the descriptor that holds the lock. Raises OSError if it is already locked."""
    file = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BaseException:
        os.close(file)
        raise
    return file
