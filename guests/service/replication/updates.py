"""Replicates a guest's local disks to another node, so that the other node can recover the guest if this node fails.

The first run begins by mirroring the full disks while the guest is running. Every run then sends the changed blocks
of all disks, as of one moment (transfer/incremental.py).
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from typing import NamedTuple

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
from guests.qemu.instance import Instance
from guests.qemu.volumes import Image
from guests.service.activity import Activity, Answer, Caller, Rank
from guests.service.host import Host
from guests.service.migration.outgoing import open_disks, read_local_disks
from guests.service.replication.replica_store import Replica
from guests.service.storage.linked_clones import require_no_clones
from guests.service.transfer import connections, dirty_bitmaps
from guests.service.transfer.disk_transfer import Sender, export_disks, read_sizes
from guests.service.transfer.incremental import estimate, has_space, send_changes
from guests.service.transfer.offer import Offer
from guests.service.transfer.raw_disk_stamps import record_unchanged, track_unchanged


class _Sent(NamedTuple):
    """The result of a replica's update on the source node."""

    generation: str  # of the updated replica
    size: int  # bytes sent


class _Received(NamedTuple):
    """The result of a replica's update on the target node."""

    generation: str  # of the updated replica
    time: int  # Unix time at which the guest's disks had the received content


async def replicate(host: Host, caller: Caller, vmid: int, node: str, schedule: str | None) -> Answer:
    """Copy a guest's local disks to `node` now, and add a replication job that keeps the replica up to date.

    schedule: when the job runs. None keeps the schedule of an existing job, or else selects the default.
    """
    async with host.occupy(vmid, f"its disks are being replicated to {node}", caller, peer=node) as activity:
        guest = await host.require_own(vmid)
        jobs_file = await tree.read_file(host.cluster, REPLICATION_JOBS)
        all_jobs = jobs.read_jobs(jobs_file.text)
        old_schedules = [job.schedule for job in all_jobs if job.vmid == vmid and job.target == node]
        if not schedule:
            schedule = old_schedules[0] if old_schedules else jobs.DEFAULT_SCHEDULE
        interval = jobs.interval_of(schedule)
        if interval is None:
            raise Conflict(f"the schedule {schedule[:40]!r} is not supported", "add --every, such as --every 15m")

        # The job is added only once the first update has succeeded.
        size = await update_replica(host, activity, node)
        await _save_job(host, vmid, guest.node, node, schedule)
        if old_schedules != [schedule]:
            await host.announce(activity, f"is replicated to {node} from now on, with the schedule {schedule}")
        return {"node": node, "every_s": interval, "bytes": size}


async def _save_job(host: Host, vmid: int, source: str, target: str, schedule: str) -> None:
    """Add or change a replication job. Try again if someone else changes the file at the same time."""
    while True:
        jobs_file = await tree.read_file(host.cluster, REPLICATION_JOBS)
        change = Change()
        change.write(REPLICATION_JOBS, jobs_file, jobs.set_job(jobs_file.text, vmid, source, target, schedule))
        with suppress(Conflict):
            await change.commit(host.cluster)
            return


async def update_replica(host: Host, activity: Activity, node: str) -> int:
    """Update the replica of a guest's local disks on `node`, and return the number of bytes sent.

    Raises ClientError or OSError on failure.
    """
    vmid = activity.vmid
    guest = await host.require_own(vmid)
    this_node = await tree.require_node(host.cluster)
    target = await tree.require_node(host.cluster, node)
    storages = await host.read_storages()
    machine, local = await read_local_disks(host, guest, storages)

    if target["local"]:
        raise Conflict(f"VM {vmid} is on {node} itself", "choose another node")
    if not local:
        raise Conflict(f"VM {vmid} has no local disks", "other nodes can use its shared storage")
    # A failover would separate a template from its linked clones.
    await require_no_clones(host, guest, "replicated", only_local=True)

    datacenter = await tree.read_file(host.cluster, DATACENTER)
    route = read_route(datacenter.text, "replication")
    address = await connections.own_address(host, this_node, route.network)

    async with open_disks(host, machine, local) as instance:
        is_stopped = instance is not host.running(vmid)
        if instance.process.is_paused():
            raise Conflict(f"VM {vmid} is paused")
        if is_stopped:
            await track_unchanged(host, instance, vmid, local, target["id"])

        sizes = read_sizes(instance, local)
        tls_key = os.urandom(connections.KEY_BYTES)
        generations = await _read_usable_generations(host, instance, local, target["id"])
        with connections.reserve(address, len(local)) as reserved:
            offer = Offer(guest, route, address, sizes, tls_key, ports=connections.ports_of(reserved))
            async with host.exchange.call(target, "receive-copy", offer=asdict(offer), generations=generations) as call:
                sender = Sender(instance, activity, call, reserved, route.limit)
                try:
                    sent = await _send(host, sender, call, tls_key, local, target["id"])
                finally:
                    await sender.close()

        # The target has confirmed the new generation, so the older bitmaps are no longer needed.
        await dirty_bitmaps.stop_tracking(instance, target["id"], keep=sent.generation)

    if is_stopped:
        await asyncio.to_thread(record_unchanged, host, vmid, local, target["id"], sent.generation)
    host.set_trouble(vmid, f"copy to {node}", None)
    return sent.size


