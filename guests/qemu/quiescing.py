"""Freezes a guest's file systems for a consistent copy, and makes sure that the guest continues afterwards.

A file in QEMU's directory is written before each step that holds the guest, and removed after the step is undone. So
whoever finds it can let the guest continue: the service, its successor, or the command that systemd runs after the
service has ended. All functions block.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from guests.qemu.agent import RefusalError, ask_agent
from guests.qemu.starter import execute_once

FROZEN, HELD = "frozen", "held"
"""The files that exist while the file systems may be frozen, and while the processors may be paused for a copy."""
_ANSWER_TIMEOUT, _FREEZE_TIMEOUT = 5.0, 60.0


def freeze(folder: Path) -> bool:
    """Freeze a guest's file systems. Return False if its agent has not confirmed that. Always call `release` later."""
    with suppress(OSError):
        ask_agent(folder, "guest-ping", _ANSWER_TIMEOUT)
        was_frozen = (folder / FROZEN).exists()
        (folder / FROZEN).touch()
        with suppress(RefusalError):  # it has undone its attempt; if it may not freeze, it would refuse a thaw too
            if ask_agent(folder, "guest-fsfreeze-freeze", _FREEZE_TIMEOUT):  # the number of file systems
                return True
        if not was_frozen:  # an agent also refuses to freeze twice
            (folder / FROZEN).unlink()
    return False


def release(folder: Path) -> bool:
    """Resume and thaw a guest that was held for a copy. Return False if it may still be held."""
    with suppress(OSError):
        if (folder / HELD).exists():
            execute_once(folder, "cont")
            if execute_once(folder, "query-status").get("status", "paused") == "paused":
                return False
            (folder / HELD).unlink()
        if (folder / FROZEN).exists():
            ask_agent(folder, "guest-fsfreeze-thaw", _ANSWER_TIMEOUT)
            (folder / FROZEN).unlink()
        return True
    return False
