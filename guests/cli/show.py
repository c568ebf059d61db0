"""`guest list`, `status` and `log`."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

import click
from typing_extensions import TypedDict

from clusterd.cli.declare import command
from clusterd.cli.offer import offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import number
from clusterd.client import NotFound
from clusterd.paths import backup_plan_path
from clusterd.text import format_age, format_size, printable
from guests.admin.affinity import list_rules
from guests.admin.backups import describe_plan
from guests.admin.session import Session
from guests.admin.summaries import describe_rule
from guests.cli.runner import guest_id, with_session
from guests.cluster import tree
from guests.cluster.overview import GuestRow, ReplicaRow, describe_hardware, describe_state, find_ignored, read_overview
from guests.config import password
from guests.config.backup_plan import parse_plan

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.text import Text


class GuestList(TypedDict):
    """The guests of all nodes."""

    guests: list[GuestRow]


class BackupSchedule(TypedDict):
    """The schedule of a guest's backups.

    every: the seconds between two backups.
    at:    the local time of one of them, as HH:MM.
    keep:  how many are kept, such as `daily=7,monthly=6`.
    """

    storage: str
    every: int
    at: str
    keep: str


class GuestDetails(GuestRow):
    """A guest with its configuration.

    path:        its configuration file, below /etc/pve.
    config:      the keys of that file. A password is masked.
    not_applied: the settings that have no effect.
    """

    path: str
    config: dict[str, str]
    not_applied: list[str]
    backups: BackupSchedule | None


class GuestLog(TypedDict):
    """The last events of a guest, and QEMU's messages, on the guest's node."""

    id: int
    node: str
    lines: list[str]


@offered(GuestList, kind="view")
@command
@with_session
async def list_guests(ui: Terminal, session: Session) -> None:
    """List the guests of all nodes."""
    await session.catch_up()
    rows = (await read_overview(session.cluster)).guests
    empty = "There are no guests. To create one, run: clusterctl guest create"
    ui.print_answer({"guests": rows}, lambda: _table(rows) if rows else empty)


@offered(GuestDetails, kind="view")
@command
@guest_id
@with_session
async def status(ui: Terminal, session: Session, vmid: int) -> None:
    """Show one guest."""
    guest = await session.read_guest(vmid)
    row = next((one for one in (await read_overview(session.cluster)).guests if one["id"] == guest.vmid), None)
    if row is None:
        raise NotFound(f"VM {guest.vmid} has just been removed")

    rules = await list_rules(session.cluster, [vmid])
    plan = None
    with suppress(ValueError):
        plan = parse_plan((await tree.read_file(session.cluster, backup_plan_path(vmid))).text)

    def human() -> RenderableType:
        from clusterd.cli.render import facts

        return facts(
            ("VM", printable(f"{row['id']} ({row['name']})")),
            ("Node", row["node"]),
            ("State", _state(row)),
            *([("On this node for", format_age(time.time() - row["since"]))] if row["since"] else []),
            *((label, printable(text)) for label, text in describe_hardware(guest, row)),
            ("Start at boot", "yes" if row["onboot"] else "no"),
            ("HA", _describe_ha(row)),
            *(("Replica", printable(_describe_replica(replica))) for replica in row["replicas"]),
            *(("Affinity", printable(describe_rule(rule))) for rule in rules),
            *([("Backups", describe_plan(plan))] if plan else []),
            ("Configuration", guest.path),
        )

    more = {"not_applied": find_ignored(guest)[0], "backups": plan and plan._asdict()}
    ui.print_answer({**row, "path": guest.path, "config": password.mask(guest.keys), **more}, human)


@offered(GuestLog, kind="query")
@command
@guest_id
@click.option(
    "-n", "--lines", metavar="N", type=number(1, 10_000), default=50, help="show the last N lines; default: 50"
)
@with_session
async def log(ui: Terminal, session: Session, vmid: int, lines: int) -> None:
    """Show a guest's events and QEMU's messages."""
    guest = await session.read_guest(vmid)
    found = await session.ask_owner(guest, "log", lines=lines)
    text = "\n".join(map(printable, found["lines"])) or f"VM {guest.vmid} has no log on {guest.node}."
    ui.print_answer({"id": guest.vmid, "node": guest.node, "lines": found["lines"]}, lambda: text)


def _table(rows: list[GuestRow]) -> RenderableType:
    from clusterd.cli.render import new_table

    left = [(name, "left") for name in ("Name", "Node", "State")]
    table = new_table(("ID", "right"), *left, ("Memory", "right"), ("Options", "left"))
    for row in rows:
        options = []
        if row["onboot"]:
            options.append("onboot")
        if row["grace_period_s"]:
            options.append("HA")
        options += [f"replica on {replica['node']}" for replica in row["replicas"]]
        if row["pending"]:
            options.append("changes pending")

        memory = format_size(row["memory_mib"] << 20) if row["memory_mib"] else "-"
        table.add_row(
            str(row["id"]), printable(row["name"]), row["node"], _state(row), memory, printable(", ".join(options))
        )
    return table


def _state(row: GuestRow) -> Text:
    from rich.text import Text

    from clusterd.cli.render import BAD, GOOD

    style = {"running": GOOD, "stopped": "", None: BAD, "undecided": BAD}.get(row["state"], "yellow")
    return Text.assemble(
        (printable(describe_state(row)), style), printable(f": {row['detail']}") if row["detail"] else ""
    )


def _describe_ha(row: GuestRow) -> str:
    if not row["grace_period_s"]:
        return "no"
    limit = "; no automatic failover, because it has only a replica" if row["replicas"] else ""
    return f"yes, with a grace period of {row['grace_period_s']} s{limit}"


def _describe_replica(replica: ReplicaRow) -> str:
    age = f"{format_age(time.time() - replica['time'])} old" if replica["time"] else "age unknown"
    return f"on {replica['node']}, {age}" + (f", every {format_age(replica['every_s'])}" if replica["every_s"] else "")
