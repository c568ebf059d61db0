"""Builds an overview of all guests from their configuration files and the nodes' reports. Needs no quorum."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, NamedTuple

from typing_extensions import TypedDict

from clusterd.client import AsyncClient, ConfigRefused, Conflict
from clusterd.host import proxmox
from clusterd.paths import REPLICATION_JOBS
from guests.cluster import reports, tree
from guests.cluster.reports import GuestState, Report
from guests.config import jobs
from guests.config.devices import NIC_KEY, VOLUME_KEY
from guests.config.editing import UNUSED_KEY
from guests.config.guest_file import is_set, memory_of
from guests.config.ha_settings import HaSettings
from guests.config.machine import parse_machine

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_PROXMOX_VALUE = "kv/version-info"  # Proxmox VE's pvestatd publishes it on each of its nodes


class ReplicaRow(TypedDict):
    """A replication job, which copies a guest's local disks to another node.

    every_s: seconds between two runs; None if the job's schedule is not supported.
    time:    Unix time of the replica's data; None if there is no replica, or if the target node has no current report.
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

    guests:  all guests, sorted by ID.
    nodes:   all nodes.
    reports: node name -> report, for each node on which clusterd-guests is running.
    """

    guests: list[GuestRow]
    nodes: list[Node]
    reports: dict[str, Report]


async def read_reports(cluster: AsyncClient) -> dict[str, Report]:
    """Return node name -> report, for each online node on which clusterd-guests is running."""
    nodes = (await cluster.nodes())["nodes"]
    values = (await cluster.values(reports.KEY))["values"]
    return reports.current_reports(values, nodes, time.time())


async def read_overview(cluster: AsyncClient) -> Overview:
    """Return all guests and nodes, as this node knows them."""
    nodes = (await cluster.nodes())["nodes"]
    online = {node["name"] for node in nodes if node["online"]}
    reported = await read_reports(cluster)
    ha_guests = await tree.read_ha_guests(cluster)
    replicas = await _read_replicas(cluster, reported)
    owners = await tree.read_owners(cluster)

    rows = []
    for guest in await tree.read_guests(cluster, owners):
        state = _state_of(guest, reported, online)
        rows.append(_to_row(guest, state, ha_guests.get(guest.vmid), replicas.get(guest.vmid, []), reported))
    return Overview(rows, nodes, reported)


async def _read_replicas(cluster: AsyncClient, reported: dict[str, Report]) -> dict[int, list[ReplicaRow]]:
    """Return VMID -> one row for each of the guest's replication jobs."""
    jobs_file = await tree.read_file(cluster, REPLICATION_JOBS)
    replicas: dict[int, list[ReplicaRow]] = {}
    for job in jobs.read_jobs(jobs_file.text):
        replica_time = reported[job.target].replicas.get(job.vmid) if job.target in reported else None
        row: ReplicaRow = {"job": job.name, "node": job.target, "every_s": job.every, "time": replica_time}
        replicas.setdefault(job.vmid, []).append(row)
    return replicas


def _to_row(
    guest: tree.Guest,
    state: GuestState,
    ha_settings: HaSettings | None,
    replicas: list[ReplicaRow],
    reported: dict[str, Report],
) -> GuestRow:
    keys = guest.keys
    obstacles = {node: report.unable[guest.vmid] for node, report in reported.items() if guest.vmid in report.unable}
    return {
        "id": guest.vmid,
        "name": keys.get("name", f"vm{guest.vmid}")[:128],
        "node": guest.node,
        "state": state.state or None,
        "peer": state.peer or None,
        "detail": state.detail or None,
        "since": state.since or None,
        "memory_mib": memory_of(keys),
        "onboot": is_set(keys, "onboot"),
        "grace_period_s": ha_settings.grace_period if ha_settings else None,
        "replicas": replicas,
        "template": is_set(keys, "template"),
        "pending": state.pending.split(),
        "addresses": state.addresses.split(),
        "cannot_run_on": obstacles,
    }


