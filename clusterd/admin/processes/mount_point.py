"""Keeps programs from writing to the mount point while the cluster's files are not mounted there.

Such a write would succeed, but the file would end up on the local disk and block the next mount. The mount point is
therefore made immutable, which also protects it while the host boots. If the file system or a container does not allow
the immutable flag, the directory stays writable.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import struct
from pathlib import Path

from clusterd.mount import floor, mounting
from transport.errors import Refused

_GET_FLAGS, _SET_FLAGS, _IMMUTABLE = 0x80086601, 0x40086602, 0x10  # linux/fs.h


def protect(directory: Path) -> None:
    """Create the mount point if it is missing, and make it immutable.

    Do nothing if the directory contains files, because the user must still be able to move them elsewhere.
    """
    if mounting.mounted_type(directory) is None and not has_own_files(directory):
        with contextlib.suppress(OSError):
            directory.mkdir(exist_ok=True)
            _set_immutable(directory, True)


def release(directory: Path) -> None:
    """Make the mount point an ordinary directory again, unless a running process serves a mount there."""
    with contextlib.suppress(Refused):  # a mount that hangs, or a user who may not unmount
        floor.remove(directory)
    if mounting.mounted_type(directory) is None:
        with contextlib.suppress(OSError):
            _set_immutable(directory, False)


def has_own_files(directory: Path) -> bool:
    """Return True if the directory contains files that prevent a mount."""
    try:
        return mounting.mounted_type(directory) is None and any(directory.iterdir())
    except OSError:
        return False


def _set_immutable(directory: Path, value: bool) -> None:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        (flags,) = struct.unpack("l", fcntl.ioctl(descriptor, _GET_FLAGS, bytes(struct.calcsize("l"))))
        flags = flags | _IMMUTABLE if value else flags & ~_IMMUTABLE
        fcntl.ioctl(descriptor, _SET_FLAGS, struct.pack("l", flags))
    finally:
        os.close(descriptor)
