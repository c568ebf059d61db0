"""Adds timeouts to operations that have none: other programs, name resolution, and calls that can hang."""

from __future__ import annotations

import contextlib
import os
import shlex
import socket
import subprocess
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future, wait
from pathlib import Path
from typing import Any, TypeVar

from clusterd.control.client_errors import ClientError, Failed, OutcomeUnknown, Timeout
from clusterd.host.waiting import wait_until

PROGRAM_TIMEOUT = 60.0
"""Seconds for a program that usually ends at once."""
NAME_TIMEOUT = 20.0
"""Seconds to resolve a name. This is enough for the last of three name servers."""
SYSTEMD_SOCKET = Path("/run/systemd/private")
"""The socket through which root's systemctl reaches systemd, which creates it anew when it executes itself again."""

_QUERIES = ("cat", "show", "is-active", "is-enabled")
# Seconds for the jobs of systemd, which has shorter limits of its own. A guest may take an hour to shut down.
_JOB_TIMEOUTS = dict.fromkeys(("start", "enable", "restart", "try-restart", "disable"), 300.0) | {"stop": 3700.0}
_T = TypeVar("_T")


def run_command(
    command: Sequence[str], *, changes: bool, timeout: float = PROGRAM_TIMEOUT, **options: Any
) -> subprocess.CompletedProcess[str]:
    """Run a program without input, and return its exit status and output. Kill it after `timeout` seconds.

    changes: True if the program has side effects.
    options: keyword arguments for Popen.

    Raises OSError if the program cannot be started.
    On a timeout, raises OutcomeUnknown if `changes` is True, and Timeout otherwise.
    """
    pipes: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    process = subprocess.Popen(command, errors="replace", **pipes, **options)
    try:
        output, errors = process.communicate(timeout=timeout)
    except subprocess.TimeoutExpired:
        raise timed_out(f"`{shlex.join(command)}` did not finish", timeout, changes) from None
    finally:
        process.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(1.0)  # a process that waits for a disk cannot be killed
        for pipe in filter(None, (process.stdout, process.stderr)):
            pipe.close()
    return subprocess.CompletedProcess(command, process.returncode, output, errors)


def call_within(seconds: float, function: Callable[[], _T], problem: str, *, changes: bool = False) -> _T:
    """Run a function in a thread, and return its result or raise its error. Abandon the thread after `seconds`.

    problem: the start of the timeout's error message, such as "the name server did not respond".
    On a timeout, raises OutcomeUnknown if `changes` is True, otherwise Timeout.
    """
    result: Future[_T] = Future()

    def run() -> None:
        try:
            result.set_result(function())
        except BaseException as error:
            result.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    if not wait([result], seconds).done:
        raise timed_out(problem, seconds, changes)
    return result.result()


def timed_out(problem: str, seconds: float, changes: bool) -> ClientError:
    """Return the error for a wait that has ended at its deadline."""
    text = f"{problem} within {seconds:g} s"
    if changes:
        return OutcomeUnknown(text, "the change may have been made, or may still be made: check before retrying")
    return Timeout(text, "this step changed nothing")


def look_up(name: str) -> list[tuple[Any, ...]]:
    """Return the addresses of a host, as getaddrinfo(3) does. Raises OSError and Timeout."""
    problem = f"the name {name} was not resolved"
    return call_within(NAME_TIMEOUT, lambda: list(socket.getaddrinfo(name, None, type=socket.SOCK_DGRAM)), problem)


def full_name(name: str = "") -> str:
    """Return the fully qualified name of a host (by default this one), or the plain name if the lookup times out."""
    try:
        return call_within(NAME_TIMEOUT, lambda: socket.getfqdn(name), "no answer")
    except Timeout:
        return name or socket.gethostname()


def systemctl(*words: str) -> subprocess.CompletedProcess[str]:
    """Run systemctl, and return its exit status and output, with `stderr` as one line.

    After an update of a library, needrestart and the package of libc make systemd execute itself again. Meanwhile every
    call fails, also one that only waits for its job. Such a call is repeated when systemd is back.

    Raises the same errors as `run_command`.
    """
    while True:
        before = _identify_systemd()
        done = _call_systemctl(*words)
        if done.returncode == 0 or before is None or not _wait_for_systemd() or _identify_systemd() == before:
            return done


def require_systemctl(*words: str) -> str:
    """Run systemctl like `systemctl`, and return its output. Also raises Failed, unless the exit status is 0."""
    done = systemctl(*words)
    if done.returncode:
        raise Failed(f"`systemctl {shlex.join(words)}` failed: {done.stderr}", "see `journalctl -e` for the cause")
    return done.stdout


def _identify_systemd() -> int | None:
    """Return a number that changes when systemd executes itself again, or None if this user cannot use its socket."""
    with contextlib.suppress(OSError):
        if os.access(SYSTEMD_SOCKET, os.W_OK):
            return SYSTEMD_SOCKET.stat().st_ctime_ns
    return None


def _wait_for_systemd() -> bool:
    """Wait until systemd responds. Return False if it does not within PROGRAM_TIMEOUT."""
    return bool(wait_until(lambda: _call_systemctl("show", "--property=Version").returncode == 0, PROGRAM_TIMEOUT, 0.1))


def _call_systemctl(*words: str) -> subprocess.CompletedProcess[str]:
    timeout = _JOB_TIMEOUTS.get(words[0], PROGRAM_TIMEOUT)
    done = run_command(["systemctl", *words], changes=words[0] not in _QUERIES, timeout=timeout)
    done.stderr = " ".join(done.stderr.split())
    return done
