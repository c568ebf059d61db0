"""Derives permissions from the path alone, as pmxcfs does. No permissions are stored.

Everything belongs to root. `priv`, `nodes/NAME/priv` and everything below them are private: only root and the daemon's
own uid have access (docs/promises.md, X3). The configured group has access to everything else.
"""

from __future__ import annotations

import sys
from enum import Enum

from cfs.limits import NAME_BYTES


class Caller(Enum):
    """A class of local processes, determined by their peer credentials."""

    ADMIN = "admin"  # root, or the uid clusterd runs as
    GROUP = "group"  # a member of the configured group
    OTHER = "other"


def is_private(path: str) -> bool:
    """Return True if `path` is `priv`, `nodes/NAME/priv`, or below one of them."""
    parts = path.split("/", 3)
    return parts[0] == "priv" or (len(parts) > 2 and parts[0] == "nodes" and parts[2] == "priv")


def is_key(path: str) -> bool:
    """Return True for the key of a node's certificate. It is not in a private directory, because the group needs it."""
    parts = path.split("/", 3)
    return len(parts) == 3 and parts[0] == "nodes" and parts[2].endswith(".key")


def may_contain_private(path: str) -> bool:
    """Return True if `path` can have a private directory below it.

    This applies to the root, `nodes` and `nodes/NAME`.
    """
    parts = path.split("/") if path else []
    return not parts or (parts[0] == "nodes" and len(parts) <= 2)


def after_private(path: str) -> str:
    """Return a string that sorts after everything in a private directory and before all later paths.

    path: the private directory, or a path in it.
    """
    parts = path.split("/")
    directory = "/".join(parts[: 1 if parts[0] == "priv" else 3])
    return f"{directory}/{chr(sys.maxunicode) * NAME_BYTES}"


def mode_bits(path: str, directory: bool, writable: bool) -> int:
    """Return the permission bits: 0755 for directories and 0640 for files, or 0700 and 0600 if they are private.

    While the store is not writable, the write bits are cleared. The root directory always has 0755, as in pmxcfs.
    """
    if not path:
        return 0o755
    private = is_private(path)
    bits = (0o700 if private else 0o755) if directory else (0o600 if private else 0o640)
    return bits if writable else bits & ~0o222


def may_list(caller: Caller, path: str) -> bool:
    """Return True if the caller may see names and attributes. In private directories, only ADMIN may."""
    return caller is Caller.ADMIN or not is_private(path)


def may_read(caller: Caller, path: str) -> bool:
    """Return True if the caller may read a file's content. GROUP may read all files that are not private."""
    return caller is Caller.ADMIN or (caller is Caller.GROUP and not is_private(path))


def may_change(caller: Caller, path: str, recursive: bool = False) -> bool:
    """Return True if the caller may write, create, rename or delete an entry.

    recursive: True if the change includes everything below the entry, some of which may be private.
    """
    return may_read(caller, path) and (caller is Caller.ADMIN or not (recursive and may_contain_private(path)))
