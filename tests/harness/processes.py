"""Starts daemons and other programs of this checkout as child processes that cannot outlive the tests.

The kernel kills such a process when the thread that started it ends, so start it from the longest-lived thread.
"""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import FrameType
from typing import Any

from clusterd import build
from clusterd.lab import actions, cuts
from clusterd.lab.layout import Lab

ROOT = Path(__file__).resolve().parents[2]
DIE_WITH_US = ["setpriv", "--pdeathsig", "KILL", "--"]  # from util-linux; it uses exec, so the pid stays the same


def check_build(status: Mapping[str, Any]) -> None:
    """Check by its status that a daemon is compiled if the tests are, and otherwise interpreted."""
    assert status["build"] == build()


def start_process(
    command: Sequence[str], log: Path | int, environment: Mapping[str, str] | None = None, **how: Any
) -> subprocess.Popen[bytes]:
    """Start a program that can import this checkout from any directory.

    log:         the file to which its output is appended, or an open descriptor.
    environment: variables in addition to those of this process.
    how:         further arguments of Popen.
    """
    variables = {**os.environ, "PYTHONPATH": str(ROOT), **(environment or {})}
    with ExitStack() as stack:
        output = log if isinstance(log, int) else stack.enter_context(log.open("ab")).fileno()
        return subprocess.Popen(
            [*DIE_WITH_US, *command], stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=variables, **how
        )


def start_daemon(
    lab: Lab,
    node: int,
    *options: str,
    prefix: Sequence[str] = (),
    module: str = "clusterd",
    log: Path | int | None = None,
    environment: Mapping[str, str] | None = None,
    **how: Any,
) -> subprocess.Popen[bytes]:
    """Start the daemon of a lab's node, whose files must exist. It may take a moment to answer.

    options: further options of clusterd.
    prefix:  the start of the command line, such as one that enters a network namespace.
    module:  the module to run, if it is a wrapper around clusterd.
    log:     by default, the node's log in the lab.
    """
    command = actions.daemon_command(lab, node)
    command[command.index("clusterd", 1)] = module
    output = Path(lab.log(node)) if log is None else log
    variables = {cuts.ENVIRONMENT: lab.cuts_file, **(environment or {})}
    return start_process([*prefix, *command, *options], output, variables, **how)


@contextmanager
def killed_at_end(process: subprocess.Popen[bytes]) -> Iterator[subprocess.Popen[bytes]]:
    """Yield the process, and kill it at the end of the block if it still runs."""
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Defer Ctrl-C and SIGTERM until the end of the block, so that they cannot interrupt a cleanup.

    Has no effect outside the main thread, because only the main thread handles signals.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    came: list[int] = []

    def later(number: int, _frame: FrameType | None) -> None:
        came.append(number)

    held = {number: signal.signal(number, later) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in held.items():
            signal.signal(number, handler)
        if came:
            signal.raise_signal(came[0])
