"""`guest protect`, `unprotect` and `replicate`."""

from __future__ import annotations

import click

from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value, number
from clusterd.client import UsageError
from guests.admin import standby
from guests.admin.session import Session
from guests.cli.runner import guest_id, other_node, print_result, with_session
from guests.config.jobs import schedule_for
from guests.config.protection import DEFAULT_PATIENCE, MAX_PATIENCE


@command
@guest_id
@click.option(
    "--patience",
    metavar="S",
    type=number(1, MAX_PATIENCE),
    default=DEFAULT_PATIENCE,
    help=f"survive S seconds without quorum; default: {DEFAULT_PATIENCE}",
)
@options.dry_run
@with_session
async def protect(ui: Terminal, session: Session, vmid: int, patience: int, dry_run: bool) -> None:
    """Restart a guest elsewhere if its node fails.

    Checks the votes, the watchdogs and the disks first. Without quorum, the guest
    is paused, and killed after its patience. Another node starts it 25 s later.
    """
    guest = await session.read_guest(vmid)
    result = await standby.protect(session, guest, patience, dry_run=dry_run)
    after, nodes = f"{result['restart_after_s']:g} s", " or ".join(result["nodes"])
    offer = f"offers its copy after {after}, and waits for `clusterctl guest take`"
    killed = f"Without quorum, it is paused, and killed after {result['patience_s']} s."
    restarted = f"If {guest.node} fails, {nodes} {offer if result['asks'] else f'restarts it after {after}'}."
    print_result(ui, result, killed, restarted)


@command
@guest_id
@with_session
async def unprotect(ui: Terminal, session: Session, vmid: int) -> None:
    """Do not restart a guest automatically."""
    print_result(ui, await standby.unprotect(session, vmid))


@command
@guest_id
@other_node
@click.option(
    "--every", metavar="T", type=Value(schedule_for), help="the interval, such as 30s, 15m, 2h or 1d; default: 15m"
)
@click.option("--remove", is_flag=True, help="remove the job and the copy")
@with_session
async def replicate(ui: Terminal, session: Session, vmid: int, node: str, every: str | None, remove: bool) -> None:
    """Keep a copy of a guest's disks on another node.

    Copies at once, and then by the schedule; after the first time, only the
    changed blocks.
    """
    if remove and every:
        raise UsageError("--every and --remove cannot be combined")
    if remove:
        print_result(ui, await standby.stop_replication(session, vmid, node))
    else:
        print_result(ui, await standby.replicate(session, vmid, node, every))
