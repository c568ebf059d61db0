"""Runs a cleanup function in a separate process if this process is killed."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable


def clean_up_if_killed(clean_up: Callable[[], object]) -> Callable[[], None]:
    """Fork a guardian process that calls `clean_up` if this process exits too early.

    Return a function that cancels the cleanup. Call it when the work is complete.

    The guardian is a copy of this process at the time of the fork. It prints nothing, and keeps running after the
    terminal or session ends. Locks that are held at the time of the fork stay held until both processes have exited.
    Raises OSError if the guardian cannot be started.
    """
    reading, writing = os.pipe()
    if os.fork() == 0:
        try:
            os.close(writing)
            _detach()
            if not os.read(reading, 1):
                clean_up()
        finally:
            os._exit(0)
    os.close(reading)

    def done() -> None:
        os.write(writing, b".")
        os.close(writing)

    return done


def _detach() -> None:
    os.setsid()
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, signal.SIG_IGN)
    nowhere = os.open(os.devnull, os.O_RDWR)
    for stream in range(3):  # readers of the command's output must not wait for this process
        os.dup2(nowhere, stream)
