"""Reads the kernel's table of mounts (proc_pid_mountinfo(5)). No mount is accessed, so a hung one delays nothing."""

from __future__ import annotations

import os
import re
from pathlib import Path

DEFAULT_MOUNT = Path("/etc/pve")
TREE = "fuse.clusterd"
"""The file system type of the mounted tree, in /proc/mounts and findmnt(8)."""
FLOOR = "fuse.clusterd-stopped"
"""The file system type of the mount that stays below the tree (clusterd/mount/floor.py)."""


def list_types(target: Path) -> list[str]:
    """Return the types of the file systems that are mounted at `target`, the topmost last. Raises OSError.

    target: an absolute path without symbolic links.
    """
    types = []
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        fields = line.split(b" ")
        point = re.sub(rb"\\([0-7]{3})", lambda octal: bytes([int(octal[1], 8)]), fields[4])
        if point == os.fsencode(target):
            types.append(os.fsdecode(fields[fields.index(b"-") + 1]))
    return types
