"""`ha add` and `ha remove`."""

from __future__ import annotations

import click

from clusterd.cli import options
from clusterd.cli.declare import command, old_spelling
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import number
from guests.admin import ha
from guests.admin.session import Session
from guests.admin.summaries import describe_protection
from guests.cli.runner import guest_id, print_result, with_session
from guests.config.ha_settings import DEFAULT_PATIENCE, MAX_PATIENCE


@command
@guest_id
@click.option(
    "--grace-period",
    "patience",
    metavar="S",
    type=number(1, MAX_PATIENCE),
    default=DEFAULT_PATIENCE,
    help=f"seconds that it may run without quorum; default: {DEFAULT_PATIENCE}",
)
@old_spelling("--patience", "patience", metavar="S", type=number(1, MAX_PATIENCE))
@options.dry_run
@with_session
async def protect(ui: Terminal, session: Session, vmid: int, patience: int, dry_run: bool) -> None:
    """Restart a guest automatically if its node fails.

    If the guest's node has no quorum for the grace period, that node powers the
    guest off (self-fencing). Another node starts the guest 25 s later. The
    command first checks the votes, the watchdogs and the guest's disks.

    Automatic failover needs shared storage. A guest that has only a replica of
    its local disks is not restarted automatically, because its latest changes
    would be lost. Use `clusterctl guest recover` for such a guest.
    """
    guest = await session.read_guest(vmid)
    result = await ha.protect(session, guest, patience, dry_run=dry_run)
    print_result(ui, result, *describe_protection(result, guest.node))


@command
@guest_id
@with_session
async def unprotect(ui: Terminal, session: Session, vmid: int) -> None:
    """Turn HA off for a guest.

    The guest keeps running. It is no longer powered off when its node loses
    quorum, and no longer restarted automatically.
    """
    print_result(ui, await ha.unprotect(session, vmid))
