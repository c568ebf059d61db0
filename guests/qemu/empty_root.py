"""Gives a QEMU that has no systemd unit a root directory of its own, like the one in clusterd-guest@.service.

QEMU opens any file that the header of a disk image names, and a compromised QEMU opens whatever it can. So its root
directory has only the system's programs and libraries, and a few devices. Source: pivot_root(2).
"""

from __future__ import annotations

import errno
import os
import sys
from pathlib import Path

from clusterd.host import kernel

_VISIBLE = (
    *("/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/ld.so.cache", "/etc/localtime"),
    *("/proc", "/sys"),
    *("/dev/null", "/dev/zero", "/dev/random", "/dev/urandom", "/dev/kvm"),
)
_WORKPLACE = Path("/tmp")
"""Any existing directory. The new root covers it only for this process."""


def enter_empty_root() -> None:
    """Replace this process's root directory with a read-only one that has only the paths in _VISIBLE, and Python.

    Only root can do that. Files that are already open stay usable. Raises OSError.
    """
    kernel.detach_mounts()
    kernel.mount_tmpfs(_WORKPLACE)

    # The helper for swtpm continues to run in Python. Its user must be able to enter the new directories.
    old_umask = os.umask(0o022)
    for path in (*_VISIBLE, sys.base_prefix):
        _make_visible(Path(path))
    os.umask(old_umask)

    os.chdir(_WORKPLACE)
    kernel.make_working_directory_root()

    try:
        kernel.make_mounts_read_only()
    except OSError as error:
        if error.errno != errno.ENOSYS:  # on such an old kernel, the permissions of the files must suffice
            raise


def _make_visible(path: Path) -> None:
    """Mount a file or directory of the host at the same path in the new root, if the host has it."""
    inside = _WORKPLACE / path.relative_to("/")
    if not path.exists() or inside.exists():
        return

    inside.parent.mkdir(parents=True, exist_ok=True)
    if path.is_dir():
        inside.mkdir()
    else:
        inside.touch()
    kernel.bind_mount(path, inside)
