"""Defines the dialogs that create, start, stop and move guests.

A guest's page links to these dialogs, and passes the guest's number in the URL parameter `ID`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from starlette.requests import Request

from clusterd.client import AsyncClient, ClientError, NotFound
from clusterd.control.responses.status import Status
from clusterd.text import plural
from clusterd.web.dialogs.dialog import Build, Choice, Dialog, Field
from clusterd.web.formats import plain_time, size
from guests.cluster import numbers
from guests.cluster.overview import GuestRow, Overview, read_overview
from guests.config.maintenance import OTHER_FENCING

if TYPE_CHECKING:
    Describe = Callable[[GuestRow, Overview], Dialog]


def _about_guest(describe: Describe) -> Callable[[Request, AsyncClient, Status], Awaitable[Dialog]]:
    """Return a function that builds a dialog for the guest in the request's URL.

    It adds the guest's number and name to the title, and links back to the guest's page by default.
    """

    async def build(request: Request, cluster: AsyncClient, _: Status) -> Dialog:
        overview, wanted = await read_overview(cluster), request.query_params.get("ID", "")
        row = next((row for row in overview.guests if str(row["id"]) == wanted), None)
        if row is None:
            raise NotFound(f"there is no guest {wanted[:20]}", "choose one on the page Guests")
        dialog = describe(row, overview)
        return replace(
            dialog,
            title=f"{dialog.title} {row['id']} ({row['name']})",
            fields=(_fixed("ID", wanted), *dialog.fields),
            back=dialog.back or f"/guests/{wanted}",
        )

    return build


def _fixed(name: str, value: str) -> Field:
    return Field(name, type="hidden", choices=(Choice(value, ""),), value=value, required=True)


def _node_field(name: str, label: str, overview: Overview, without: str = "", prefer: str = "") -> Field:
    """Return a form field for choosing a node.

    It defaults to `prefer`, or else to the node with the most free memory.
    """
    choices, reports = [], overview.reports
    for node in (node for node in overview.nodes if node["name"] != without):
        if report := reports.get(node["name"]):
            choices.append(Choice(node["name"], node["name"], f"{size(report.memory << 20)} free"))
        else:
            problem = "clusterd-guests is not running" if node["online"] else "offline"
            choices.append(Choice(node["name"], node["name"], problem=problem))
    usable = sorted(reports.keys() - {without}, key=lambda one: (one != prefer, -reports[one].memory >> 8, one))
    return Field(name, label, choices=tuple(choices), value=next(iter(usable), ""), required=True)


def _holder(row: GuestRow) -> str:
    """Return the node with the newest copy of a guest's disks, or ""."""
    return max(row["copies"], key=lambda copy: copy["time"] or 0)["node"] if row["copies"] else ""


def _simple(word: str, title: str, text: str, _: GuestRow, __: Overview, **options: bool) -> Dialog:
    return Dialog(f"guest {word}", title, text, (), title, "", previews=False, **options)  # type: ignore[arg-type]


_ROUTE = (
    Field("--network", "Network", "Such as 10.1.2.0/24. The default is on the page Options.", further=True),
    Field("--max-pause", "Longest pause in seconds", "By default 2.", further=True),
)


def _migrate(row: GuestRow, overview: Overview) -> Dialog:
    is_running = row["state"] != "stopped"
    text = "It keeps running, except for a short pause. " if is_running else ""
    target = _node_field("NODE", "To", overview, row["node"], _holder(row))
    online = (Field("--online", "Move it while it runs", type="checkbox", value="yes", required=True),) * is_running
    text += f"Its local disks are copied. If anything fails, it stays on {row['node']}."
    return Dialog("guest migrate", "Move", text, (target, *online, *_ROUTE), "Move", "", unlimited=True)


def _take(row: GuestRow, overview: Overview) -> Dialog:
    copies = [f"{copy['node']} has a copy from {plain_time(copy['time'])}." for copy in row["copies"] if copy["time"]]
    use_copy = Field("--use-copy", "Use the copy, and lose all changes since it was made", type="checkbox")
    return Dialog(
        command="guest take",
        title="Take",
        text=f"Another node becomes its owner. If {row['node']} is only cut off, the guest still runs there.",
        facts=tuple(copies),
        fields=(
            _fixed("--from", row["node"]),
            _node_field("--to", "To", overview, row["node"], _holder(row)),
            *([use_copy] if row["copies"] else []),
        ),
        promise=f"I have made sure that {row['node']} is switched off",
        button="Take",
        back="",
        dangerous=True,
    )


def _protect(row: GuestRow, _: Overview) -> Dialog:
    text = "If its node fails, another node restarts it. Without quorum, it is killed after its patience."
    patience = Field("--patience", "Patience in seconds", type="number", value=str(row["patience_s"] or 10))
    return Dialog("guest protect", "Protect", text, (patience,), "Protect", "")


