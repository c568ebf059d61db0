"""Starts processes without systemd: detached processes that outlive their parent, and the daemon's own children."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from typing import Any

from clusterd.host import kernel

NOBODY = 65534
"""The id of the user and of the group that own nothing."""
_WITHOUT_PRIVILEGES = '{ ulimit -r 0; ulimit -l 8192; echo 500 > /proc/self/oom_score_adj; } 2> /dev/null; exec "$@"'
"""A script that gives up what a child would inherit from the daemon: the rights to real-time priority and to lock all
memory, and the protection from the OOM killer. Python could do this only after a fork, which blocks the loop."""
_AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--inh-caps=-all", "--")


def start_detached(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a program in a session of its own, so that it outlives this process and its terminal. Raises OSError.

    options: for Popen. By default the program runs in `/`, without input or output.
    """
    defaults: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    return subprocess.Popen(command, start_new_session=True, **{**defaults, "cwd": "/", **options})


def start_child(command: Sequence[str], *, trusted: bool, **options: Any) -> subprocess.Popen[bytes]:
    """Start a child process of the daemon at normal priority, with no standard input and no capabilities.

    Do not call this on the event loop's thread. The calling thread can no longer pass on its capabilities, and the
    loop's thread needs to do so when it re-executes the daemon.

    trusted: True if the program is part of clusterd. If the daemon runs as root, other programs run as `nobody`.
    options: keyword arguments for Popen.
    Raises OSError if the process cannot be started.
    """
    kernel.clear_ambient_capabilities()
    if os.sched_getscheduler(0) == os.SCHED_RR:  # the thread keeps its priority, because the loop may wait for it
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_getparam(0))
    user = _AS_NOBODY if not trusted and os.geteuid() == 0 else ()
    words = ["/bin/sh", "-c", _WITHOUT_PRIVILEGES, "sh", *user, *command]
    return subprocess.Popen(words, stdin=subprocess.DEVNULL, **options)
