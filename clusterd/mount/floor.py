"""Keeps a mount without a process below the tree, so that programs get errors while clusterd-mount is not running.

Without this floor they would see an empty directory, and `rsync --delete` would empty its copy.

The floor is a FUSE mount whose connection has been closed. Before that, the kernel is told the attributes of its root,
and keeps them. So stat(2) works on the directory itself, and everything else fails with ENOTCONN. systemd needs that
stat to start any service whose sandbox names the directory, such as a guest.

The units run this module as a program, to lay the floor at /etc/pve.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import stat
import sys
import threading
import time
from pathlib import Path

from clusterd.host import mount_table
from clusterd.mount import mounting
from clusterd.mount.fuse import replies, wire
from clusterd.mount.fuse.requests import GetAttributes, Initialize
from transport.errors import Refused

_FOREVER = 100 * 365 * 86400.0  # seconds for which the kernel keeps the attributes
_REQUEST_BYTES = 2 * replies.MAX_WRITE  # the kernel refuses a buffer that could not hold the largest request


def lay(path: Path) -> None:
    """Mount the floor at `path`, unless anything is mounted there. Only root can do this. This call blocks.

    Raises Refused if the directory contains files, or if the mount fails.
    """
    target = mounting.kernel_path(path)
    if mount_table.list_types(target):
        return
    descriptor = mounting.mount(path, "clusterd", True, mount_table.FLOOR)
    asking = threading.Thread(target=os.path.exists, args=(target,), daemon=True)
    try:
        asking.start()
        _answer_first_stat(descriptor)
    except OSError as error:
        raise Refused(f"{path} could not be mounted: {error.strerror}") from error
    finally:
        os.close(descriptor)
    asking.join()  # the thread that has asked stores the attributes


def remove(path: Path) -> None:
    """Unmount the floor, and a tree above it whose process has exited. Raises Refused if unmounting fails."""
    target = mounting.kernel_path(path)
    if mounting.mounted_type(target) == mounting.KIND and mounting.is_dead(target):
        mounting.unmount(target)
    while mount_table.list_types(target)[-1:] == [mount_table.FLOOR]:
        mounting.unmount_topmost(target)


def _answer_first_stat(descriptor: int) -> None:
    """Serve the mount until the kernel has asked for the root's attributes, and refuse all other requests."""
    now = time.time_ns()
    root = replies.Attributes(
        ino=1, size=0, blocks=0, atime=now, mtime=now, ctime=now, mode=stat.S_IFDIR | 0o755, nlink=2, uid=0, gid=0
    )
    while select.select([descriptor], [], [], mounting.ANSWER_TIMEOUT)[0]:
        request = wire.decode(os.read(descriptor, _REQUEST_BYTES))
        if isinstance(request.body, GetAttributes):
            os.write(descriptor, replies.attributes(request.unique, root, _FOREVER))
            return
        if isinstance(request.body, Initialize):
            os.write(descriptor, replies.initialized(request.unique, replies.Feature(0)))
        else:
            with contextlib.suppress(FileNotFoundError):  # the request needs no reply
                os.write(descriptor, replies.error(request.unique, errno.ENOTCONN))


if __name__ == "__main__":
    try:
        lay(mount_table.DEFAULT_MOUNT)
    except Refused as refusal:
        sys.exit(f"clusterd-mount: {refusal}")
