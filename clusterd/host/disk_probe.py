"""Tests whether a disk accepts writes, using a separate process.

A thread that is blocked on a frozen or hung disk cannot be killed, and it keeps its process from exiting. The test
writes are therefore made by a child process, which the calling command can abandon.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from pathlib import Path
from subprocess import CompletedProcess

from clusterd.host import owner

TIMEOUT = 10.0
"""Seconds within which a disk must have stored all writes."""
_HINT = "check this disk and the kernel log"


def time_writes(directory: Path, count: int) -> list[float]:
    """Make small test writes in a directory, and return the duration of each fsync in seconds.

    The writes use the permissions of the directory's owner, and leave no file behind.
    Raises Failed if a write fails or the disk does not respond.
    """
    from clusterd.control.client_errors import Failed

    done = _run_probe(directory, count)
    if done is None:
        raise Failed(f"{directory}: the disk did not respond within {TIMEOUT:g} s", _HINT)
    if done.returncode:
        raise Failed(f"{directory}: {' '.join(done.stderr.split())}", _HINT)
    return [float(line) for line in done.stdout.split()]


def require_response(directory: Path) -> None:
    """Raise Timeout if the directory's disk hangs. Ignore other failures, which the caller's own write will report."""
    from clusterd.control.client_errors import Timeout

    if _run_probe(directory, 1) is None:
        raise Timeout(f"{directory}: the disk did not respond within {TIMEOUT:g} s; nothing was changed", _HINT)


def _run_probe(directory: Path, count: int) -> CompletedProcess[str] | None:
    """Run `main` in another process. Return None if it has not ended within TIMEOUT."""
    from clusterd.control.client_errors import Timeout
    from clusterd.host.deadlines import run_command

    # -I: root must not import anything from its working directory.
    start = "import sys; sys.path.insert(0, sys.argv[1]); from clusterd.host import disk_probe; disk_probe.main()"
    command = [sys.executable, "-I", "-c", start, str(Path(__file__).parents[2]), str(directory), str(count)]
    try:
        return run_command(command, changes=False, timeout=TIMEOUT)
    except Timeout:
        return None


def main() -> None:
    """Make the writes for `time_writes`, and print their durations."""
    directory, count = sys.argv[2:]
    try:
        with owner.rights_of_owner(directory), tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            for _ in range(int(count)):
                file.write(bytes(512))
                started = time.perf_counter()
                os.fsync(file)
                sys.stdout.write(f"{time.perf_counter() - started}\n")
    except OSError as error:
        sys.exit(error.strerror)
