"""Manages a lab's daemon processes. It sends them signals, and reads their state and exit status from files and /proc.

A recorded pid is trusted only if the process's start time matches the recorded start time. Signals are sent through a
pidfd that was opened before this check, so they never reach another process that has reused the pid.
"""

from __future__ import annotations

import os
import select
import signal
from typing import Literal, NamedTuple

from clusterd.host import kernel
from clusterd.host.process_stat import read_stat
from clusterd.host.waiting import Deadline, wait_until
from clusterd.lab import layout

State = Literal["running", "paused", "stopped", "failed"]
_EXIT_TIMEOUT = 1.0  # seconds for the keeper to record the exit status


class ProcessState(NamedTuple):
    """A daemon's state.

    pid:  the daemon's process id, or None unless it is running or paused.
    exit: exit status, 128 + signal number if killed, or None if unknown or still running.
    """

    state: State
    pid: int | None
    exit: int | None


def read_state(directory: str) -> ProcessState:
    """Return the state of a node's daemon.

    A daemon that has exited is `stopped` if a lab command ended it or if its exit status is 0. Otherwise, it is
    `failed`.
    """
    run = layout.read_json(f"{directory}/run.json")
    if run is None:
        return ProcessState("stopped", None, None)
    kind = _state_letter(run)
    if kind is not None:
        return ProcessState("paused" if kind == "T" else "running", run["pid"], None)
    code = _exit_status(directory, run)
    wanted = layout.read_json(f"{directory}/ended.json") == run["pid"]
    return ProcessState("stopped" if wanted or code == 0 else "failed", None, code)


def last_run_offset(directory: str) -> int:
    """Return the log offset at which the latest run of a node's daemon starts."""
    return int((layout.read_json(f"{directory}/run.json") or {}).get("log", 0))


def expect_end(directory: str, pid: int) -> None:
    """Record that a lab command is about to end this process, so that its exit does not count as a failure."""
    layout.write_json(f"{directory}/ended.json", pid)


class ProcessHandle:
    """A reference to a running process. It never refers to a later process with the same pid."""

    def __init__(self, directory: str) -> None:
        """Open a reference to the node's daemon. Raises ProcessLookupError if it is not running."""
        run = layout.read_json(f"{directory}/run.json")
        if run is None:
            raise ProcessLookupError
        self.directory = directory
        self.pid: int = run["pid"]
        self._run: dict[str, int] = run
        self._descriptor = kernel.open_process(self.pid)
        if _state_letter(run) is None:
            self.close()
            raise ProcessLookupError

    def send(self, number: signal.Signals) -> None:
        """Send a signal. Does nothing if the process has just exited."""
        try:
            kernel.send_signal(self._descriptor, number)
        except ProcessLookupError:
            return

    def wait_end(self, timeout: float) -> bool:
        """Wait until the process has exited and its status is recorded. Return False after `timeout` seconds."""
        poll = select.poll()
        poll.register(self._descriptor, select.POLLIN)
        if not poll.poll(timeout * 1000):
            return False
        _exit_status(self.directory, self._run)
        return True

    def wait_paused(self, paused: bool, timeout: float) -> bool:
        """Wait until the process is paused, or resumed if `paused` is False. Return False after `timeout` seconds.

        Also returns True if the process has exited.
        """
        return wait_until(
            lambda: (state := _state_letter(self._run)) is None or (state == "T") == paused, timeout, 0.005
        )

    def close(self) -> None:
        os.close(self._descriptor)


def _state_letter(run: dict[str, int]) -> str | None:
    """Return the process's state letter from /proc, or None if it has exited."""
    try:
        stat = read_stat(run["pid"])
    except OSError:
        return None
    return None if stat.ended or stat.start != run["start"] else stat.state


def _exit_status(directory: str, run: dict[str, int]) -> int | None:
    """Wait briefly for the exit status that the keeper records. Return None if the keeper was killed first."""
    deadline = Deadline(_EXIT_TIMEOUT)
    while True:
        last = not os.path.exists(f"/proc/{run['keeper']}") or not deadline.left
        found = layout.read_json(f"{directory}/exit.json")
        if found is not None and found["pid"] == run["pid"]:
            return int(found["exit"])
        if last:
            return None
        deadline.sleep(0.005)
