"""Recovers a guest from an offline node: on request, or automatically if it is an HA guest (failover)."""

from __future__ import annotations

import asyncio
import math
import time
from typing import NamedTuple

from clusterd.client import Conflict, Failed
from clusterd.paths import REPLICATION_JOBS
from guests.cluster import tree
from guests.cluster.tree import Guest
from guests.config import jobs
from guests.config.ha_settings import HaSettings, ha_settings_path
from guests.config.machine import Machine, parse_machine
from guests.config.storage import Storages, Volume
from guests.core.majority import majority_ring
from guests.core.timing import longest_run
from guests.fencing.fencer import boot_time
from guests.service.activity import Activity, Answer, Caller
from guests.service.ha.fencer_control import start_fencer
from guests.service.ha.planned_work import read_plans
from guests.service.host import Host, require_memory
from guests.service.lifecycle.power import start_guest
from guests.service.migration.incoming import Arrival, check_machine, finish_arrival, require_cleaned_up
from guests.service.replication.replica_store import Replica

_BOOT_TIME = 300.0  # seconds after which a restarted guest has taken the memory that it needs


class _Orphan(NamedTuple):
    """A guest whose node is offline, and which this node could run.

    local:   disk key -> volume, for the disks that are not on shared storage.
    replica: this node's replica of those disks, or None.
    wait:    seconds until the old node is certain to have killed the guest; infinity if that is never certain.
    """

    guest: Guest
    machine: Machine
    storages: Storages
    local: dict[str, Volume]
    replica: Replica | None
    ha_settings: HaSettings | None
    wait: float


async def recover(host: Host, caller: Caller, vmid: int, node: str, confirmed: tuple[int, str] | None) -> Answer:
    """Check whether this node can recover a guest from the offline `node`, and do so if the user has confirmed.

    confirmed: None to run only the checks. To recover the guest, pass the `confirm` value that such a check returned.
    """
    async with host.occupy(vmid, f"it is being recovered from {node}", caller) as activity:
        orphan = await _examine(host, vmid)
        guest = orphan.guest
        replica = orphan.replica
        if guest.node != node:
            raise Conflict(f"VM {vmid} belongs to {guest.node}, not to {node}")
        if 0 < orphan.wait < math.inf:
            seconds = math.ceil(orphan.wait)
            text = f"VM {vmid} is an HA guest, and {node} may still be running it for another {seconds} s"
            sooner = f"if {node} is powered off, `clusterctl fs rm {ha_settings_path(vmid)}` turns HA off for the VM"
            raise Conflict(text, f"wait until then; {sooner}")

        confirm = (guest.revision, replica.generation if replica else "")
        if confirmed is not None:
            if confirmed != confirm:
                raise Conflict(f"VM {vmid} or its replica has changed in the meantime", "run the command again")
            await _move_here(host, activity, orphan)
            await host.announce(activity, f"was recovered from {node}{', using its replica' if replica else ''}")
        return _describe(orphan, confirm)


def _describe(orphan: _Orphan, confirm: tuple[int, str]) -> Answer:
    """Return the answer of `recover`, from which the user learns the risks."""
    volumes = orphan.storages.volumes(orphan.machine.disks)
    shared = [volume for volume in volumes.values() if volume.storage.shared]

    longest_run_s = None
    if orphan.ha_settings is not None and orphan.ha_settings.node:
        longest_run_s = longest_run(orphan.ha_settings)

    return {
        "confirm": confirm,
        "fenced": orphan.wait == 0,
        "copy_time": orphan.replica.time if orphan.replica else None,
        "locked": [str(volume) for volume in shared if volume.owner and volume.storage.kind == "dir"],
        "unlocked": [str(volume) for volume in shared if volume.storage.kind != "dir"],
        "protected": longest_run_s is not None,
        "longest_run_s": longest_run_s,
    }


async def fail_over(host: Host, vmid: int) -> None:
    """Recover and start an HA guest, if its old node is certain to have killed it. Raises ClientError."""
    async with host.occupy(vmid, "it is failing over from an offline node") as activity:
        orphan = await _examine(host, vmid)
        if orphan.wait or orphan.local:
            return

        _reserve_memory(host, orphan.machine)
        await start_fencer(host)
        await _move_here(host, activity, orphan)
        await start_guest(host, activity, f"failed over from {orphan.guest.node} and was restarted")


