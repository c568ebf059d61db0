"""Takes over a guest from an offline node, either on request or automatically if the guest is protected."""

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

    copy: this node's copy of the guest's local disks, or None.
    wait: seconds until the old node is certain to have killed the guest; infinity if that is never certain.
    """

    guest: Guest
    machine: Machine
    storages: Storages
    local: dict[str, Volume]
    replica: Replica | None
    ha_settings: HaSettings | None
    wait: float


async def recover(host: Host, caller: Caller, vmid: int, node: str, confirmed: tuple[int, str] | None) -> Answer:
    """Check whether this node can take over a guest from the offline `node`, and do so if the user has confirmed.

    confirmed: None to run only the checks. To take the guest, pass the `confirm` value that such a check returned.
    """
    async with host.occupy(vmid, f"it is being recovered from {node}", caller) as activity:
        orphan = await _examine(host, vmid)
        guest, replica = orphan.guest, orphan.replica
        if guest.node != node:
            raise Conflict(f"VM {vmid} belongs to {guest.node}, not to {node}")
        if 0 < orphan.wait < math.inf:
            text = (
                f"VM {vmid} is an HA guest, and {node} may still be running it for another {math.ceil(orphan.wait)} s"
            )
            sooner = f"if {node} is powered off, `clusterctl fs rm {ha_settings_path(vmid)}` turns HA off for the VM"
            raise Conflict(text, f"wait until then; {sooner}")
        confirm = guest.revision, replica.generation if replica else ""
        if confirmed is not None:
            if confirmed != confirm:
                raise Conflict(f"VM {vmid} or its replica has changed in the meantime", "run the command again")
            await _move_here(host, activity, orphan)
            await host.announce(activity, f"was recovered from {node}{', using its replica' if replica else ''}")
        shared = [one for one in orphan.storages.volumes(orphan.machine.disks).values() if one.storage.shared]
        return {
            "confirm": confirm,
            "fenced": orphan.wait == 0,
            "copy_time": replica.time if replica else None,
            "locked": [str(one) for one in shared if one.owner and one.storage.kind == "dir"],
            "unlocked": [str(one) for one in shared if one.storage.kind != "dir"],
            "protected": bool(orphan.ha_settings and orphan.ha_settings.node),
            "longest_run_s": longest_run(orphan.ha_settings)
            if orphan.ha_settings and orphan.ha_settings.node
            else None,
        }


async def fail_over(host: Host, vmid: int) -> None:
    """Take over and start a protected guest, if its old node is certain to have killed it. Raises ClientError."""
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
    now, reserved = time.monotonic(), 0
    host.restarted.pop(machine.vmid, None)
    for vmid, (since, memory) in host.restarted.items():
        if now < since + _BOOT_TIME and ((instance := host.running(vmid)) or vmid in host.activities):
            reserved += max(0, memory - (instance.process.resident() >> 20 if instance else 0))
    require_memory(machine, reserved)
    host.restarted[machine.vmid] = now, machine.memory


async def _examine(host: Host, vmid: int) -> _Orphan:
    """Check that a guest's node is offline, and that this node can run the guest. Raises ClientError."""
    cluster, asked = host.cluster, boot_time()
    guest, ha_settings = await tree.require_guest(cluster, vmid), await tree.read_ha_settings(cluster, vmid)
    await read_plans(host)
    status = await cluster.status()  # after the files: a node that has returned since then changes their revisions
    me, owner = status["node"]["name"], next((one for one in status["nodes"] if one["name"] == guest.node), None)
    if owner is not None and owner["online"]:
        raise Conflict(f"{guest.node} is online", f"run `clusterctl guest migrate {vmid} {me}`")
    wait = math.inf
    if owner and ha_settings and ha_settings.node == owner["id"]:
        host.absences.on_ha_settings(vmid, ha_settings, boot_time())
        wait = max(0.0, host.absences.remaining(vmid, ha_settings, host.planned, asked, majority_ring(status)))
    await tree.require_target(cluster, me)
    await tree.require_allowed(cluster, vmid, await tree.require_node(cluster))
    await require_cleaned_up(host, vmid)
    storages, machine = await host.read_storages(), parse_machine(vmid, guest.text)
    await asyncio.to_thread(check_machine, host, machine, storages)
    local, replica = storages.local_volumes(machine.disks), host.replicas.get(vmid)
    listed = jobs.read_jobs((await tree.read_file(cluster, REPLICATION_JOBS)).text)
    if not any((job.vmid, job.target) == (vmid, me) for job in listed) or not local:
        replica = None
    for key, volume in local.items():
        if replica is None or str(volume) not in replica.sizes or replica.identity != machine.smbios.get("uuid", ""):
            hint = f"to recover the VM without that disk, remove its line: clusterctl fs edit {guest.path}"
            text = f"{key}: the volume {volume} is only on {guest.node}, and {me} has no replica of it"
            raise Failed(text, hint if replica and str(volume) not in replica.sizes else "")
    return _Orphan(guest, machine, storages, local, replica, ha_settings, wait)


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
    change = await tree.plan_move(host.cluster, guest, await tree.require_node(host.cluster))
    record = Arrival(guest.node, guest.revision, [], is_recovery=True, uses_replica=orphan.replica is not None)
    await asyncio.to_thread(record.save, host, guest.vmid)
    await change.commit(host.cluster)  # after an error, the supervisor decides the attempt
    await finish_arrival(host, activity)