async def _read_usable_generations(
    host: Host, instance: Instance, local: Mapping[str, Volume], node: int
) -> dict[str, int]:
    """Return generation -> changed bytes, for each generation that this node can update with changed blocks alone."""
    changes = await dirty_bitmaps.read_changes(instance, local, node)
    usable = {generation: await estimate(host, local, counts) for generation, counts in changes.items()}

    # Without space for the changed blocks, the whole disks are sent.
    for volume in local.values():
        for generation, size in list(usable.items()):
            if not await asyncio.to_thread(has_space, host, volume, size):
                del usable[generation]
    return usable


async def _send(
    host: Host, sender: Sender, target: Call, tls_key: bytes, local: Mapping[str, Volume], node: int
) -> _Sent:
    """Send the data that the target's replica lacks, and wait until the target has applied it."""
    instance = sender.instance
    activity = sender.activity
    ready = await activity.wait_for(target, "ready")
    base = ready["generation"]  # of the target's replica; "" if the target needs the whole disks
    generation = dirty_bitmaps.new_generation()
    await dirty_bitmaps.stop_tracking(instance, node, keep=base)
    await connections.install_key(instance, tls_key, "client")
    await sender.attach(local, ready["address"], ready["disks"])

    # The mirrors of several disks end at different moments. The changes since their start make the disks consistent.
    if not base:
        base = dirty_bitmaps.new_generation()
        await dirty_bitmaps.start_tracking(instance, local, node, base)
        await sender.mirror({key: key for key in local})
        await sender.finish_mirrors()

    actions = await dirty_bitmaps.plan_tracking(instance, local, node, generation)
    bitmap = dirty_bitmaps.bitmap_name(node, base)
    captured_at = await send_changes(host, sender, local, bitmap, actions, freeze=True)
    size = sender.count_sent()
    await target.send("complete", generation=generation, age=time.monotonic() - captured_at)
    await activity.wait_for(target, "done")

    what = "the changed blocks" if ready["generation"] else f"all of {', '.join(local)}"
    await activity.step(f"copied {what}: {format_size(size)}, encrypted")
    return _Sent(generation, size)


async def receive_replica(host: Host, caller: Caller, offer: Offer, generations: dict[str, int]) -> Answer:
    """Create or update this node's replica of a guest's disks, with data from the node that owns the guest.

    generations: generation -> the bytes changed since, for each generation whose changes the source can send.
    """
    assert caller.call is not None
    guest = offer.guest
    what = f"its disks are being replicated from {guest.node}"
    async with host.occupy(guest.vmid, what, caller, Rank.BACKGROUND) as activity:
        await _require_owner(host, offer)
        storages = await host.read_storages()
        machine = parse_machine(guest.vmid, guest.text)
        local = storages.incoming_volumes(guest.vmid, machine.disks)
        if local.keys() != offer.sizes.keys():
            raise Conflict("storage.cfg has changed in the meantime", "run the command again")
        this_node = await tree.require_node(host.cluster)
        address = await connections.own_address(host, this_node, offer.route.network)

        sizes = {str(volume): offer.sizes[key] for key, volume in local.items()}
        await asyncio.to_thread(host.replicas.discard_new, guest.vmid, local.values(), storages)
        base = await _choose_base(host, guest.vmid, local, sizes, generations)
        try:
            images = {
                key: partial(_create_target, host, volume, offer.sizes[key], base) for key, volume in local.items()
            }
            received = await _receive(host, activity, offer, images, address, base)
            await _require_owner(host, offer)  # the guest may have been recovered elsewhere in the meantime

            # The changed blocks must be on disk before the record says that they are to be merged.
            if base:
                for volume in local.values():
                    await asyncio.to_thread(host.volumes.sync, host.volumes.scratch(volume, "delta"))
            identity = machine.smbios.get("uuid", "")
            replica = Replica(received.generation, received.time, identity, sizes, "merge" if base else "replace")
            await asyncio.to_thread(host.replicas.install, guest.vmid, replica, storages)
        finally:
            await asyncio.to_thread(host.replicas.discard_new, guest.vmid, local.values(), storages)
    return {}


