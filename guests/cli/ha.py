"""`ha add` and `ha remove`."""

from __future__ import annotations

import click

from clusterd.cli import options
from clusterd.cli.declare import command, old_spelling
from clusterd.cli.offer import offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import number
from guests.admin import ha
from guests.admin.session import Session
from guests.admin.summaries import describe_ha
from guests.cli.runner import guest_id, print_result, with_session
from guests.config.ha_settings import DEFAULT_GRACE_PERIOD, MAX_GRACE_PERIOD


@offered(ha.HaAdded)
@command
@guest_id
@click.option(
    "--grace-period",
    metavar="S",
    type=number(1, MAX_GRACE_PERIOD),
    default=DEFAULT_GRACE_PERIOD,
    help=f"power it off after S seconds without quorum; default: {DEFAULT_GRACE_PERIOD}",
)
@old_spelling("--patience", "grace_period", metavar="S", type=number(1, MAX_GRACE_PERIOD))
@options.dry_run
@with_session
async def add_to_ha(ui: Terminal, session: Session, vmid: int, grace_period: int, dry_run: bool) -> None:
    """Restart a guest automatically if its node fails.

    If the guest's node has no quorum for the grace period, that node powers the
    guest off (self-fencing). Another node starts the guest 25 s later. The
    command first checks the votes, the watchdogs and the guest's disks.

    Automatic failover needs shared storage. A guest that has only a replica of
    its local disks is not restarted automatically, because its latest changes
    would be lost. Use `clusterctl guest recover` for such a guest.
    """
    guest = await session.read_guest(vmid)
    result = await ha.add_to_ha(session, guest, grace_period, dry_run=dry_run)
    print_result(ui, result, *describe_ha(result, guest.node))


@offered(ha.HaRemoved)
@command
@guest_id
@with_session
async def remove_from_ha(ui: Terminal, session: Session, vmid: int) -> None:
    """Turn HA off for a guest.

    The guest keeps running. It is no longer powered off when its node loses
    quorum, and no longer restarted automatically.
    """
    print_result(ui, await ha.remove_from_ha(session, vmid))
