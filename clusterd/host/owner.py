"""Lets root work safely in another user's directories.

That user could replace a file with a link at any time, and so trick root into accessing root's own files. To prevent
this, root either drops its privileges while it works there, or opens files without following links.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path

from clusterd.host import kernel


@contextlib.contextmanager
def rights_of(uid: int, gid: int) -> Iterator[None]:
    """Access files with the rights of this user inside the `with` block. Does nothing if this process is not root.

    This affects only the current thread. New files belong to the user.
    """
    if os.geteuid() != 0 or uid == 0:
        yield
        return
    group, groups = os.getegid(), os.getgroups()
    try:
        kernel.set_thread_user(uid, gid, [gid])
        yield
    finally:
        kernel.set_thread_user(0, group, groups)


def rights_of_owner(directory: os.PathLike[str] | str) -> contextlib.AbstractContextManager[None]:
    """Access a directory with its owner's rights (see `rights_of`). Does nothing if the directory does not exist."""
    try:
        found = Path(directory).stat()
    except FileNotFoundError:
        return contextlib.nullcontext()
    return rights_of(found.st_uid, found.st_gid)


def change_owner(directory: os.PathLike[str], uid: int, gid: int) -> None:
    """Recursively change the owner of a directory. Raises OSError if the directory cannot be opened.

    Symbolic links are skipped. Files with several hard links are skipped too, because one of the links may be outside
    the directory.
    """
    handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        _change_owner(handle, uid, gid)
    finally:
        os.close(handle)


def _change_owner(directory: int, uid: int, gid: int) -> None:
    os.fchown(directory, uid, gid)
    for name in os.listdir(directory):
        try:  # O_NONBLOCK: a FIFO must not block this process
            handle = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=directory)
        except OSError:  # a link, a socket, or a file that a running daemon has just deleted
            continue
        try:
            found = os.fstat(handle)
            if stat.S_ISDIR(found.st_mode):
                _change_owner(handle, uid, gid)
            elif stat.S_ISREG(found.st_mode) and found.st_nlink == 1:
                os.fchown(handle, uid, gid)
        finally:
            os.close(handle)
