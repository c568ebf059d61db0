"""Runs a command while it holds a cluster-wide lock, like flock(1), but across all nodes.

The lock is a lease that lasts as long as its connection to the daemon. The command inherits this connection, so the
lock is held until the command has ended. If clusterctl is killed, nothing could stop the command when the lock is lost.
The kernel therefore sends SIGTERM to the command when clusterctl dies.

If the lock is lost, the next holder starts at once. The command and all its descendants are therefore stopped, unless
the caller only wants a warning.

The command does not get its own process group, because that group would have to become the terminal's foreground group.
Then less could not read the keyboard in `lock run ... | less`, and Ctrl-C would not reach a script that calls
clusterctl. Instead, the terminal signals all processes directly. clusterctl forwards only the signals that the command
has not already received from the terminal.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import select
import signal
import subprocess
from collections.abc import Callable, Sequence
from types import FrameType
from typing import TYPE_CHECKING

from clusterd.admin.processes import process_tree
from clusterd.control.codes import EXIT_STATUS
from clusterd.host import kernel

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.client.lease import Lease

Warn = Callable[[str], None]

KILL_AFTER = 5.0
"""Seconds between SIGTERM and SIGKILL for a command that has lost its lock."""
_REAP_INTERVAL = 60.0  # seconds between calls of `reap_orphans`
_FORWARDED = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
_TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT)  # Ctrl-C and Ctrl-\, sent to all foreground processes
_PR_SET_PDEATHSIG = 1  # prctl(2)


def run_locked(client: Client, name: str, words: Sequence[str], *, wait: float | None, kill: bool, warn: Warn) -> int:
    """Take the lock `name`, run the command `words`, and return its exit status. Call this from the main thread.

    The status is 128 + N after signal N, and 126 or 127 if the command cannot be started. It is 5 if the command
    succeeded, but the lock was lost.

    wait: the seconds to wait for the lock, or None for no limit.
    kill: stop the command if the lock is lost.
    warn: receives a sentence if the command cannot be started, or the lock is lost.
    Raises Conflict if the lock is taken and `wait` is 0, and Timeout if a longer wait ends.
    """
    text = f"{words[0]}, process {os.getpid()}"  # without arguments, because all nodes store this text on disk
    with client.lease(name, text=text, wait=wait) as lease, process_tree.adopt_orphans():
        return _run_holding(lease, list(words), kill, warn)


def _run_holding(lease: Lease, words: list[str], kill: bool, warn: Warn) -> int:
    child: subprocess.Popen[bytes] | None = None
    early: list[int] = []

    def on_signal(number: int, _: FrameType | None) -> None:
        if child is None:
            early.append(number)
        elif number not in _TERMINAL_SIGNALS or not _in_foreground():  # otherwise the terminal has already signalled it
            _forward(child, number)

    handled = [number for number in _FORWARDED if signal.getsignal(number) is not signal.SIG_IGN]  # respect `nohup`
    # Handle terminal signals only once the child exists. Before that, the child may or may not receive them too.
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, _TERMINAL_SIGNALS)
    before = {number: signal.signal(number, on_signal) for number in handled}
    try:
        environment = {**os.environ, "CLUSTERD_LOCK_TOKEN": str(lease.token)}
        try:
            child = subprocess.Popen(
                words, env=environment, pass_fds=(lease.fileno(),), preexec_fn=_child_setup(os.getpid(), blocked)
            )
        except OSError as error:
            warn(f"{words[0]}: {error.strerror or error}")
            return 127 if isinstance(error, FileNotFoundError) else 126
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        for number in early:
            _forward(child, number)
        lost = _watch(lease, child, kill, warn)
        status = child.wait()
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
    if lost and status == 0:
        return EXIT_STATUS["OUTCOME_UNKNOWN"]
    return status if status >= 0 else 128 - status


def _forward(child: subprocess.Popen[bytes], number: int) -> None:
    """Forward a signal to the command.

    SIGTERM, SIGINT and SIGQUIT are also sent to all processes that the command has started, so that none of them
    continues without the lock.
    """
    if child.returncode is not None:
        return
    if number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT):
        process_tree.signal_all(child.pid, number)
    else:
        with contextlib.suppress(ProcessLookupError):
            os.kill(child.pid, number)  # not send_signal(), which may reap the child that process_tree looks for


def _watch(lease: Lease, child: subprocess.Popen[bytes], kill: bool, warn: Warn) -> bool:
    """Wait until the command has ended. Return True if the lock was lost first."""
    ended = kernel.open_process(child.pid)
    try:
        while not lease.lost:
            if ended in select.select([ended, lease.fileno()], [], [], _REAP_INTERVAL)[0]:
                return bool(lease.lost)
            process_tree.reap_orphans(child.pid)
        consequence = "stopping the command" if kill else "the command continues"
        warn(f"lock {lease.name} was lost: {lease.lost}; {consequence}")
        if kill:
            process_tree.terminate_all(child.pid, KILL_AFTER)
        select.select([ended], [], [])
        return True
    finally:
        os.close(ended)


def _in_foreground() -> bool:
    """Return True if this process, and thus its command, receives the terminal's signals."""
    try:
        terminal = os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY)
    except OSError:
        return False
    try:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    except OSError:
        return False
    finally:
        os.close(terminal)


def _child_setup(parent: int, blocked: set[int | signal.Signals]) -> Callable[[], None]:
    """Return the function that the child process calls before it executes the command.

    The function makes the kernel send SIGTERM to the child if the parent dies. It also delivers to the child any
    terminal signals that the parent received before the fork.

    blocked: the signal mask to set for the command. Until then, terminal signals are blocked as well.
    """
    libc = ctypes.CDLL(None, use_errno=True)

    def prepare() -> None:
        libc.prctl(_PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)
        if os.getppid() != parent:  # the parent died before prctl() took effect
            os._exit(128 + signal.SIGTERM)
        pending = process_tree.pending_signals(parent)
        for number in _TERMINAL_SIGNALS:
            if signal.getsignal(number) is not signal.SIG_IGN:
                signal.signal(number, signal.SIG_DFL)
            if number in pending:
                os.kill(os.getpid(), number)  # delivered only once, even if the terminal has also sent it to the child
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)

    return prepare
