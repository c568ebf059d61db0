"""`lock run`, `list` and `release`: manage cluster-wide locks."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import click

from clusterd.admin.lock.run import run_locked
from clusterd.cli import options
from clusterd.cli.declare import argument, command
from clusterd.cli.output import print_error
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import SECONDS, one_of
from clusterd.client import UsageError
from clusterd.text import printable

if TYPE_CHECKING:
    from clusterd.control.responses.status import LeaseReleased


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
    with ui.client() as client:
        return run_locked(client, name, words, wait=0.0 if no_wait else wait, kill=on_loss == "kill", warn=print_error)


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
