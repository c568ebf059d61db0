"""Finds and signals all processes that a command has started.

These are the command's descendants, including orphans, which this process adopts (`adopt_orphans`). Processes with
their own session, such as daemons, are meant to outlive the command and are not included.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

from clusterd.host.process_stat import ProcessStat, read_stat

POLL_INTERVAL = 0.05
"""Seconds between checks for remaining processes."""
_PR_SET_CHILD_SUBREAPER = 36  # prctl(2)


@contextlib.contextmanager
def adopt_orphans() -> Iterator[None]:
    """Make this process, instead of init, the parent of its orphaned descendants. Call `reap_orphans` regularly."""
    prctl = ctypes.CDLL(None).prctl
    prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        yield
    finally:
        prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


def reap_orphans(command: int) -> None:
    """Reap adopted processes that have ended, but not the command itself, whose exit status is still needed."""
    with contextlib.suppress(ChildProcessError):
        while True:
            ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            if ended is None or ended.si_pid == command:
                return
            os.waitpid(ended.si_pid, 0)


def signal_all(command: int, number: int) -> None:
    """Send a signal to the command and all processes that it has started."""
    _send(running(command), number)


def terminate_all(command: int, timeout: float) -> None:
    """Terminate a command and all its descendants, and wait until they have exited.

    Send SIGTERM first, and SIGKILL to the processes that remain after `timeout` seconds.
    """
    signalled: set[int] = set()
    deadline = time.monotonic() + timeout
    while left := running(command):
        if time.monotonic() < deadline:
            _send([process for process in left if process not in signalled], signal.SIGTERM)
        else:
            _send(left, signal.SIGKILL)
        signalled.update(left)
        time.sleep(POLL_INTERVAL)


def running(command: int) -> list[int]:
    """Return the process ids of the command and its descendants, or an empty list if the command has been reaped.

    Parents are listed before their children. Otherwise, a shell could see its child die and run its next command
    before being signalled itself.

    command: the id of a child of this process.
    """
    names = (entry.name for entry in Path("/proc").iterdir())
    processes = {int(name): one for name in names if name.isdigit() and (one := _stat(name))}
    children: dict[int, list[int]] = {}
    for number, one in processes.items():
        children.setdefault(one.parent, []).append(number)
    first = processes.get(command)
    if first is None:
        return []
    sessions = {first.session, os.getsid(0)}
    # Skip older children: a script may have started them before it replaced itself with this process by `exec`.
    waiting = [number for number in children[os.getpid()] if processes[number].start >= first.start]
    waiting.sort(key=command.__eq__)  # puts the command last, so that it is popped first
    found = []
    while waiting:
        number = waiting.pop()
        waiting += children.get(number, ())
        if processes[number].session in sessions and not processes[number].ended:
            found.append(number)
    return found


def pending_signals(process: int) -> set[int]:
    """Return the pending signals that a process has blocked, from /proc/PID/status (see proc(5))."""
    with Path(f"/proc/{process}/status").open() as file:
        fields = dict(line.split(":", 1) for line in file)
    bits = int(fields["ShdPnd"], 16) | int(fields["SigPnd"], 16)  # of the process and of its first thread
    return {number for number in range(1, 65) if bits >> (number - 1) & 1}


def _stat(process: str) -> ProcessStat | None:
    try:
        return read_stat(process)
    except OSError:
        return None  # the process has just ended


def _send(processes: list[int], number: int) -> None:
    for process in processes:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(process, number)