def _reserve_memory(host: Host, machine: Machine) -> None:
    """Reserve a guest's memory while it boots, because the host counts only what is in use. Raises Failed."""
    now = time.monotonic()
    host.restarted.pop(machine.vmid, None)

    reserved = 0  # the MiB that other guests are still going to take
    for vmid, (restarted_at, memory) in host.restarted.items():
        if now >= restarted_at + _BOOT_TIME:
            continue
        instance = host.running(vmid)
        if instance is None and vmid not in host.activities:
            continue
        in_use = instance.process.resident() >> 20 if instance else 0
        reserved += max(0, memory - in_use)

    require_memory(machine, reserved)
    host.restarted[machine.vmid] = (now, machine.memory)


async def _examine(host: Host, vmid: int) -> _Orphan:
    """Check that a guest's node is offline, and that this node can run the guest. Raises ClientError."""
    # The order of these reads matters: see `Absences.remaining`.
    cluster = host.cluster
    asked = boot_time()
    guest = await tree.require_guest(cluster, vmid)
    ha_settings = await tree.read_ha_settings(cluster, vmid)
    await read_plans(host)
    status = await cluster.status()  # after the files: a node that has returned since then changes their revisions

    node_name = status["node"]["name"]
    owner = next((node for node in status["nodes"] if node["name"] == guest.node), None)
    if owner is not None and owner["online"]:
        raise Conflict(f"{guest.node} is online", f"run `clusterctl guest migrate {vmid} {node_name}`")

    # Only the node that the HA settings name has promised to fence the guest.
    wait = math.inf
    if owner and ha_settings and ha_settings.node == owner["id"]:
        host.absences.on_ha_settings(vmid, ha_settings, boot_time())
        remaining = host.absences.remaining(vmid, ha_settings, host.planned, asked, majority_ring(status))
        wait = max(0.0, remaining)

    await tree.require_target(cluster, node_name)
    this_node = await tree.require_node(cluster)
    await tree.require_allowed(cluster, vmid, this_node)
    await require_cleaned_up(host, vmid)
    storages = await host.read_storages()
    machine = parse_machine(vmid, guest.text)
    await asyncio.to_thread(check_machine, host, machine, storages)

    local = storages.local_volumes(machine.disks)
    replica = await _require_replica(host, guest, machine, local, node_name)
    return _Orphan(guest, machine, storages, local, replica, ha_settings, wait)


async def _require_replica(
    host: Host, guest: Guest, machine: Machine, local: dict[str, Volume], node_name: str
) -> Replica | None:
    """Return this node's replica of a guest's `local` volumes, or None if it has no such volumes.

    Raises Failed if one of them has no replica here. A replica counts only if a replication job updates it.
    """
    replica = host.replicas.get(guest.vmid)
    jobs_file = await tree.read_file(host.cluster, REPLICATION_JOBS)
    has_job = any(job.vmid == guest.vmid and job.target == node_name for job in jobs.read_jobs(jobs_file.text))
    if not has_job or not local:
        replica = None

    for key, volume in local.items():
        text = f"{key}: the volume {volume} is only on {guest.node}, and {node_name} has no replica of it"
        if replica is None:
            raise Failed(text)
        if str(volume) not in replica.sizes:
            hint = f"to recover the VM without that disk, remove its line: clusterctl fs edit {guest.path}"
            raise Failed(text, hint)
        if replica.identity != machine.smbios.get("uuid", ""):  # it is of another VM that had the same ID
            raise Failed(text)
    return replica


async def _move_here(host: Host, activity: Activity, orphan: _Orphan) -> None:
    """Move a guest's configuration file from its offline node to this node.

    A failed attempt is not retried here, because the old node may have come back online.
    """
    guest = orphan.guest
    if orphan.replica is not None:
        await asyncio.to_thread(host.replicas.finish, guest.vmid, orphan.storages)
        for volume in map(orphan.storages.volume, orphan.replica.sizes):
            await asyncio.to_thread(host.volumes.activate, volume.variant("copy"))
            if warning := await asyncio.to_thread(host.replicas.move_aside, volume):
                await activity.warn(warning)

    this_node = await tree.require_node(host.cluster)
    change = await tree.plan_move(host.cluster, guest, this_node)
    record = Arrival(guest.node, guest.revision, [], is_recovery=True, uses_replica=orphan.replica is not None)
    await asyncio.to_thread(record.save, host, guest.vmid)
    await change.commit(host.cluster)  # after an error, the supervisor decides the attempt
    await finish_arrival(host, activity)
