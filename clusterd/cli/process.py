"""Runs the main function of a command: sets up standard streams and garbage collection, and exits the process."""

from __future__ import annotations

import contextlib
import gc
import os
import sys
from typing import TYPE_CHECKING, NoReturn, cast

if TYPE_CHECKING:
    import io
    from collections.abc import Callable


def run_and_exit(main: Callable[[], int]) -> NoReturn:
    """Run `main` and exit with the status that it returns.

    Most commands take only a tenth of a second. To save time, garbage collection is disabled, except in commands that
    print a stream. The interpreter's shutdown, which would take another 10 ms, is skipped.
    """
    gc.disable()
    _repair_standard_streams()
    status = main()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError):
            stream.flush()
    os._exit(status)


def _repair_standard_streams() -> None:
    """Reopen closed standard streams, and make the streams escape characters that they cannot encode.

    If a stream stayed closed, its file descriptor would go to the next file opened, such as the daemon's socket.
    Output to a stream that was closed is discarded. If standard input was closed, `sys.stdin` remains None, so that no
    command mistakes it for an empty file.
    """
    for number in range(3):
        try:
            os.fstat(number)
        except OSError:
            os.open(os.devnull, os.O_RDWR)  # gets the lowest free descriptor, which is `number`
    sys.stdout = sys.stdout or open(1, "w", closefd=False)  # noqa: SIM115
    sys.stderr = sys.stderr or open(2, "w", closefd=False)  # noqa: SIM115
    for stream in (sys.stdout, sys.stderr):
        cast("io.TextIOWrapper", stream).reconfigure(errors="backslashreplace")
