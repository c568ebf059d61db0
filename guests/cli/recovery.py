"""`guest recover`."""

from __future__ import annotations

import time

import click

from clusterd.cli import options
from clusterd.cli.declare import command, old_spelling
from clusterd.cli.offer import Confirmation, offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER
from clusterd.text import format_age
from guests.admin import recovery
from guests.admin.migration import Unchanged
from guests.admin.recovery import RecoveryRisks
from guests.admin.session import Session
from guests.admin.summaries import describe_recovery
from guests.cli.runner import ask_user, guest_id, print_result, start_command, with_session

_IS_OFF = Confirmation("node_is_off", "confirm that the failed node is powered off")


@offered(
    recovery.Recovered | Unchanged,
    is_long=True,
    confirmation=_IS_OFF,
)
@command
@guest_id
@click.option("--from", "source", metavar="NODE", type=MEMBER, required=True, help="the failed node")
@click.option("--to", metavar="NODE", type=MEMBER, help="default: the node with the newest replica, or this one")
@click.option("-y", "--yes", is_flag=True, help="confirm that the node is powered off")
@click.option("--use-replica", is_flag=True, help="confirm that changes newer than the replica are lost")
@old_spelling("--use-copy", "use_replica", is_flag=True)
@options.dry_run
@with_session
async def recover(
    ui: Terminal,
    session: Session,
    vmid: int,
    source: str,
    to: str | None,
    yes: bool,
    use_replica: bool,
    dry_run: bool,
) -> None:
    """Recover a guest from a failed node.

    This assigns the guest to another node. First make sure that the failed node
    is powered off: a node that has only lost its network still runs its guests.
    """
    notes = []

    async def confirm(risks: RecoveryRisks) -> None:
        if not risks.fenced:
            await ask_user(session, f"Is {source} powered off?", yes)
        if risks.replica_time:
            age = format_age(time.time() - risks.replica_time)
            await ask_user(session, f"Use the replica, which is {age} old?", use_replica, "--use-replica")
        notes.append(describe_recovery(risks, start_command(ui, vmid)))

    result = await recovery.recover(session, vmid, source, to or None, confirm, dry_run=dry_run)
    print_result(ui, result, *notes)
