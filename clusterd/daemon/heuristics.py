"""Runs the heuristics commands, which test whether this node is healthy (quorum.device.heuristics in corosync.conf)."""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import subprocess
import threading
import time
from pathlib import Path

from clusterd.control.client_errors import ConfigRefused
from clusterd.host.allow_list import read_list
from clusterd.host.children import start_child

_POLL = 0.02
"""Seconds between checks of the running commands."""
KILL_TIMEOUT = 1.0
"""Seconds until a killed command must have ended. One that waits for a failed disk or file server does not end."""
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
MAX_OUTPUT = 300
"""The number of bytes at the end of a command's error output that are reported."""
_PIPE_SIZE = 65536


def find_refusal(commands: tuple[tuple[str, str], ...], allowed: Path | None) -> str:
    """Return why root's list does not allow all these commands, or "" if it does. This call blocks.

    allowed: the list (clusterd/host/allow_list.py); None allows everything, as in a lab.
    """
    if allowed is None or not commands:
        return ""
    try:
        listed = read_list(allowed, "heuristic") or []
    except ConfigRefused as error:
        return error.message
    except OSError as error:
        return f"{allowed} cannot be read: {error.strerror}"
    refused = [name for name, line in commands if line not in listed]
    return f"root has not allowed exec_{refused[0]} on this host" if refused else ""


class HeuristicsRun:
    """Runs all heuristics commands once, in parallel. `run` blocks, so it needs its own thread.

    commands: (name, command line) pairs.
    timeout:  seconds after which the commands are killed.
    stuck:    the processes that were killed but have not exited yet, by command name. All runs share this map.
              While such a process exists, every run fails immediately.
    """

    def __init__(
        self, commands: tuple[tuple[str, str], ...], timeout: float, stuck: dict[str, subprocess.Popen[bytes]]
    ) -> None:
        self._commands = commands
        self._timeout = timeout
        self._stuck = stuck
        self._stop = threading.Event()

    def stop(self) -> None:
        """Kill the commands, because a new run replaces this one."""
        self._stop.set()

    def run(self) -> str:
        """Run the heuristics commands, and return "" if they all exit with status 0 in time.

        Otherwise, return the reason for the failure, including the error output.
        """
        for name, process in list(self._stuck.items()):
            if process.poll() is None:
                return f"{name} was killed in an earlier run, but has not exited"
            del self._stuck[name]
        end = time.monotonic() + self._timeout
        running: dict[str, subprocess.Popen[bytes]] = {}
        output: dict[str, bytes] = {}
        try:
            for name, command in self._commands:
                running[name] = _start(command)
            while running:
                for name, process in list(running.items()):
                    status = process.poll()
                    output[name] = (output.get(name, b"") + _read_errors(process))[-MAX_OUTPUT:]
                    if status:
                        return f"{name} exited with status {status}{_quote(output[name])}"
                    if status == 0:
                        _close(running.pop(name))
                if running and (time.monotonic() >= end or self._stop.is_set()):
                    last = b" ".join(output[name] for name in running)[-MAX_OUTPUT:]
                    return f"{', '.join(running)} did not exit within {self._timeout:g} s{_quote(last)}"
                self._stop.wait(_POLL if running else 0.0)
        except OSError as error:
            return f"a command cannot be started: {error}"
        finally:
            for name, process in running.items():
                _close(process)
                if not _kill(process):
                    self._stuck[name] = process
        return ""


def _start(command: str) -> subprocess.Popen[bytes]:
    """Start a heuristics command. It does not inherit the daemon's environment, open files or memory locks.

    Raises OSError if the command cannot be started.
    """
    process = start_child(
        shlex.split(command),
        env={"PATH": _PATH},
        cwd="/",
        trusted=False,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        bufsize=0,
        start_new_session=True,
    )
    assert process.stderr is not None
    os.set_blocking(process.stderr.fileno(), False)
    return process


def _read_errors(process: subprocess.Popen[bytes]) -> bytes:
    """Return the error output that has arrived, without waiting."""
    assert process.stderr is not None
    return process.stderr.read(_PIPE_SIZE) or b""


def _close(process: subprocess.Popen[bytes]) -> None:
    assert process.stderr is not None
    process.stderr.close()


def _quote(output: bytes) -> str:
    """Format a command's error output as a one-line message suffix (": text"), or return "" if there is no output."""
    words = "".join(c if c.isprintable() else " " for c in output.decode(errors="replace")).split()
    return f": {' '.join(words)}" if words else ""


def _kill(process: subprocess.Popen[bytes]) -> bool:
    """Kill a command's whole process group. Return False if the command does not exit within KILL_TIMEOUT."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    try:
        process.wait(KILL_TIMEOUT)
    except subprocess.TimeoutExpired:
        return False
    return True
