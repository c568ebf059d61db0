"""Checks that a watchdog resets this host if its systemd or its kernel hangs."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from clusterd.host.deadlines import systemctl
from guests.core.timing import MAX_WATCHDOG

HINT = f"set RuntimeWatchdogSec={MAX_WATCHDOG} in /etc/systemd/system.conf, then run `systemctl daemon-reexec`"
_DEVICES = Path("/sys/class/watchdog")


def find_obstacle() -> str:
    """Return the reason why a watchdog would fail to reset this host in time, or "" if all is well. Blocks briefly."""
    if not Path("/sys/fs/cgroup/cgroup.controllers").exists():
        return "it does not use cgroup v2, which fencing needs"

    devices = sorted(_DEVICES.glob("watchdog*"))
    if not devices:
        return "it has no watchdog device: load the driver for its hardware watchdog, or the module softdog"

    setting = systemctl("show", "--value", "--property=RuntimeWatchdogUSec")
    if setting.stdout.strip() in ("", "0", "infinity"):
        return f"systemd does not use its watchdog: {HINT}"

    for device in devices:
        with suppress(OSError, ValueError):
            is_active = (device / "state").read_text().strip() == "active"
            if is_active and int((device / "timeout").read_text()) <= MAX_WATCHDOG:
                return ""
    return f"its watchdog is not running, or its timeout is above {MAX_WATCHDOG} s: {HINT}"


def is_virtual() -> bool:
    """Return True if this host is itself a virtual machine.

    A hypervisor can freeze such a host, which also freezes the host's watchdog.
    """
    return " hypervisor" in Path("/proc/cpuinfo").read_text()
