"""Freezes a VM's file systems while its disks are copied, and makes sure that the VM continues afterwards.

A marker file is written to QEMU's directory before each step that freezes or pauses the VM, and removed after the step
is undone. Whoever finds a marker can therefore let the VM continue: the service, its successor, or the command that
systemd runs after the service has exited. All functions block.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from guests.qemu.agent import RefusalError, ask_agent
from guests.qemu.starter import execute_once

FROZEN = "frozen"
"""The marker file that exists while the file systems may be frozen."""
HELD = "held"
"""The marker file that exists while the vCPUs may be paused for copying the disks."""
_ANSWER_TIMEOUT = 5.0  # seconds
_FREEZE_TIMEOUT = 60.0  # seconds


def freeze(folder: Path) -> bool:
    """Freeze a VM's file systems. Return False if its agent has not confirmed that. Always call `release` later."""
    marker = folder / FROZEN
    with suppress(OSError):
        ask_agent(folder, "guest-ping", _ANSWER_TIMEOUT)
        was_frozen = marker.exists()
        marker.touch()

        with suppress(RefusalError):
            frozen_file_systems = ask_agent(folder, "guest-fsfreeze-freeze", _FREEZE_TIMEOUT)
            if frozen_file_systems:
                return True

        # An agent that refuses has undone its attempt, and if it may not freeze, it would refuse to thaw too. But it
        # also refuses to freeze twice, so an earlier marker must stay.
        if not was_frozen:
            marker.unlink()
    return False


def release(folder: Path) -> bool:
    """Resume and thaw a VM after its disks were copied. Return False if it may still be paused or frozen."""
    with suppress(OSError):
        if (folder / HELD).exists():
            execute_once(folder, "cont")
            status = execute_once(folder, "query-status").get("status", "paused")
            if status == "paused":
                return False
            (folder / HELD).unlink()

        if (folder / FROZEN).exists():
            ask_agent(folder, "guest-fsfreeze-thaw", _ANSWER_TIMEOUT)
            (folder / FROZEN).unlink()
        return True
    return False
