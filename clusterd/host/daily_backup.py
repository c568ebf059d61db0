"""Reads the outcome of this host's daily backup from files that the daemon's user can read.

After each run, clusterd-backup.service writes systemd's result for that run to a file. Timeouts and crashes are
therefore recorded too.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

TIMER = Path("/etc/systemd/system/timers.target.wants/clusterd-backup.timer")
RESULT = Path("/var/lib/clusterd-backup/result")
FOLDER = Path("/var/backups/clusterd")
KEY = "clusterd/backup"
"""The status value with the result of `encode_last_success`."""
MAX_AGE = 2 * 86400.0
"""Seconds after which a daily backup is overdue."""


class LastRun(NamedTuple):
    """The outcome of the last daily backup.

    time: the Unix time at which the backup ended. If none has run yet, this is when the backup timer was enabled.
    """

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
    return LastRun(False, max(enabled, TIMER.stat().st_ctime))  # or the last update of its unit


def encode_last_success() -> bytes:
    """Return the Unix time of the last run in decimal digits; b"" if it has failed or there was none."""
    with suppress(OSError), RESULT.open("rb") as file:
        if file.read(100).strip() == b"success":
            return b"%d" % RESULT.stat().st_mtime
    return b""
