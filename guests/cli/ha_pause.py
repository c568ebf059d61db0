"""`ha pause` and `ha resume`."""

from __future__ import annotations

import click

from clusterd.cli.declare import command
from clusterd.cli.offer import offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import Value
from clusterd.text import format_moment
from guests.admin import ha_pause
from guests.admin.session import Session
from guests.cli.runner import print_result, with_session
from guests.config.ha_pause import parse_length


@offered(ha_pause.PauseState)
@command
@click.option(
    "--for",
    "seconds",
    metavar="T",
    type=Value(parse_length),
    default="30m",
    help="resume HA after T; default: 30m, at most 1d",
)
@with_session
async def pause(ui: Terminal, session: Session, seconds: int) -> None:
    """Pause HA in the whole cluster.

    Use this before you interrupt the network, for example to reboot a switch. HA
    guests then keep running without quorum, and none is restarted automatically.
    To change the end of the pause, run the command again. Fencing by Pacemaker,
    DLM and sbd is not paused.
    """
    result = await ha_pause.pause_ha(session, seconds)
    notes = []
    if end := result["until"]:
        notes.append(f"HA resumes at {format_moment(end)}. To resume it earlier, run: clusterctl ha resume")
    print_result(ui, result, *notes)


@offered(ha_pause.PauseState)
@command
@with_session
async def resume(ui: Terminal, session: Session) -> None:
    """Resume HA after a pause."""
    print_result(ui, await ha_pause.resume_ha(session))
