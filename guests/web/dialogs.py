"""Defines the dialogs that create, start, stop and migrate guests.

A guest's page links to these dialogs, and passes the guest's ID in the URL parameter `ID`.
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
from clusterd.web.dialogs.plain import plain_dialog
from clusterd.web.formats import plain_time, size
from guests.cluster import vmids
from guests.cluster.overview import GuestRow, Overview, read_overview
from guests.config.ha_pause import OTHER_FENCING

if TYPE_CHECKING:
    Describe = Callable[[GuestRow, Overview], Dialog]


def _about_guest(describe: Describe | str) -> Callable[[Request, AsyncClient, Status], Awaitable[Dialog]]:
    """Return a function that builds a dialog for the guest in the request's URL.

    It adds the guest's ID and name to the title, and links back to the guest's page by default.

    describe: builds the rest of the dialog. For a plain form, it is the name of the command.
    """

    async def build(request: Request, cluster: AsyncClient, status: Status) -> Dialog:
        overview = await read_overview(cluster)
        wanted = request.query_params.get("ID", "")
        row = next((row for row in overview.guests if str(row["id"]) == wanted), None)
        if row is None:
            raise NotFound(f"there is no guest {wanted[:20]}", "choose one on the Guests page")
        dialog = _plain(describe, status) if isinstance(describe, str) else describe(row, overview)
        return replace(
            dialog,
            title=f"VM {row['id']} ({row['name']}): {dialog.title}",
            fields=(_fixed("ID", wanted), *dialog.fields),
            back=dialog.back or f"/guests/{wanted}",
        )

    return build


def _plain(command: str, status: Status) -> Dialog:
    dialog = plain_dialog(command, status)
    return replace(dialog, fields=tuple(field for field in dialog.fields if field.name != "ID"), back="")


def _fixed(name: str, value: str) -> Field:
    return Field(name, type="hidden", choices=(Choice(value, ""),), value=value, required=True)


def _node_field(name: str, label: str, overview: Overview, without: str = "", prefer: str = "") -> Field:
    """Return a form field for choosing a node.

    It defaults to `prefer`, or else to the node with the most free memory.
    """
    reports = overview.reports
    choices = []
    for node in overview.nodes:
        if node["name"] == without:
            continue
        if report := reports.get(node["name"]):
            choices.append(Choice(node["name"], node["name"], f"{size(report.memory << 20)} free"))
        else:
            problem = "clusterd-guests is not running" if node["online"] else "offline"
            choices.append(Choice(node["name"], node["name"], problem=problem))

    usable = sorted(reports.keys() - {without}, key=lambda other: (other != prefer, -reports[other].memory >> 8, other))
    return Field(name, label, choices=tuple(choices), value=next(iter(usable), ""), required=True)


def _replica_node(row: GuestRow) -> str:
    """Return the node with the newest replica of a guest's disks, or ""."""
    return max(row["replicas"], key=lambda replica: replica["time"] or 0)["node"] if row["replicas"] else ""


def _simple(command: str, title: str, text: str, _: GuestRow, __: Overview, **options: bool) -> Dialog:
    return Dialog(command, title, text, (), title, "", previews=False, **options)  # type: ignore[arg-type]


_ROUTE = (
    Field("--network", "Network", "Such as 10.1.2.0/24. The default is set on the Options page.", further=True),
    Field("--max-pause", "Longest pause in seconds", "Default: 2.", further=True),
)


def _migrate(row: GuestRow, overview: Overview) -> Dialog:
    is_running = row["state"] != "stopped"
    text = "The VM keeps running, except for a short pause. " if is_running else ""
    text += f"Local disks are copied too. If anything fails, the VM stays on {row['node']}."

    fields = [_node_field("NODE", "To", overview, row["node"], _replica_node(row))]
    if is_running:
        label = "Migrate it while it runs (live migration)"
        fields.append(Field("--online", label, type="checkbox", value="yes", required=True))
    return Dialog("guest migrate", "Migrate", text, (*fields, *_ROUTE), "Migrate", "")


def _recover(row: GuestRow, overview: Overview) -> Dialog:
    replicas = [
        f"{replica['node']} has a replica from {plain_time(replica['time'])}."
        for replica in row["replicas"]
        if replica["time"]
    ]
    use_replica = Field(
        "--use-replica", "Use the replica, and lose all changes that are newer than it", type="checkbox"
    )
    return Dialog(
        command="guest recover",
        title="Recover",
        text=f"The VM is assigned to another node. If {row['node']} only lost its network, the VM still runs there.",
        facts=tuple(replicas),
        fields=(
            _fixed("--from", row["node"]),
            _node_field("--to", "To", overview, row["node"], _replica_node(row)),
            *([use_replica] if row["replicas"] else []),
        ),
        promise=f"I have made sure that {row['node']} is powered off",
        button="Recover",
        back="",
        dangerous=True,
    )


def _add_to_ha(row: GuestRow, _: Overview) -> Dialog:
    text = "If the VM's node fails, another node restarts the VM. This needs shared storage."
    facts = ["If its node has no quorum for the grace period, the VM is powered off."]
    if row["replicas"]:
        facts.insert(0, "This VM has only a replica on other nodes, so it is not restarted automatically. Use Recover.")
    grace_period = Field(
        "--grace-period", "Grace period in seconds", type="number", value=str(row["grace_period_s"] or 10)
    )
    return Dialog("ha add", "Add to HA", text, (grace_period,), "Add to HA", "", facts=tuple(facts))


