"""Lists the names of locks, process groups and status values that only root and the daemon's user may use.

Services that run as root act on these names. Every name that starts with `clusterd` is reserved, so use that prefix
for new ones. The reserved files are listed in cfs/tree/permissions.py.
"""

from __future__ import annotations

_OWN = "clusterd"
_PACEMAKER = ("pacemakerd", "attrd", "cib", "crmd", "stonith-ng")


def is_reserved_lease(name: str) -> bool:
    """Return True for reserved locks, such as those that serialize node restarts and changes to a storage."""
    return name == "restart" or name.startswith((_OWN, "storage-"))


def is_reserved_value(key: str) -> bool:
    """Return True for status values that clusterd's services or Proxmox VE publish, such as a node's address."""
    return key in ("nodeip", "tasklist") or key.startswith((_OWN, "kv/", "rrd/"))


def is_own_group(name: str) -> bool:
    """Return True for the process groups of clusterd's services, whose messages are commands."""
    return name.startswith(_OWN)


def is_reserved_group(name: str) -> bool:
    """Return True for clusterd's own process groups, and for those of programs that start resources or fence nodes."""
    name = name.partition("\0")[0]  # some programs count the NUL at the end of a name
    return is_own_group(name) or name in _PACEMAKER or name.startswith(("dlm:", "sbd:"))
