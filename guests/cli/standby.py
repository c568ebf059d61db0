"""`guest protect`, `unprotect` and `replicate`."""

from __future__ import annotations

import click

from clusterd.cli import options
from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value, number
from guests.admin import standby
from guests.admin.session import Session
from guests.admin.summaries import describe_protection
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
    runs on, and is killed after its patience. Another node starts it 25 s later.
    """
    guest = await session.read_guest(vmid)
    result = await standby.protect(session, guest, patience, dry_run=dry_run)
    print_result(ui, result, *describe_protection(result, guest.node))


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
    print_result(ui, await standby.replicate(session, vmid, node, every, remove=remove))
