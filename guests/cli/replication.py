"""`guest replicate`."""

from __future__ import annotations

import click

from clusterd.cli.declare import command
from clusterd.cli.offer import offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value
from guests.admin import replication
from guests.admin.session import Session
from guests.cli.runner import guest_id, other_node, print_result, with_session
from guests.config.jobs import schedule_for


@offered(replication.Replicated | replication.ReplicationStopped, is_long=True)
@command
@guest_id
@other_node
@click.option(
    "--every", metavar="T", type=Value(schedule_for), help="the interval, such as 30s, 15m, 2h or 1d; default: 15m"
)
@click.option("--remove", is_flag=True, help="remove the replication job and the replica")
@with_session
async def replicate(ui: Terminal, session: Session, vmid: int, node: str, every: str | None, remove: bool) -> None:
    """Replicate a guest's disks to another node.

    The first run starts now, and copies the whole disks. Later runs follow the
    schedule, and copy only the blocks that have changed.
    """
    print_result(ui, await replication.replicate(session, vmid, node, every, remove=remove))
