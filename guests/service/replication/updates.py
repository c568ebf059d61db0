"""Copies a guest's local disks to another node, so that the other node can take over the guest if this node fails.

The first run begins by mirroring the full disks while the guest is running. Every run then sends a consistent snapshot
of the changed blocks of all disks (transfer/incremental.py).
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict
from functools import partial

from clusterd.client import Conflict, Failed, NotFound
from clusterd.paths import DATACENTER, REPLICATION_JOBS
from clusterd.text import format_size
from guests.cluster import tree
from guests.cluster.calls import Call
from guests.cluster.tree import Change
from guests.config import jobs
from guests.config.machine import parse_machine
from guests.config.options import read_route
from guests.config.storage import Volume
from guests.qemu.volumes import Image
from guests.service.activity import Activity, Answer, Caller, Rank
from guests.service.host import Host
from guests.service.migration.outgoing import open_disks, read_local_disks
from guests.service.replication.replica_store import Replica
from guests.service.storage.linked_clones import require_no_clones
from guests.service.transfer import connections, dirty_bitmaps
from guests.service.transfer.disk_transfer import Sender, export_disks, read_sizes
from guests.service.transfer.incremental import estimate, has_room, send_changes
from guests.service.transfer.offer import Offer
from guests.service.transfer.raw_disk_stamps import record_unchanged, track_unchanged


async def replicate(host: Host, caller: Caller, vmid: int, node: str, schedule: str | None) -> Answer:
    """Copy a guest's local disks to `node` now, and add a replication job that keeps the copy up to date.

    schedule: when the job runs. None keeps the schedule of an existing job, or else selects the default.
    """
    async with host.occupy(vmid, f"its disks are being replicated to {node}", caller, peer=node) as activity:
        guest, file = await host.require_own(vmid), await tree.read_file(host.cluster, REPLICATION_JOBS)
        known = [job.schedule for job in jobs.read_jobs(file.text) if (job.vmid, job.target) == (vmid, node)]
        schedule = schedule or next(iter(known), jobs.DEFAULT_SCHEDULE)
        if (every := jobs.interval_of(schedule)) is None:
            raise Conflict(f"the schedule {schedule[:40]!r} is not supported", "add --every, such as --every 15m")
        size = await update_replica(host, activity, node)
        while True:
            file, change = await tree.read_file(host.cluster, REPLICATION_JOBS), Change()
            change.write(REPLICATION_JOBS, file, jobs.set_job(file.text, vmid, guest.node, node, schedule))
            with suppress(Conflict):
                await change.commit(host.cluster)
                break
        if known != [schedule]:
            await host.announce(activity, f"is replicated to {node} from now on, with the schedule {schedule}")
        return {"node": node, "every_s": every, "bytes": size}


async def update_replica(host: Host, activity: Activity, node: str) -> int:
    """Update the copy of a guest's local disks on `node`, and return the number of bytes sent.

    Raises ClientError or OSError on failure.
    """
    vmid, cluster = activity.vmid, host.cluster
    guest, me, target = (
        await host.require_own(vmid),
        await tree.require_node(cluster),
        await tree.require_node(cluster, node),
    )
    machine, local = await read_local_disks(host, guest, await host.read_storages())
    if target["local"]:
        raise Conflict(f"VM {vmid} is on {node} itself", "choose another node")
    if not local:
        raise Conflict(f"VM {vmid} has no local disks", "other nodes can use its shared storage")
    await require_no_clones(host, guest, "replicated", only_local=True)  # `take` would separate it from them
    route = read_route((await tree.read_file(cluster, DATACENTER)).text, "replication")
    address = await connections.own_address(host, me, route.network)
    async with open_disks(host, machine, local) as instance:
        is_stopped = instance is not host.running(vmid)
        if instance.process.is_paused():
            raise Conflict(f"VM {vmid} is paused")
        if is_stopped:
            await track_unchanged(host, instance, vmid, local, target["id"])
        sizes, key = read_sizes(instance, local), os.urandom(connections.KEY_BYTES)
        changes = await dirty_bitmaps.read_changes(instance, local, target["id"])
        known = {generation: await estimate(host, local, counts) for generation, counts in changes.items()}
        for volume in local.values():  # without room for the changes, the whole disks are sent
            known = {
                name: size for name, size in known.items() if await asyncio.to_thread(has_room, host, volume, size)
            }
        with connections.reserve(address, len(local)) as reserved:
            offer = Offer(guest, route, address, sizes, key, ports=connections.ports_of(reserved))
            async with host.exchange.call(target, "receive-copy", offer=asdict(offer), generations=known) as call:
                sender = Sender(instance, activity, call, reserved, route.limit)
                try:
                    generation, size = await _send(host, sender, call, key, local, target["id"])
                finally:
                    await sender.close()
        await dirty_bitmaps.stop_tracking(instance, target["id"], keep=generation)
    if is_stopped:
        await asyncio.to_thread(record_unchanged, host, vmid, local, target["id"], generation)
    host.set_trouble(vmid, f"copy to {node}", None)
    return size


async def _send(
    host: Host, sender: Sender, target: Call, key: bytes, local: Mapping[str, Volume], node: int
) -> tuple[str, int]:
    """Send the data needed to update the target's disk copy. Return the copy's new version id and the bytes sent."""
    instance, activity = sender.instance, sender.activity
    ready = await activity.wait_for(target, "ready")
    base, generation = ready["generation"], dirty_bitmaps.new_generation()
    await dirty_bitmaps.stop_tracking(instance, node, keep=base)
    await connections.install_key(instance, key, "client")
    await sender.attach(local, ready["address"], ready["disks"])
    if not base:
        await dirty_bitmaps.start_tracking(instance, local, node, base := dirty_bitmaps.new_generation())
        await sender.mirror({key: key for key in local})
        await sender.finish_mirrors()
    actions = await dirty_bitmaps.plan_tracking(instance, local, node, generation)
    taken = await send_changes(host, sender, local, dirty_bitmaps.bitmap_name(node, base), actions, freeze=True)
    size = sender.count_sent()
    await target.send("complete", generation=generation, age=time.monotonic() - taken)
    await activity.wait_for(target, "done")
    what = "the changed blocks" if ready["generation"] else f"all of {', '.join(local)}"
    await activity.step(f"copied {what}: {format_size(size)}, encrypted")
    return generation, size


async def receive_replica(host: Host, caller: Caller, offer: Offer, generations: dict[str, int]) -> Answer:
    """Receive a copy of a guest's disks from the node that owns the guest.

    generations: id of an earlier copy -> the bytes changed since that copy, if the source has tracked those changes.
    """
    assert caller.call is not None
    guest, replicas = offer.guest, host.replicas
    async with host.occupy(
        guest.vmid, f"its disks are being replicated from {guest.node}", caller, Rank.BACKGROUND
    ) as activity:
        await _require_owner(host, offer)
        storages, machine = await host.read_storages(), parse_machine(guest.vmid, guest.text)
        local = storages.incoming_volumes(guest.vmid, machine.disks)
        if local.keys() != offer.sizes.keys():
            raise Conflict("storage.cfg has changed in the meantime", "run the command again")
        address = await connections.own_address(host, await tree.require_node(host.cluster), offer.route.network)
        sizes = {str(volume): offer.sizes[key] for key, volume in local.items()}
        await asyncio.to_thread(replicas.discard_new, guest.vmid, local.values(), storages)
        old = replicas.get(guest.vmid)
        base = old.generation if old and old.generation in generations and old.sizes == sizes else ""
        if base and not all([await asyncio.to_thread(replicas.can_merge, one) for one in local.values()]):
            base = ""
        for volume in local.values() if base else ():
            if not await asyncio.to_thread(has_room, host, volume, generations.get(base, 0)):
                base = ""
        try:
            images = {
                key: partial(_create_target, host, volume, offer.sizes[key], base) for key, volume in local.items()
            }
            generation, taken = await _receive(host, activity, offer, images, {"address": address, "generation": base})
            await _require_owner(host, offer)
            for volume in local.values() if base else ():
                await asyncio.to_thread(host.volumes.sync, host.volumes.scratch(volume, "delta"))
            replica = Replica(generation, taken, machine.smbios.get("uuid", ""), sizes, "merge" if base else "replace")
            await asyncio.to_thread(replicas.install, guest.vmid, replica, storages)
        finally:
            await asyncio.to_thread(replicas.discard_new, guest.vmid, local.values(), storages)
    return {}


def _create_target(host: Host, volume: Volume, size: int, base: str) -> Image:
    """Create and open the volume that receives a disk's data.

    base: the generation of the existing copy if only changed blocks are sent, or "" if the full disk is sent.
    """
    target = host.volumes.scratch(volume, "delta") if base else volume.variant("new")
    host.volumes.create(target, size)
    return host.volumes.open(target, direct=False)


async def _receive(
    host: Host, activity: Activity, offer: Offer, images: Mapping[str, Callable[[], Image]], ready: dict[str, str]
) -> tuple[str, int]:
    """Export the images over NBD, and wait until the source node has finished writing to them.

    Return the new copy's version id (generation) and the Unix time of its snapshot.
    """
    source = activity.caller.call
    assert source is not None
    instance = await host.launcher.launch_disks(activity.vmid, images)
    try:
        await connections.install_key(instance, offer.key, "server")
        await source.send("ready", disks=await export_disks(instance, images, ready["address"], offer), **ready)
        complete = await activity.wait_for(source, "complete")
        return str(complete["generation"]), int(time.time() - complete["age"])
    finally:
        await instance.quit()


async def _require_owner(host: Host, offer: Offer) -> None:
    """Raise Conflict unless the sending node owns the guest.

    This keeps a former owner from overwriting this node's copy of the disks.
    """
    if (await tree.require_guest(host.cluster, offer.guest.vmid)).node != offer.guest.node:
        raise Conflict(f"VM {offer.guest.vmid} no longer belongs to {offer.guest.node}")


async def stop_replicating(host: Host, caller: Caller, vmid: int, node: str) -> Answer:
    """Stop tracking a running guest's changed blocks for replication to `node`, and abort any copy in progress."""
    async with host.occupy(vmid, "its replication is being removed", caller):
        host.set_trouble(vmid, f"copy to {node}", None)
        if (instance := host.running(vmid)) is not None:
            with suppress(NotFound):
                await dirty_bitmaps.stop_tracking(instance, (await tree.require_node(host.cluster, node))["id"])
    return {}


async def remove_replica(host: Host, caller: Caller, vmid: int) -> Answer:
    """Remove this node's copy of a guest's disks."""
    async with host.occupy(vmid, "its replica is being removed", caller):
        if host.paths.record(vmid, "arrival").exists():
            raise Failed(f"VM {vmid} is being recovered from this replica")
        had_replica = host.replicas.get(vmid) is not None
        await asyncio.to_thread(host.replicas.remove, vmid, await host.read_storages())
    return {"changed": had_replica}