def _replicate(row: GuestRow, overview: Overview) -> Dialog:
    target = _node_field("NODE", "To", overview, row["node"], _replica_node(row))
    usable = [choice for choice in target.choices if not choice.problem]

    # An unavailable node that has a replica stays on the list, so that its job can be removed.
    replica_nodes = {replica["node"] for replica in row["replicas"]}
    absent = replica_nodes - {choice.value for choice in usable}
    unavailable = [Choice(name, name, "unavailable") for name in sorted(absent)]

    fields = [
        replace(target, choices=(*usable, *unavailable)),
        Field("--every", "Interval", "Such as 30s, 15m, 2h or 1d. Default: 15m."),
    ]
    if row["replicas"]:
        fields.append(Field("--remove", "Remove the replication job and the replica instead", type="checkbox"))

    text = "Another node keeps a replica of the VM's local disks. After the first run, only changed blocks are sent."
    return Dialog("guest replicate", "Replicate", text, tuple(fields), "Apply", "", previews=False)


def _destroy(row: GuestRow, overview: Overview) -> Dialog:
    text = "This removes the VM's configuration, disks and replicas. It cannot be undone."
    dialog = _simple("guest destroy", "Destroy", text, row, overview, dangerous=True)
    return replace(dialog, back="/guests", promise="I no longer need its data")


async def _create(_: Request, cluster: AsyncClient, status: Status) -> Dialog:
    try:
        free = f"Leave it empty for the next free one, now {await vmids.next_vmid(cluster, reserve=False)}."
    except ClientError as error:
        free = f"No free ID was found: {error.message}."
    return Dialog(
        command="guest create",
        title="Create a VM",
        text="The VM gets a console and a serial console. To import a disk image, use `--import` on the command line.",
        fields=(
            Field("--name", "Name"),
            _node_field("--on", "Node", await read_overview(cluster), prefer=status["node"]["name"]),
            Field("--memory", "Memory in MiB", type="number", value="2048"),
            Field("--cores", "vCPUs", type="number", value="1"),
            Field("--disk", "Disk", "The storage and the size in GiB.", value="local:32"),
            Field("--cdrom", "ISO image", "Such as local:iso/debian.iso."),
            Field("--net", "Bridge", "Such as vmbr0. Leave it empty for no network."),
            Field("--onboot", "Start it whenever its node boots", type="checkbox"),
            Field("ID", "VM ID", free, type="number"),
        ),
        button="Create",
        back="/guests",
        previews=False,
    )


async def _drain(_: Request, cluster: AsyncClient, __: Status) -> Dialog:
    overview = await read_overview(cluster)
    counts = {name: sum(row["node"] == name for row in overview.guests) for name in sorted(overview.reports)}
    choices = tuple(Choice(name, name, plural(count, "guest")) for name, count in counts.items())
    text = "This migrates all of the node's guests to other nodes. Running VMs keep running (live migration)."
    node = Field("NODE", "Node", choices=choices, required=True)
    return Dialog("guest drain", "Drain a node", text, (node, *_ROUTE), "Drain", "/guests")


async def _pause(_: Request, __: AsyncClient, ___: Status) -> Dialog:
    text = "This affects the whole cluster. HA guests keep running without quorum, and none is restarted automatically."
    length = Field("--for", "Duration", "Such as 30m or 2h; at most 1d.", value="30m", required=True)
    facts = (
        "If a node fails during the pause, its guests stay down until after the planned end of the pause.",
        f"{OTHER_FENCING}.",
    )
    return Dialog("ha pause", "Pause HA", text, (length,), "Pause HA", "/guests", previews=False, facts=facts)


async def _resume(_: Request, __: AsyncClient, ___: Status) -> Dialog:
    text = "HA guests are fenced again when their node loses quorum, and restarted when it fails."
    return Dialog("ha resume", "Resume HA", text, (), "Resume HA", "/guests", previews=False)


_ABOUT_GUEST: dict[str, Describe | str] = {
    "guest-start": partial(_simple, "guest start", "Start", "The VM starts on the node that owns it."),
    "guest-shutdown": partial(
        _simple, "guest shutdown", "Shut down", "This asks the VM to shut down cleanly.", needs_quorum=False
    ),
    "guest-stop": partial(
        _simple,
        "guest stop",
        "Stop",
        "This powers the VM off at once. Unsaved data is lost.",
        dangerous=True,
        needs_quorum=False,
    ),
    "guest-reset": partial(
        _simple,
        "guest reset",
        "Reset",
        "This resets the VM at once. Unsaved data is lost.",
        dangerous=True,
        needs_quorum=False,
    ),
    "guest-migrate": _migrate,
    "guest-recover": _recover,
    "ha-add": _add_to_ha,
    "ha-remove": partial(
        _simple, "ha remove", "Remove from HA", "The VM is no longer fenced or restarted automatically."
    ),
    "guest-replicate": _replicate,
    "guest-destroy": _destroy,
    **{f"guest-{verb}": f"guest {verb}" for verb in ("set", "resize", "clone", "backup")},
}
DIALOGS: Final[dict[str, Build]] = {
    **{name: _about_guest(describe) for name, describe in _ABOUT_GUEST.items()},
    "guest-create": _create,
    "guest-drain": _drain,
    "ha-pause": _pause,
    "ha-resume": _resume,
}
