"""`ha status`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from clusterd.cli.declare import command
from clusterd.cli.offer import offered
from clusterd.cli.terminal import Terminal
from clusterd.text import format_moment, join_first, printable
from guests.admin.ha_status import HaGuest, HaStatus, read_ha_status
from guests.admin.session import Session
from guests.cli.runner import with_session

if TYPE_CHECKING:
    from rich.console import RenderableType

_STATES = {None: "unknown", "moving": "migrating", "arriving": "migrating"}
_HEADINGS = ("Name", "Node", "State", "Grace", "Failover", "Can restart on")


@offered(HaStatus, kind="view")
@command
@with_session
async def status(ui: Terminal, session: Session) -> None:
    """Show the HA guests, and where each could restart.

    The column Failover says what happens if the guest's node fails: `automatic`,
    `manual` (with `guest recover`), `paused` or `none`. The answer is based on
    the nodes' reports, which can be up to a minute old.
    """
    await session.catch_up()
    ha_status = await read_ha_status(session.cluster)
    ui.print_answer(ha_status, lambda: _render(ha_status))


def _render(ha_status: HaStatus) -> RenderableType:
    from rich.console import Group
    from rich.text import Text

    from clusterd.cli.render import BAD, GOOD, new_table

    headline = Text("HA is active.")
    if ha_status["until"] is not None:
        end = format_moment(ha_status["until"])
        headline = Text(f"HA is paused until {end}. To resume it now, run: clusterctl ha resume", "yellow")
    if not ha_status["guests"]:
        empty = Text("There are no HA guests. To add one, run: clusterctl ha add ID")
        return Group(headline, empty) if ha_status["paused"] else empty

    styles = {"automatic": GOOD, "manual": "yellow", "paused": "yellow", "none": BAD}
    table = new_table(("ID", "right"), *((heading, "left") for heading in _HEADINGS))
    for guest in ha_status["guests"]:
        table.add_row(
            str(guest["id"]),
            Text(printable(guest["name"])),
            guest["node"],
            Text(printable(_STATES.get(guest["state"]) or str(guest["state"]))),
            f"{guest['grace_period_s']} s",
            Text(guest["failover"], styles[guest["failover"]]),
            join_first(guest["failover_nodes"], 4) or "-",
        )
    notes = [Text(printable(line)) for guest in ha_status["guests"] for line in _explain(guest)]
    return Group(headline, "", table, "", *notes) if notes else Group(headline, "", table)


def _explain(guest: HaGuest) -> Iterator[str]:
    if guest["failover"] == "none":
        yield f"VM {guest['id']} cannot fail over: {guest['reason']}"
    elif guest["failover"] == "manual":
        yield f"VM {guest['id']} is not restarted automatically: {guest['reason']}"
    elif guest["failover"] == "automatic" and guest["reason"]:
        yield f"VM {guest['id']} is waiting for its failover: {guest['reason']}"
    for node, reason in guest["cannot_run_on"].items():
        yield f"VM {guest['id']} cannot restart on {node}: {reason}"
