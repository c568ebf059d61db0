"""`lock run`, `list` and `release`: manage cluster-wide locks. `lock run` works like flock(1), but across all nodes.

The lock is a lease that lasts as long as its connection to the daemon. The command inherits this connection, so the
lock is held until the command has ended. If clusterctl is killed, nothing could stop the command when the lock is lost.
The kernel therefore sends SIGTERM to the command when clusterctl dies.

If the lock is lost, the next holder starts at once. The command and all its descendants are therefore stopped, unless
`--on-loss warn` was given.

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
import time
from collections.abc import Callable
from types import FrameType
from typing import TYPE_CHECKING, Any

import click

from clusterd.admin.processes import process_tree
from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.output import print_error
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import SECONDS, one_of
from clusterd.client import UsageError
from clusterd.control.codes import EXIT_STATUS
from clusterd.host import kernel
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.client.lease import Lease
    from clusterd.control.responses.status import LeaseReleased

KILL_AFTER = 5.0
"""Seconds between SIGTERM and SIGKILL for a command that has lost its lock."""
_REAP_INTERVAL = 60.0  # seconds between calls of `reap_orphans`
_FORWARDED = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
_TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT)  # Ctrl-C and Ctrl-\, sent to all foreground processes
_PR_SET_PDEATHSIG = 1  # prctl(2)


@command
@argument("name", "name of the lock, without slashes")
@argument("words", "command and its arguments, after `--`", metavar="COMMAND", nargs=-1)
@click.option("--wait", metavar="S", type=SECONDS, help="give up after S seconds (exit 124); default: never")
@click.option("--no-wait", is_flag=True, help="exit 6 immediately if the lock is taken")
@click.option(
    "--on-loss",
    metavar="HOW",
    type=one_of("kill", "warn"),
    default="kill",
    help="what to do if the lock is lost: kill (default) or warn",
)
def run(ui: Terminal, name: str, words: tuple[str, ...], wait: float | None, no_wait: bool, on_loss: str) -> int:
    """Run a command while holding a cluster-wide lock.

    Exits with the status of the command (128 + N if killed by signal N), or with 5
    if the command succeeded but the lock was lost. CLUSTERD_LOCK_TOKEN contains the
    lock's token, which increases with every holder. If the lock is lost, the
    command receives SIGTERM, and SIGKILL 5 seconds later.
    """
    if wait and no_wait:
        raise UsageError("--wait and --no-wait cannot be combined", "clusterctl lock run --help")
    text = f"{words[0]}, process {os.getpid()}"  # without arguments, because all nodes store this text on disk
    with (
        ui.client() as client,
        client.lease(name, text=text, wait=0.0 if no_wait else wait) as lease,
        process_tree.adopt_orphans(),
    ):
        return _run_holding(lease, list(words), kill=on_loss == "kill")


def _run_holding(lease: Lease, words: list[str], kill: bool) -> int:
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
            print_error(f"{words[0]}: {error.strerror or error}")
            return 127 if isinstance(error, FileNotFoundError) else 126
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        for number in early:
            _forward(child, number)
        lost = _watch(lease, child, kill)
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


def _watch(lease: Lease, child: subprocess.Popen[bytes], kill: bool) -> bool:
    """Wait until the command has ended. Return True if the lock was lost first."""
    ended = kernel.open_process(child.pid)
    try:
        while not lease.lost:
            if ended in select.select([ended, lease.fileno()], [], [], _REAP_INTERVAL)[0]:
                return bool(lease.lost)
            process_tree.reap_orphans(child.pid)
        consequence = "stopping the command" if kill else "the command continues"
        print_error(f"lock {lease.name} was lost: {lease.lost}; {consequence}")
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


@command
def list_(ui: Terminal) -> None:
    """List locks, their holders and waiting processes."""
    with ui.client() as client:
        answer = client.leases()

    def human() -> Any:
        from clusterd.cli import render

        return render.leases(answer["leases"], time.time()) if answer["leases"] else "no locks are held"

    ui.print_answer(answer, human)


@command
@argument("name", "name of the lock, as shown by `lock list`")
@options.write_timeout
@options.operation_id
def release(ui: Terminal, name: str, timeout: float, operation_id: str | None) -> None:
    """Release a lock held by another process.

    Use this if the holder hangs. The holder is notified, and the next process in
    line gets the lock immediately. Locks of dead processes, daemons and nodes are
    released automatically.
    """
    with ui.client() as client:
        row = client.release_lease(name, timeout=timeout, operation_id=operation_id)
    ui.print_answer(row, lambda: _released(row))


def _released(row: LeaseReleased) -> str:
    holder = row["holder"]
    if holder is None:
        return printable(f"{row['name']}  already released by this operation")
    text = f"{row['name']}  taken from {holder['node_name']} ({holder['text']})"
    if row["waiting"]:
        text += f"; the new holder is {row['waiting'][0]['node_name']}"
    return printable(text)
