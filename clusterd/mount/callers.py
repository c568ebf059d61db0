"""Uses /proc to identify the process that is calling the file system, and the files that it has open.

Links in /proc are read but not followed, because their targets may be on the mount itself.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from clusterd.host.kernel import open_process

_HEAD = 256
"""Bytes to read from /proc/PID/status: enough to include the Tgid line."""
_TGID = re.compile(rb"^Tgid:\s*([0-9]+)", re.MULTILINE)
_SHELL = re.compile(r"((ba|da|a|z|k|mk|lk|ya|po|fi|c|tc)?sh(93|-static)?|busybox)( \(deleted\))?")
"""The names of the shells' programs. /proc marks one that an update has replaced."""


class Callers:
    """Provides information about the calling processes.

    mount: the mount point, with symbolic links resolved.
    """

    def __init__(self, mount: Path) -> None:
        self._mount = mount

    def process_of(self, thread: int) -> int:
        """Return the id of the process to which a calling thread belongs."""
        try:
            os.close(open_process(thread))  # succeeds only for the first thread, and is much faster than /proc
        except OSError:
            pass
        else:
            return thread
        try:
            with open(f"/proc/{thread}/status", "rb", buffering=0) as status:  # noqa: PTH123  four times as fast
                found = _TGID.search(status.read(_HEAD))
        except OSError:  # the process has been killed
            return thread
        return int(found[1]) if found else thread

    def is_shell(self, thread: int) -> bool:
        """Return True if this thread belongs to a shell.

        A shell opens the file of a redirection before it executes the command, so this also holds for `cat > file`.
        Without the permission to see the program, the process's name decides, which for a script is the script's name.
        """
        try:
            name = os.readlink(f"/proc/{thread}/exe").rpartition("/")[2]  # noqa: PTH115  much faster
        except OSError:
            name = _read_name(thread)
        return _SHELL.fullmatch(name) is not None

    def has_open(self, thread: int, path: str) -> bool | None:
        """Return True if this thread's process has the path open or as its working directory.

        This includes paths that have since been removed. Return None if the kernel does not permit this process to read
        the links in /proc. That requires CAP_SYS_PTRACE and, for other users' processes, CAP_DAC_READ_SEARCH.
        """
        wanted, here = str(self._mount / path), Path(f"/proc/{thread}")
        try:
            return any(_leads_to(link, wanted) for link in (here / "cwd", *(here / "fd").iterdir()))
        except PermissionError:
            return None
        except OSError:  # the process has exited
            return False


def _read_name(thread: int) -> str:
    try:
        return Path(f"/proc/{thread}/comm").read_text(errors="replace").strip()
    except OSError:
        return ""


def _leads_to(link: Path, wanted: str) -> bool:
    try:
        return str(link.readlink()).removesuffix(" (deleted)") == wanted
    except FileNotFoundError:  # closed in the meantime
        return False
