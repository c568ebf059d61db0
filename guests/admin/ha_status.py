"""Reports where each HA guest runs, and where it could restart if its node failed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple

from typing_extensions import TypedDict

from clusterd.client import AsyncClient, ConfigRefused
from clusterd.paths import HA_PAUSE, STORAGES
from clusterd.text import format_size
from guests.cluster import tree
from guests.cluster.failover_nodes import RULE_FORBIDS, Candidates, find_cached_disks, read_candidates
from guests.cluster.overview import read_overview
from guests.cluster.tree import Guest
from guests.config.affinity import Rules
from guests.config.ha_pause import parse_pause
from guests.config.ha_settings import HaSettings
from guests.config.machine import parse_machine
from guests.config.storage import Storages
from guests.core.majority import find_quorum_obstacles
from guests.core.timing import MARGIN

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status


class Failover(TypedDict):
    """The outlook for an HA guest if its node fails.

    failover:       `automatic`; `manual` if it takes `guest recover`; `paused` if it waits for HA to resume; or `none`.
    failover_nodes: the nodes that could start the guest. Memory is judged for each guest on its own.
    reason:         why the failover is not automatic, or why it is pending; otherwise None.
    cannot_run_on:  node -> the reason, for the other nodes that have the guest's disks.
    """

    failover: Literal["automatic", "manual", "paused", "none"]
    failover_nodes: list[str]
    reason: str | None
    cannot_run_on: dict[str, str]


class HaGuest(Failover):
    """An HA guest. `state` is as in GuestRow."""

    id: int
    name: str
    node: str
    state: str | None
    grace_period_s: int


class HaStatus(TypedDict):
    """The state of HA. until: the Unix time at which a pause ends, or None."""

    paused: bool
    until: int | None
    guests: list[HaGuest]


class _Cluster(NamedTuple):
    """The facts that apply to all guests. storage_file: the text of storage.cfg."""

    status: Status
    candidates: Candidates
    rules: Rules
    held: set[int]
    storage_file: str
    is_paused: bool


async def read_ha_status(client: AsyncClient) -> HaStatus:
    """Return the state of HA and of each HA guest, from the nodes' latest reports. Needs no quorum."""
    pause_file = await tree.read_file(client, HA_PAUSE)
    pause = parse_pause(pause_file.text)
    cluster = _Cluster(
        status=await client.status(),
        candidates=await read_candidates(client),
        rules=await tree.read_rules(client),
        held=await tree.read_held(client),
        storage_file=(await tree.read_file(client, STORAGES)).text,
        is_paused=pause.seconds > 0,
    )

    settings = await tree.read_ha_guests(client)
    overview = await read_overview(client)
    rows = {row["id"]: row for row in overview.guests if row["id"] in settings}
    owners = {vmid: row["node"] for vmid, row in rows.items()}

    guests: list[HaGuest] = [
        {
            "id": guest.vmid,
            "name": rows[guest.vmid]["name"],
            "node": guest.node,
            "state": rows[guest.vmid]["state"],
            "grace_period_s": settings[guest.vmid].grace_period,
            **_predict(cluster, guest, settings[guest.vmid]),
        }
        for guest in await tree.read_guests(client, owners)
    ]
    until = pause.since + pause.seconds if cluster.is_paused else None
    return {"paused": cluster.is_paused, "until": until, "guests": guests}


def _predict(cluster: _Cluster, guest: Guest, settings: HaSettings) -> Failover:
    """Return what would happen to an HA guest if its node failed now."""
    storages = Storages(cluster.storage_file, guest.node)
    try:
        machine = parse_machine(guest.vmid, guest.text)
        volumes = storages.volumes(machine.disks)
    except ConfigRefused as error:
        return _impossible(error.message, {})
    local_disks = list(storages.local_volumes(machine.disks))

    # Judge each node that has the guest's disks.
    obstacles = {
        name: reported or _find_node_obstacle(cluster, name, guest.vmid, machine.memory, bool(local_disks))
        for name, reported in cluster.candidates.judge(guest, machine, storages).items()
    }
    refusals = {name: reason for name, reason in obstacles.items() if reason}
    nodes = [name for name in obstacles if name not in refusals]

    # These causes apply to all nodes.
    causes = [*_find_quorum_causes(cluster.status, guest.node), *find_cached_disks(machine, volumes)]
    if causes:
        return _impossible(causes[0], refusals)
    if local_disks and not obstacles:
        return _impossible(f"{local_disks[0]} is neither on shared storage nor replicated", refusals)
    if not nodes:
        return _impossible("no other node can run it", refusals)

    outlook: Failover = {"failover": "automatic", "failover_nodes": nodes, "reason": None, "cannot_run_on": refusals}
    if reason := _find_manual_cause(cluster, guest, settings, bool(local_disks)):
        outlook |= {"failover": "manual", "reason": reason}
    elif cluster.is_paused:
        outlook |= {"failover": "paused", "reason": "HA is paused"}
    elif not any(node["name"] == guest.node and node["online"] for node in cluster.status["nodes"]):
        wait = f"{settings.grace_period + MARGIN:g} s"
        outlook["reason"] = (
            f"{guest.node} is offline. The failover begins after {wait}, "
            "or later if the node failed during an HA pause or a planned restart"
        )
    return outlook


def _impossible(reason: str, refusals: dict[str, str]) -> Failover:
    return {"failover": "none", "failover_nodes": [], "reason": reason, "cannot_run_on": refusals}


def _find_node_obstacle(cluster: _Cluster, name: str, vmid: int, memory: int, needs_replica: bool) -> str:
    """Return why a node that reports no obstacle could not start a guest with `memory` MiB, or ""."""
    report = cluster.candidates.reports[name]
    if any(node["name"] == name and not cluster.rules[vmid].allows(node) for node in cluster.status["nodes"]):
        return RULE_FORBIDS  # the node needs a few seconds to report a new rule
    if needs_replica and vmid not in report.replicas:
        return "that node has no replica yet"
    if report.memory < memory:
        return f"only {format_size(report.memory << 20)} of memory are free"
    return ""


def _find_quorum_causes(status: Status, owner: str) -> list[str]:
    """Return why the other nodes could not act if the node `owner` failed."""
    causes = find_quorum_obstacles(status)
    for node in status["nodes"]:
        if node["name"] == owner and node["online"] and node["id"] not in status["may_fail"]["nodes"]:
            causes.append(f"if {owner} failed now, the other nodes could not continue; see `clusterctl status`")
    return causes


def _find_manual_cause(cluster: _Cluster, guest: Guest, settings: HaSettings, has_local_disks: bool) -> str | None:
    """Return why a guest that other nodes could run would not be restarted automatically, or None."""
    owner_ids = [node["id"] for node in cluster.status["nodes"] if node["name"] == guest.node]
    if has_local_disks:
        return "other nodes have only a replica of its disks"
    if guest.vmid in cluster.candidates.replica_nodes:
        return "its disks are shared, but it still has a replication job; remove that job"
    if guest.vmid in cluster.held:
        return "it is on hold after a restore; see `clusterctl guest release --help`"
    if not settings.node:
        return "it is stopped; HA applies once you start it"
    if settings.node not in owner_ids:
        return "its configuration file was moved by hand"
    return None
