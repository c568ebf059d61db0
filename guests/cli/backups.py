"""`guest backup`, `backups` and `restore`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
from typing_extensions import TypedDict

from clusterd.cli.declare import argument, command
from clusterd.cli.offer import Values, offered
from clusterd.cli.terminal import Terminal
from clusterd.cli.values import MEMBER, Value, number
from clusterd.client import UsageError
from clusterd.text import format_moment, format_size, join_names, parse_duration, printable
from guests.admin import backups
from guests.admin.create import Created
from guests.admin.session import Session
from guests.admin.summaries import describe_start
from guests.cli.create import new_id
from guests.cli.runner import guest_id, print_result, start_command, with_session
from guests.config.backup_plan import DEFAULT_KEEP, DEFAULT_TIME, BackupPlan, parse_keep, parse_time

if TYPE_CHECKING:
    from rich.console import RenderableType


class BackupList(TypedDict):
    """The backups that the nodes can read. warnings: a sentence for each node or storage that could not be asked."""

    backups: list[backups.BackupRow]
    warnings: list[str]


def _check_schedule(values: Values) -> None:
    hint = "see `clusterctl guest backup --help`"
    if values["remove"] and (values["storage"] or values["every"]):
        raise UsageError("--remove takes no storage or --every", hint, parameter="remove")
    if (values["at"] or values["keep"]) and not values["every"]:
        raise UsageError("--at and --keep need --every", hint, parameter="every")


@offered(backups.BackedUp | backups.Unscheduled, is_long=True, check=_check_schedule)
@command
@guest_id
@argument("storage", "a directory storage; default: local", required=False)
@click.option("--every", metavar="T", type=Value(parse_duration), help="repeat at this interval, such as 6h, 1d or 7d")
@click.option(
    "--at", metavar="HH:MM", type=Value(parse_time), help=f"start the interval at this time; default: {DEFAULT_TIME}"
)
@click.option(
    "--keep",
    metavar="N",
    type=Value(lambda text: parse_keep(text) and text),
    help=f"retention, such as daily=7,monthly=6; default: the last {DEFAULT_KEEP}",
)
@click.option("--remove", is_flag=True, help="remove the schedule, but keep the backups")
@with_session
async def backup(
    ui: Terminal,
    session: Session,
    vmid: int,
    storage: str | None,
    every: float | None,
    at: str | None,
    keep: str | None,
    remove: bool,
) -> None:
    """Back up a guest, even while it runs.

    With --every, the backup is repeated on a schedule. Only scheduled backups
    are deleted automatically.
    """
    _check_schedule({"storage": storage, "every": every, "at": at, "keep": keep, "remove": remove})
    if remove:
        print_result(ui, await backups.unschedule(session, vmid))
        return
    plan = BackupPlan(storage or "local", int(every), at or DEFAULT_TIME, keep or DEFAULT_KEEP) if every else None
    print_result(ui, await backups.back_up(session, vmid, storage or "local", plan))


@offered(BackupList, kind="query")
@command
@argument("vmid", "list only the backups of this guest", number(1, (1 << 32) - 1), metavar="ID", required=False)
@with_session
async def list_backups(ui: Terminal, session: Session, vmid: int | None) -> None:
    """List the backups of guests."""
    rows = await backups.list_backups(session, vmid)

    def table() -> RenderableType:
        from clusterd.cli.render import new_table

        shown = new_table(("Backup", "left"), ("Name", "left"), ("Time", "left"), ("Size", "right"), ("On", "left"))
        for row in rows:
            size = "damaged" if row["bytes"] is None else format_size(row["bytes"])
            nodes = join_names(row["nodes"], ", ")
            shown.add_row(row["backup"], printable(row["name"] or "-"), format_moment(row["time"]), size, nodes)
        return shown

    empty = f"There are no backups. To make one, run: clusterctl guest backup {vmid or 'ID'}"
    ui.print_answer({"backups": rows, "warnings": ui.warnings}, lambda: table() if rows else empty)


@offered(Created, is_long=True)
@command
@argument("backup", "its name from `guest backups`")
@new_id
@click.option("--on", metavar="NODE", type=MEMBER, help="restore it on this node")
@click.option("--storage", metavar="NAME", help="the storage for its disks; default: the original one")
@with_session
async def restore(
    ui: Terminal, session: Session, backup: str, new: int | None, on: str | None, storage: str | None
) -> None:
    """Restore a backup as a new guest.

    The backup is verified first, and no guest is overwritten. If the original
    guest still exists, the new one gets new MAC addresses and a new UUID.

    The command shows the settings that reach beyond the guest, such as its
    bridges. Check them before you start it. onboot is not restored.
    """
    result = await backups.restore(session, backup, new, on, storage)
    print_result(ui, result, describe_start(start_command(ui, result["id"])))
