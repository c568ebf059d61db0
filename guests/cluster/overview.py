"""Builds an overview of all guests from their configuration files and the nodes' reports. Needs no quorum."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, NamedTuple, TypedDict

from clusterd.client import AsyncClient, ConfigRefused, Conflict
from clusterd.host import proxmox
from clusterd.paths import REPLICATION_JOBS
from guests.cluster import reports, tree
from guests.cluster.reports import GuestState, Report
from guests.config import jobs
from guests.config.devices import NIC_KEY, VOLUME_KEY
from guests.config.editing import UNUSED_KEY
from guests.config.guest_file import is_set, memory_of
from guests.config.machine import parse_machine

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_PROXMOX_VALUE = "kv/version-info"  # Proxmox VE's pvestatd publishes it on each of its nodes


class ReplicaRow(TypedDict):
    """A replication job, which copies a guest's local disks to another node.

    every_s: seconds between two runs; None if the job's schedule is not supported.
    time:    Unix time of the copied snapshot; None if there is no copy, or if the target node has no current report.
    """

    job: str
    node: str
    every_s: int | None
    time: int | None


class GuestRow(TypedDict):
    """A guest, as `clusterctl guest list --json` prints it.

    state:      see guests/cluster/reports.py; None if the guest's node is offline or clusterd-guests is down there.
    peer:       the other node of a migration.
    detail:     the progress of an operation, or the reason for the state.
    since:      Unix time at which the guest started on its node.
    pending:    the keys of its file that take effect at its next start.
    addresses:  some of its IP addresses, if its agent reports them.

    grace_period_s: the seconds without a majority after which the guest is fenced; None unless it is an HA guest.
    cannot_run_on:  node -> the reason. Only known if the guest has HA, a replica or an affinity rule.
    """

    id: int
    name: str
    node: str
    state: str | None
    peer: str | None
    detail: str | None
    since: int | None
    memory_mib: int | None
    onboot: bool
    grace_period_s: int | None
    replicas: list[ReplicaRow]
    template: bool
    pending: list[str]
    addresses: list[str]
    cannot_run_on: dict[str, str]


class Overview(NamedTuple):
    """An overview of the cluster's guests.

    guests:  all guests, sorted by number.
    nodes:   all nodes.
    reports: node name -> report, for each node on which clusterd-guests is running.
    """

    guests: list[GuestRow]
    nodes: list[Node]
    reports: dict[str, Report]


async def read_reports(cluster: AsyncClient) -> dict[str, Report]:
    nodes = (await cluster.nodes())["nodes"]
    return reports.current_reports((await cluster.values(reports.KEY))["values"], nodes, time.time())


async def read_overview(cluster: AsyncClient) -> Overview:
    nodes, reported = (await cluster.nodes())["nodes"], await read_reports(cluster)
    online = {node["name"] for node in nodes if node["online"]}
    ha_guests = await tree.read_ha_guests(cluster)
    replicas: dict[int, list[ReplicaRow]] = {}
    for job in jobs.read_jobs((await tree.read_file(cluster, REPLICATION_JOBS)).text):
        made = reported[job.target].replicas.get(job.vmid) if job.target in reported else None
        replicas.setdefault(job.vmid, []).append(
            {"job": job.name, "node": job.target, "every_s": job.every, "time": made}
        )
    rows: list[GuestRow] = []
    for guest in await tree.read_guests(cluster, await tree.read_owners(cluster)):
        keys, state = guest.keys, _state_of(guest, reported, online)
        rows.append(
            {
                "id": guest.vmid,
                "name": keys.get("name", f"vm{guest.vmid}")[:128],
                "node": guest.node,
                "state": state.state or None,
                "peer": state.peer or None,
                "detail": state.detail or None,
                "since": state.since or None,
                "memory_mib": memory_of(keys),
                "onboot": is_set(keys, "onboot"),
                "grace_period_s": ha_guests[guest.vmid].grace_period if guest.vmid in ha_guests else None,
                "replicas": replicas.get(guest.vmid, []),
                "template": is_set(keys, "template"),
                "pending": state.pending.split(),
                "addresses": state.addresses.split(),
                "cannot_run_on": {
                    name: one.unable[guest.vmid] for name, one in reported.items() if guest.vmid in one.unable
                },
            }
        )
    return Overview(rows, nodes, reported)


def _state_of(guest: tree.Guest, reported: dict[str, Report], online: set[str]) -> GuestState:
    """Return a guest's state as reported by its node, or by its migration target if its own node has no report.

    If neither node reports a state, the state is "" and `detail` gives the reason.
    """
    if guest.node in reported:
        return reported[guest.node].guests.get(guest.vmid, GuestState())
    for report in reported.values():
        if (state := report.guests.get(guest.vmid)) and state.peer == guest.node:
            return state
    why = f"clusterd-guests is not running on {guest.node}" if guest.node in online else f"{guest.node} is offline"
    return GuestState("", detail=why)


def describe_state(row: GuestRow) -> str:
    """Return a guest's state in words, such as `migrating to hp2`."""
    if row["template"] and row["state"] == "stopped":
        return "template"
    word = {"moving": "to", "arriving": "from"}.get(row["state"] or "")
    return f"migrating {word} {row['peer']}" if word else row["state"] or "unknown"


