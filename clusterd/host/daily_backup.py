"""Reads the outcome of this host's daily backup, from files that the daemon's user can see.

clusterd-backup.service writes systemd's result of each run to a file, which also covers timeouts and crashes.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

TIMER = Path("/etc/systemd/system/timers.target.wants/clusterd-backup.timer")
RESULT = Path("/var/lib/clusterd-backup/result")
FOLDER = Path("/var/backups/clusterd")
UPDATED = Path("/var/lib/clusterd-backup/updated")
"""The package creates this file when it replaces version 0.3, whose backups contain keys."""
MAX_AGE = 2 * 86400.0
"""Seconds after which a daily backup is overdue."""


class LastRun(NamedTuple):
    """The last daily backup. time: Unix time when it ended, or when the timer was enabled if none has run."""

    failed: bool
    time: float


def read_last_run() -> LastRun | None:
    """Return the last run, or None if the daily backup is not enabled. Raises OSError."""
    try:
        enabled = TIMER.lstat().st_mtime
    except FileNotFoundError:
        return None
    with suppress(FileNotFoundError), RESULT.open("rb") as file:  # a full disk leaves it empty
        return LastRun(file.read(100).strip() != b"success", RESULT.stat().st_mtime)
    return LastRun(False, max(enabled, TIMER.stat().st_ctime))  # or the unit's update: version 0.3.0 wrote no result
