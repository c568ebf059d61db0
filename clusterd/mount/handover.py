"""Passes a mounted file system to the next clusterd-mount, so that bind mounts and open files stay valid.

Two descriptors are passed: the connection to the kernel, and a file in memory with the state (saved_state.py). systemd
keeps them in its descriptor store (sd_notify(3), FDSTORE). Without systemd, the process executes the installed program
in its own place. The kernel queues new requests meanwhile.

The store is empty at all other times. A crash therefore ends the connection, and programs get an error at once. Without
the state, a new process could only guess which files the kernel's numbers refer to, and which writes were lost.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import IO, NoReturn

from clusterd.host.children import start_detached
from clusterd.host.kernel import create_memory_file
from clusterd.host.mount_table import FLOOR
from clusterd.host.systemd import Notifier
from clusterd.mount import mounting
from clusterd.mount.saved_state import Unreadable
from transport.core import Log

HANDED_OVER = 75
"""The exit status after which the unit must not unmount (systemd/clusterd-mount.service)."""
SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)

_NAME = "clusterd-mount"
_WATCHER = f"""
echo; exec >/dev/null; cat
is_floor() {{ grep -F " $1 " /proc/mounts | tail -n 1 | grep -F " {FLOOR} "; }}
timeout 30 stat -f "$1" || is_floor "$1" || timeout 5 stat -f "$1" || is_floor "$1" || umount --force --lazy "$1"
"""
"""A script that waits for the end of its input, and then unmounts unless another process serves the mount in time.

If that process has refused the connection, the first stat fails. The script then finds the floor (floor.py) or the new
mount, and must leave both alone.
"""


def block_signals() -> None:
    """Block SIGNALS in the calling thread. Once all threads have done so, a signal waits for the next program."""
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)


def start_watcher(directory: Path) -> subprocess.Popen[bytes] | None:
    """Start a process outside this service that unmounts `directory` if no successor takes it over. This call blocks.

    The restart may be cancelled. Or systemd itself may access the mount, and then it would wait forever for a process
    that it has yet to start. The caller must keep the result until it exits.
    """
    signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)  # the script inherits the mask, and its timeouts need SIGTERM
    scope = "systemd-run", "--scope", "--quiet", "--collect", f"--description=Wait for the restart of {_NAME}"
    with contextlib.suppress(OSError):
        command = [*scope, "sh", "-c", _WATCHER, "sh", str(directory)]
        watcher = start_detached(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert watcher.stdout is not None
        if select.select([watcher.stdout], [], [], mounting.ANSWER_TIMEOUT)[0] and watcher.stdout.readline():
            return watcher
        watcher.kill()
    return None


def hand_over(connection: int, save: Callable[[IO[bytes]], None], notifier: Notifier) -> NoReturn:
    """Pass the connection and the state to the next process, and end this one at once. Raises OSError.

    All threads must have blocked SIGNALS.

    save: writes the state to a file.
    """
    with os.fdopen(create_memory_file(_NAME), "w+b") as state:
        save(state)
        state.flush()
        if notifier.is_supervised:
            notifier.store([connection, state.fileno()], _NAME)
            os._exit(HANDED_OVER)
        for descriptor in (connection, state.fileno()):
            os.set_inheritable(descriptor, True)
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def take_over(directory: Path, restore: Callable[[IO[bytes]], None], notifier: Notifier, log: Log) -> int | None:
    """Return the connection that the previous process has left, or None if the tree must be mounted anew.

    restore: reads the state from a file. It is called only if the connection is usable.
    Raises Refused if a mount that cannot be continued cannot be unmounted either.
    """
    notifier.clear_store(_NAME)
    if (number := _inherit(f"/memfd:{_NAME} (deleted)")) is None:
        return None
    with os.fdopen(number, "r+b") as state:
        if (connection := _inherit("/dev/fuse")) is None:
            return None
        if mounting.is_connected(connection, directory):
            try:
                state.seek(0)
                restore(state)
                state.truncate(0)  # it is outdated from now on, even if systemd still has it
                return connection
            except Unreadable as error:
                log.warning(f"cannot continue the mount of the previous process, mounting again: {error}")
                mounting.unmount(directory)
        os.close(connection)
    return None


def _inherit(target: str) -> int | None:
    """Return the inherited descriptor that refers to `target`, or None. Child processes will not inherit it."""
    for link in list(Path("/proc/self/fd").iterdir()):
        with contextlib.suppress(OSError):  # closed by now
            if str(link.readlink()) == target:
                os.set_inheritable(int(link.name), False)
                return int(link.name)
    return None
