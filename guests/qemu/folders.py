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
    descriptor, reached = os.open("/", _PIN), Path("/")
    try:
        for part in path.parts[1:]:
            if create and not os.path.lexists(name_of(descriptor) / part):
                with suppress(FileExistsError):
                    (name_of(descriptor) / part).mkdir()
                sync_path(name_of(descriptor))
            try:
                inner = os.open(name_of(descriptor) / part, _PIN | os.O_DIRECTORY)
            except NotADirectoryError:
                text = f"{reached / part} is a symbolic link, or not a directory"
                raise ConfigRefused(text, "replace it with a directory or a bind mount") from None
            os.close(descriptor)
            descriptor, reached = inner, reached / part
        yield name_of(descriptor)
    except OSError as error:
        if error.filename and Path(error.filename).is_relative_to(name_of(descriptor)):
            error.filename = str(reached / Path(error.filename).relative_to(name_of(descriptor)))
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
        found = pinned.stat()
        if not (stat.S_ISBLK if device else stat.S_ISREG)(found.st_mode):
            text = "not a block device" if device else "not a regular file; symbolic links and devices are refused"
            raise OSError(errno.EPERM, text, str(path))
        if not device and found.st_nlink > 1 and not _is_own(path.parent.stat()):
            raise OSError(errno.EPERM, "a hard link in a directory that another user can change", str(path))
        yield pinned


def is_private(pinned: Path) -> bool:
    """Return True if only root and this user can change a file.

    Files on a network file system never qualify, because their server can report any owner.
    """
    mount = Path(f"/proc/self/fdinfo/{pinned.name}").read_text().partition("mnt_id:")[2].split()[0]
    mounts = Path("/proc/self/mountinfo").read_text(errors="replace").split("\n")
    kinds = [line.partition(" - ")[2].split()[0] for line in mounts if line.startswith(f"{mount} ")]
    return _is_own(pinned.stat()) and any(kind in _LOCAL_SYSTEMS for kind in kinds)


def _is_own(found: os.stat_result) -> bool:
    return found.st_uid in (0, os.geteuid()) and not found.st_mode & 0o022