async def require_own_management(cluster: AsyncClient) -> None:
    """Raise Conflict if Proxmox VE manages the guests of this cluster. Two managers could start a guest twice."""
    if reason := await find_other_manager(cluster):
        raise Conflict(reason, "use its `qm` or its web interface")


async def find_other_manager(cluster: AsyncClient) -> str:
    """Return a message if Proxmox VE runs on any node and therefore manages the guests, otherwise ""."""
    names = {node["name"] for node in (await cluster.nodes())["nodes"]}
    managed = [value["node"] for value in (await cluster.values(_PROXMOX_VALUE))["values"] if value["node"] in names]
    if managed or proxmox.is_installed():
        return f"Proxmox VE runs on {', '.join(managed) or 'this node'} and manages the guests"
    return ""


def consoles_of(guest: tree.Guest) -> list[str]:
    """Return `screen` if a guest's file gives it one, and `console` if it has a serial port."""
    try:
        machine = parse_machine(guest.vmid, guest.text)
    except ConfigRefused:  # the guest may still run with an earlier file
        return ["screen", "console"]
    return [kind for kind, has in (("screen", machine.display), ("console", machine.serials)) if has]


def find_ignored(guest: tree.Guest) -> tuple[list[str], str]:
    """Return the settings of a guest that are accepted but not applied, and the error that prevents its start or ""."""
    try:
        return list(parse_machine(guest.vmid, guest.text).ignored), ""
    except ConfigRefused as error:
        return [], error.message


def describe_hardware(guest: tree.Guest, row: GuestRow) -> list[tuple[str, str]]:
    """Return labels and values for a guest's hardware, and for whatever is not as its file says."""
    keys, (ignored, error) = guest.keys, find_ignored(guest)
    notes = {
        "Addresses": ", ".join(row["addresses"]),
        "Pending changes": ", ".join(row["pending"]),
        "Not applied": ", ".join(ignored),
        "Cannot start": error,
        **{f"Cannot run on {name}": reason for name, reason in row["cannot_run_on"].items()},
    }
    memory = memory_of(keys)
    processors = keys.get("cores", "1") + (f" x {keys['sockets']}" if keys.get("sockets", "1") != "1" else "")
    return [
        ("Memory", f"{memory} MiB" if memory else "invalid"),
        ("vCPUs", processors + ("" if is_set({"kvm": "1", **keys}, "kvm") else ", emulated")),
        *(
            (f"{'CD/DVD' if 'media=cdrom' in value else 'Disk'} {key}", value)
            for key, value in keys.items()
            if VOLUME_KEY.fullmatch(key) or UNUSED_KEY.fullmatch(key)
        ),
        *((f"Network {key}", value) for key, value in keys.items() if NIC_KEY.fullmatch(key)),
        *((label, text) for label, text in notes.items() if text),
    ]