async def _choose_base(
    host: Host, vmid: int, local: Mapping[str, Volume], sizes: dict[str, int], generations: dict[str, int]
) -> str:
    """Return the generation of this node's replica if changed blocks can update it, or "" to request the whole disks.

    sizes:       volume -> bytes, on the source node.
    generations: see `receive_replica`.
    """
    replica = host.replicas.get(vmid)
    if replica is None or not replica.generation:
        return ""
    if replica.generation not in generations or replica.sizes != sizes:
        return ""

    can_merge = [await asyncio.to_thread(host.replicas.can_merge, volume) for volume in local.values()]
    if not all(can_merge):
        return ""

    base = replica.generation
    for volume in local.values():
        if not await asyncio.to_thread(has_space, host, volume, generations.get(base, 0)):
            base = ""
    return base


def _create_target(host: Host, volume: Volume, size: int, base: str) -> Image:
    """Create and open the volume that receives a disk's data.

    base: the generation of the existing replica if only changed blocks are sent, or "" if the full disk is sent.
    """
    target = host.volumes.scratch(volume, "delta") if base else volume.variant("new")
    host.volumes.create(target, size)
    return host.volumes.open(target, direct=False)


async def _receive(
    host: Host, activity: Activity, offer: Offer, images: Mapping[str, Callable[[], Image]], address: str, base: str
) -> _Received:
    """Export the images over NBD at `address`, and wait until the source node has finished writing to them.

    images: disk key -> a function that creates and opens the image.
    base:   the result of `_choose_base`.
    """
    source = activity.caller.call
    assert source is not None
    instance = await host.launcher.launch_disks(activity.vmid, images)
    try:
        await connections.install_key(instance, offer.key, "server")
        port = await export_disks(instance, images, address, offer)
        await source.send("ready", disks=port, address=address, generation=base)
        complete = await activity.wait_for(source, "complete")
        return _Received(str(complete["generation"]), int(time.time() - complete["age"]))
    finally:
        await instance.quit()


async def _require_owner(host: Host, offer: Offer) -> None:
    """Raise Conflict unless the sending node owns the guest.

    This keeps a former owner from overwriting this node's replica.
    """
    current = await tree.require_guest(host.cluster, offer.guest.vmid)
    if current.node != offer.guest.node:
        raise Conflict(f"VM {offer.guest.vmid} no longer belongs to {offer.guest.node}")


async def stop_replicating(host: Host, caller: Caller, vmid: int, node: str) -> Answer:
    """Stop tracking a running guest's changed blocks for replication to `node`, and abort any update in progress."""
    async with host.occupy(vmid, "its replication is being removed", caller):
        host.set_trouble(vmid, f"copy to {node}", None)
        if (instance := host.running(vmid)) is not None:
            with suppress(NotFound):
                target = await tree.require_node(host.cluster, node)
                await dirty_bitmaps.stop_tracking(instance, target["id"])
    return {}


async def remove_replica(host: Host, caller: Caller, vmid: int) -> Answer:
    """Remove this node's replica of a guest's disks. In the answer, `changed` is False if there was none."""
    async with host.occupy(vmid, "its replica is being removed", caller):
        if host.paths.record(vmid, "arrival").exists():
            raise Failed(f"VM {vmid} is being recovered from this replica")
        had_replica = host.replicas.get(vmid) is not None
        storages = await host.read_storages()
        await asyncio.to_thread(host.replicas.remove, vmid, storages)
    return {"changed": had_replica}
