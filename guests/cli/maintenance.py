"""`maintenance on` and `off`."""

from __future__ import annotations

import click

from clusterd.cli.declare import command
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value
from clusterd.text import format_moment
from guests.admin import maintenance
from guests.admin.session import Session
from guests.cli.runner import print_result, with_session
from guests.config.maintenance import parse_length


@command
@click.option(
    "--for",
    "seconds",
    metavar="T",
    type=Value(parse_length),
    default="30m",
    help="end after T; default: 30m, at most 1d",
)
@with_session
async def on(ui: Terminal, session: Session, seconds: int) -> None:
    """Suspend the fencing and restart of guests.

    Protected guests then run on without quorum, such as while a switch reboots,
    and none is restarted automatically. Run it again to set a new end. The
    fencing of Pacemaker, DLM and sbd goes on.
    """
    result = await maintenance.turn_on(session, seconds)
    notes = (
        [f"Maintenance ends at {format_moment(end)}, or with: clusterctl maintenance off"]
        if (end := result["until"])
        else []
    )
    print_result(ui, result, *notes)


@command
@with_session
async def off(ui: Terminal, session: Session) -> None:
    """Fence and restart protected guests again."""
    print_result(ui, await maintenance.turn_off(session))