def _replicate(row: GuestRow, overview: Overview) -> Dialog:
    target = _node_field("NODE", "To", overview, row["node"], _holder(row))
    usable = [choice for choice in target.choices if not choice.problem]
    absent = {copy["node"] for copy in row["copies"]} - {choice.value for choice in usable}  # its job can be removed
    fields = (
        replace(target, choices=(*usable, *(Choice(name, name, "does not report") for name in sorted(absent)))),
        Field("--every", "Interval", "Such as 30s, 15m, 2h or 1d. By default 15m."),
        *([Field("--remove", "Instead, remove the job and the copy", type="checkbox")] if row["copies"] else []),
    )
    text = "Another node keeps a copy of its local disks. After the first time, only changed blocks are sent."
    return Dialog("guest replicate", "Replicate", text, fields, "Apply", "", previews=False, unlimited=True)


def _destroy(row: GuestRow, overview: Overview) -> Dialog:
    text = "Its file, its disks and their copies are removed. That cannot be undone."
    dialog = _simple("destroy", "Destroy", text, row, overview, dangerous=True)
    return replace(dialog, back="/guests", promise="I no longer need its data")


async def _create(_: Request, cluster: AsyncClient, status: Status) -> Dialog:
    try:
        free = f"Leave it empty for the next free one, now {await numbers.next_number(cluster, reserve=False)}."
    except ClientError as error:
        free = f"None can be proposed: {error.message}."
    return Dialog(
        command="guest create",
        title="Create a guest",
        text="It has a screen and a serial console. To fill its disk from an image, use `--import` on a terminal.",
        fields=(
            Field("--name", "Name"),
            _node_field("--on", "Node", await read_overview(cluster), prefer=status["node"]["name"]),
            Field("--memory", "Memory in MiB", type="number", value="2048"),
            Field("--cores", "Processors", type="number", value="1"),
            Field("--disk", "Disk", "The storage and the size in GiB.", value="local:32"),
            Field("--cdrom", "CD", "Such as local:iso/debian.iso."),
            Field("--net", "Bridge", "Such as vmbr0. Leave it empty for no network."),
            Field("--onboot", "Start it whenever its node boots", type="checkbox"),
            Field("ID", "Number", free, type="number"),
        ),
        button="Create",
        back="/guests",
        previews=False,
    )


async def _drain(_: Request, cluster: AsyncClient, __: Status) -> Dialog:
    overview = await read_overview(cluster)
    counts = {name: sum(row["node"] == name for row in overview.guests) for name in sorted(overview.reports)}
    choices = tuple(Choice(name, name, plural(count, "guest")) for name, count in counts.items())
    text = "All its guests move to the other nodes, for example before maintenance. Running guests keep running."
    node = Field("NODE", "Node", choices=choices, required=True)
    return Dialog("guest drain", "Drain a node", text, (node, *_ROUTE), "Drain", "/guests", unlimited=True)


async def _suspend(_: Request, __: AsyncClient, ___: Status) -> Dialog:
    text = "Protected guests run on without quorum, such as while a switch reboots. None is restarted automatically."
    length = Field("--for", "For", "Such as 30m or 2h; at most 1d.", value="30m", required=True)
    facts = ("The guests of a node that fails meanwhile stay down until after that time.", f"{OTHER_FENCING}.")
    return Dialog(
        "maintenance on", "Begin maintenance", text, (length,), "Begin", "/guests", previews=False, facts=facts
    )


async def _resume(_: Request, __: AsyncClient, ___: Status) -> Dialog:
    text = "Protected guests are fenced and restarted again."
    return Dialog("maintenance off", "End maintenance", text, (), "End", "/guests", previews=False)


_ABOUT_GUEST: dict[str, Describe] = {
    "start": partial(_simple, "start", "Start", "It starts on the node that owns it."),
    "shutdown": partial(_simple, "shutdown", "Shut down", "This presses its power button.", needs_quorum=False),
    "stop": partial(_simple, "stop", "Stop", "This is like pulling the plug.", dangerous=True, needs_quorum=False),
    "reset": partial(_simple, "reset", "Reset", "It loses what it has not saved.", dangerous=True, needs_quorum=False),
    "migrate": _migrate,
    "take": _take,
    "protect": _protect,
    "unprotect": partial(_simple, "unprotect", "Unprotect", "It then runs without quorum, and is not restarted."),
    "replicate": _replicate,
    "destroy": _destroy,
}
DIALOGS: Final[dict[str, Build]] = {
    **{f"guest-{word}": _about_guest(describe) for word, describe in _ABOUT_GUEST.items()},
    "guest-create": _create,
    "guest-drain": _drain,
    "maintenance-on": _suspend,
    "maintenance-off": _resume,
}
