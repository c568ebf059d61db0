"""Finds problems that prevent programs written for corosync or pmxcfs from using this node."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from clusterd.control.compat_services import SERVICES
from clusterd.health.problems import warning
from clusterd.host.socket_names import find_holder

if TYPE_CHECKING:
    from clusterd.control.responses.programs import Programs
    from clusterd.control.responses.status import Problem

UNITS = {"corosync": "corosync", "pve2": "pve-cluster"}
"""Program of clusterd-compat -> the unit that starts it."""
_NAMES = {"corosync": "corosync", "pve2": "pmxcfs"}
_SHARED_MEMORY = Path("/dev/shm")
_LEAST_MEMORY = 32 << 20
"""Bytes in /dev/shm that a large program such as Pacemaker needs."""
_RECENT = 3600.0
"""Seconds for which a refused program counts as a problem."""


def find_problems(answer: Programs, own_host: bool) -> Iterator[Problem]:
    """Yield the problems that keep programs written for corosync or pmxcfs from using this node.

    own_host: False if the node belongs to a lab. The checks of the host itself are then skipped.
    """
    if own_host:
        yield from _find_host_problems()
    connected = {(one["service"], one["name"], one["uid"]) for one in answer["connected"]}
    latest = {(one["service"], one["name"], one["uid"]): one for one in answer["refused"]}
    known: set[str] = set()  # one command admits all programs of a user
    for key, one in latest.items():
        fix = one["fix"]
        if key not in connected and time.time() - one["time"] < _RECENT and fix not in known:
            known.update(filter(None, [fix]))
            who = f"{one['name']} (pid {one['pid']}, uid {one['uid']})"
            verb, cause = one["outcome"], one["cause"]
            yield _warning(
                f"{one['service']} {verb} {who}: {cause}",
                fix,
                code="program_refused",
                since=one["time"],
            )


def _find_host_problems() -> Iterator[Problem]:
    from clusterd.admin.processes import replaced_units, service

    wanted = replaced_units.is_wanted()
    replaced = replaced_units.replaced_units()
    for program, unit in UNITS.items():
        holders = {name: found for name in SERVICES[program] if (found := find_holder(name))}
        holder = next(iter(holders.values()), None)
        if taken := next((name for name, found in holders.items() if found.uid), None):
            pid, uid = holders[taken]
            text = (
                f"process {pid} of user {uid} has taken the socket name {taken}, "
                "and can deceive programs that run as root"
            )
            fix = f"kill -9 {pid}" + (f" && systemctl restart {unit}" if _is_enabled(unit) else "")
            yield _warning(text, fix, code="compat_name_taken")
        elif holder is not None and "clusterd" not in _command_line(holder.pid):
            text = f"{_NAMES[program]} (pid {holder.pid}) is running, so programs use it instead of clusterd"
            yield _warning(text, f"systemctl stop {unit} && clusterctl start", code="compat_displaced")
        elif wanted and service.has_systemd() and f"{unit}.service" not in replaced:
            text = f"{unit}.service starts {_NAMES[program]} instead of clusterd-compat"
            yield _warning(text, "clusterctl start", code="compat_displaced")
        elif holder is None and wanted and _is_enabled(unit):
            yield _warning(f"{unit}.service is not running", f"systemctl restart {unit}", code="compat_stopped")
    if wanted:
        usage = os.statvfs(_SHARED_MEMORY)
        if (free := usage.f_bavail * usage.f_frsize) < _LEAST_MEMORY:
            text = f"{_SHARED_MEMORY} is almost full ({free >> 20} MiB left), so programs cannot connect"
            yield _warning(text, f"mount -o remount,size=50% {_SHARED_MEMORY}", code="shared_memory_low")


def _is_enabled(unit: str) -> bool:
    from clusterd.admin.processes import service

    return service.has_systemd() and service.systemctl("is-enabled", "--quiet", unit).returncode == 0


def _command_line(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes().decode("utf-8", "replace")
    except OSError:
        return ""


def _warning(text: str, fix: str | None, *, code: str, since: float | None = None) -> Problem:
    """Return a warning about programs written for corosync or pmxcfs.

    since: the Unix time at which the problem began. It defaults to now, because the daemon does not track that time.
    """
    return warning("programs", None, text, fix, code=code, since=since or time.time())
