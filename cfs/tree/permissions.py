"""Derives permissions from the path alone, as pmxcfs does. No permissions are stored.

The local socket, the web service, the mount and `pve2` all use these rules (docs/reference/security.md). Paths must be
normalized first (cfs/tree/paths.py). There are four kinds of files:

private:  `priv`, `nodes/NAME/priv` and everything below them. Only ADMIN has access.
key:      the keys of web servers. They are not private, because Proxmox VE's web server needs them.
ordinary: everything below `apps`.
reserved: everything else. Only ADMIN may change it or read its old versions: any name may be a temporary one of root's.
"""

from __future__ import annotations

import sys
from enum import Flag

from cfs.limits import NAME_BYTES

APPS = "apps"
"""The directory of the programs that run in the configured group."""


class Caller(Flag):
    """The rights of a process in the tree. The roles can be combined."""

    VIEWER = 1  # reads reserved and ordinary files
    READS_KEYS = 2
    CHANGES_ORDINARY = 4
    OWNS = 8

    # These are numbers because mypyc reads the names of other members as 0 here.
    OTHER = 0  # sees only names
    PROXY = 1 | 2  # Proxmox VE's web server
    GROUP = 1 | 4  # a member of the configured group
    ADMIN = 1 | 2 | 4 | 8  # root, the daemon's user, or an administrator of the web interface


def is_private(path: str) -> bool:
    """Return True if `path` is `priv`, `nodes/NAME/priv`, or below one of them."""
    parts = path.split("/", 3)
    return parts[0] == "priv" or (len(parts) > 2 and parts[0] == "nodes" and parts[2] == "priv")


def is_key(path: str) -> bool:
    """Return True for `pve-www.key` and `nodes/NAME/*.key`, and for their temporary files and old copies."""
    parts = path.split("/", 3)
    if len(parts) == 1:
        return "pve-www.key" in path
    return len(parts) == 3 and parts[0] == "nodes" and ".key" in parts[2]


def is_reserved(path: str) -> bool:
    """Return True if only ADMIN may change `path`. An ordinary directory contains nothing reserved."""
    return not path.startswith(f"{APPS}/")


def may_contain_private(path: str) -> bool:
    """Return True if `path` can have a private directory below it.

    This applies to the root, `nodes` and `nodes/NAME`.
    """
    parts = path.split("/") if path else []
    return not parts or (parts[0] == "nodes" and len(parts) <= 2)


def after_private(path: str) -> str:
    """Return a sort key for skipping a private directory: it sorts after the contents, but before all later paths.

    path: the private directory, or a path in it.
    """
    parts = path.split("/")
    directory = "/".join(parts[: 1 if parts[0] == "priv" else 3])
    return f"{directory}/{chr(sys.maxunicode) * NAME_BYTES}"


def mode_bits(path: str, directory: bool, writable: bool, group: Caller) -> int:
    """Return an entry's permission bits.

    Directories have 0755 and files 0640. If `group` has no access to the entry, they have 0700 and 0600 instead. While
    the store is not writable, the write bits are cleared. The root directory always has 0755, as in pmxcfs.

    group: the rights of the file's group. The group never gets write permission, because the mount makes all changes
           with root's rights.
    """
    if not path:
        return 0o755
    private = not may_list(group, path)
    bits = (0o700 if private else 0o755) if directory else (0o600 if private else 0o640)
    return bits if writable else bits & ~0o222


def may_list(caller: Caller, path: str) -> bool:
    """Return True if the caller may see an entry's name and attributes."""
    if is_private(path):
        return caller is Caller.ADMIN
    return not is_key(path) or Caller.PROXY in caller


def may_read(caller: Caller, path: str) -> bool:
    """Return True if the caller may read a file's content."""
    return Caller.VIEWER in caller and may_list(caller, path)


def may_read_history(caller: Caller, path: str) -> bool:
    """Return True if the caller may read old versions of the entry at `path`, and of all entries below it."""
    return caller is Caller.ADMIN or (Caller.VIEWER in caller and not is_reserved(f"{path}/"))


def may_change(caller: Caller, path: str) -> bool:
    """Return True if the caller may write, create, rename or delete the entry at `path` and all entries below it."""
    return caller is Caller.ADMIN or (Caller.GROUP in caller and not is_reserved(path))