def _state_of(guest: tree.Guest, reported: dict[str, Report], online: set[str]) -> GuestState:
    """Return a guest's state as reported by its node, or by its migration target if its own node has no report.

    If neither node reports a state, the state is "" and `detail` gives the reason.
    """
    if guest.node in reported:
        return reported[guest.node].guests.get(guest.vmid, GuestState())

    for report in reported.values():
        state = report.guests.get(guest.vmid)
        if state and state.peer == guest.node:
            return state

    if guest.node in online:
        return GuestState("", detail=f"clusterd-guests is not running on {guest.node}")
    return GuestState("", detail=f"{guest.node} is offline")


def describe_state(row: GuestRow) -> str:
    """Return a guest's state in words, such as `migrating to hp2`."""
    if row["template"] and row["state"] == "stopped":
        return "template"
    if direction := {"moving": "to", "arriving": "from"}.get(row["state"] or ""):
        return f"migrating {direction} {row['peer']}"
    return row["state"] or "unknown"


async def require_own_management(cluster: AsyncClient) -> None:
    """Raise Conflict if Proxmox VE manages the guests of this cluster. Two managers could start a guest twice."""
    if reason := await find_other_manager(cluster):
        raise Conflict(reason, "use its `qm` or its web interface")


async def find_other_manager(cluster: AsyncClient) -> str:
    """Return a message if Proxmox VE runs on any node and therefore manages the guests, otherwise ""."""
    nodes = (await cluster.nodes())["nodes"]
    names = {node["name"] for node in nodes}
    values = (await cluster.values(_PROXMOX_VALUE))["values"]
    proxmox_nodes = [value["node"] for value in values if value["node"] in names]
    if proxmox_nodes or proxmox.is_installed():
        return f"Proxmox VE runs on {', '.join(proxmox_nodes) or 'this node'} and manages the guests"
    return ""


def consoles_of(guest: tree.Guest) -> list[str]:
    """Return the kinds of a VM's consoles: `screen` if it has a display, and `console` if it has a serial port."""
    try:
        machine = parse_machine(guest.vmid, guest.text)
    except ConfigRefused:  # the guest may still run with an earlier file
        return ["screen", "console"]

    kinds = []
    if machine.display:
        kinds.append("screen")
    if machine.serials:
        kinds.append("console")
    return kinds


def find_ignored(guest: tree.Guest) -> tuple[list[str], str]:
    """Return the settings of a guest that are accepted but not applied, and the error that prevents its start or ""."""
    try:
        return list(parse_machine(guest.vmid, guest.text).ignored), ""
    except ConfigRefused as error:
        return [], error.message


def describe_hardware(guest: tree.Guest, row: GuestRow) -> list[tuple[str, str]]:
    """Return labels and values for a guest's hardware, and for whatever is not as its file says."""
    keys = guest.keys
    ignored, error = find_ignored(guest)

    memory = memory_of(keys)
    vcpus = keys.get("cores", "1")
    if keys.get("sockets", "1") != "1":
        vcpus += f" x {keys['sockets']}"
    if not is_set({"kvm": "1", **keys}, "kvm"):
        vcpus += ", emulated"
    lines = [("Memory", f"{memory} MiB" if memory else "invalid"), ("vCPUs", vcpus)]

    for key, value in keys.items():
        if VOLUME_KEY.fullmatch(key) or UNUSED_KEY.fullmatch(key):
            kind = "CD/DVD" if "media=cdrom" in value else "Disk"
            lines.append((f"{kind} {key}", value))
    lines += [(f"Network {key}", value) for key, value in keys.items() if NIC_KEY.fullmatch(key)]

    notes = {
        "Addresses": ", ".join(row["addresses"]),
        "Pending changes": ", ".join(row["pending"]),
        "Not applied": ", ".join(ignored),
        "Cannot start": error,
    }
    for node, reason in row["cannot_run_on"].items():
        notes[f"Cannot run on {node}"] = reason
    lines += [(label, text) for label, text in notes.items() if text]
    return lines
