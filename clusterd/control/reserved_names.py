"""Lists the names of locks, process groups and status values that services act on, and those for applications.

Through the local socket, only root and the daemon's user may use a name that does not start with `app-`. The reserved
names also have room of their own, and corosync's services refuse the reserved groups. Start new ones with `clusterd`.
"""

from __future__ import annotations

_OWN = "clusterd"
_PACEMAKER = ("pacemakerd", "attrd", "cib", "crmd", "stonith-ng")


def is_for_apps(name: str) -> bool:
    """Return True for a name that the members of the configured group may use."""
    return name.startswith("app-")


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
