"""Safely opens directories and files in a storage that another user or host may be able to modify.

Each path component is opened relative to its parent directory's descriptor, and symbolic links are never followed.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from clusterd.client import ConfigRefused
from clusterd.host.pinning import name_of, pin
from guests.qemu.paths import sync_path

_PIN = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
_LOCAL_SYSTEMS = ("bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "xfs", "zfs")


@contextmanager
def pin_folder(path: Path, *, create: bool = False) -> Iterator[Path]:
    """Open a directory, and yield the /proc path of its file descriptor.

    Raises ConfigRefused if a path component is a symbolic link, and OSError for other failures. If the `with` block
    raises an OSError, the /proc path in that error is replaced by the real path.

    create: True to create any missing directories and flush them to disk.
    """
    descriptor = os.open("/", _PIN)
    reached = Path("/")
    try:
        for part in path.parts[1:]:
            child = name_of(descriptor) / part
            if create and not os.path.lexists(child):
                with suppress(FileExistsError):
                    child.mkdir()
                sync_path(name_of(descriptor))

            try:
                child_descriptor = os.open(child, _PIN | os.O_DIRECTORY)
            except NotADirectoryError:
                text = f"{reached / part} is a symbolic link, or not a directory"
                raise ConfigRefused(text, "replace it with a directory or a bind mount") from None

            os.close(descriptor)
            descriptor = child_descriptor
            reached = reached / part
        yield name_of(descriptor)
    except OSError as error:
        pinned = name_of(descriptor)
        if error.filename and Path(error.filename).is_relative_to(pinned):
            error.filename = str(reached / Path(error.filename).relative_to(pinned))
        raise
    finally:
        os.close(descriptor)


@contextmanager
def pin_file(path: Path, *, device: bool = False) -> Iterator[Path]:
    """Open a regular file, and yield the /proc path of its descriptor. Raises OSError.

    The file must be in a directory from `pin_folder`. Device nodes and untrusted hard links are refused, because they
    could expose any disk or file of the host.

    device: open a block device in /dev instead.
    """
    with pin(path, follow=device) as pinned:
        status = pinned.stat()
        if device:
            if not stat.S_ISBLK(status.st_mode):
                raise OSError(errno.EPERM, "not a block device", str(path))
        elif not stat.S_ISREG(status.st_mode):
            raise OSError(errno.EPERM, "not a regular file; symbolic links and devices are refused", str(path))
        elif status.st_nlink > 1 and not _is_own(path.parent.stat()):
            raise OSError(errno.EPERM, "a hard link in a directory that another user can change", str(path))
        yield pinned


def is_private(pinned: Path) -> bool:
    """Return True if only root and this user can change a file.

    Files on a network file system never qualify, because their server can report any owner.
    """
    descriptor_info = Path(f"/proc/self/fdinfo/{pinned.name}").read_text()
    mount_id = descriptor_info.partition("mnt_id:")[2].split()[0]

    # A line starts with the mount's ID. The type of its file system follows the separator (proc(5)).
    mounts = Path("/proc/self/mountinfo").read_text(errors="replace").split("\n")
    file_systems = [line.partition(" - ")[2].split()[0] for line in mounts if line.startswith(f"{mount_id} ")]
    is_local = any(file_system in _LOCAL_SYSTEMS for file_system in file_systems)

    return _is_own(pinned.stat()) and is_local


def _is_own(status: os.stat_result) -> bool:
    """Return True if a file belongs to root or this user, and neither its group nor others may write to it."""
    return status.st_uid in (0, os.geteuid()) and not status.st_mode & 0o022
