"""Reattaches to running QEMU processes after a service restart, and stops those whose guests belong to other nodes."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from clusterd.client import ClientError, Failed
from guests.cluster import tree
from guests.qemu import quiescing
from guests.qemu.instance import Instance
from guests.qemu.monitor import QemuGone
from guests.qemu.paths import read_record
from guests.service.activity import Activity
from guests.service.host import Host
from guests.service.migration import incoming, memory_transfer
from guests.service.migration.outgoing import resume_after_migration
from guests.service.storage import volume_transaction
from guests.service.transfer.disk_transfer import clean_up

_RETRY = 0.2  # seconds
_RECOVERY_TIMEOUT = 2.0  # seconds that the service's start waits; slower guests stay busy afterwards


async def adopt(host: Host) -> None:
    """Reattach to the running QEMU processes. Each guest stays busy until its interrupted operation is resolved."""
    for name, instance in host.launcher.find_running().items():
        if name.isdecimal():
            host.instances[int(name)] = instance
        else:
            with suppress(Failed):
                await instance.quit()  # a helper whose transfer ended with the old service

    vmids = sorted({*host.instances, *host.paths.recorded(incoming.KIND)})
    tasks = [host.spawn(finish_interrupted(host, vmid)) for vmid in vmids]
    if tasks:
        await asyncio.wait(tasks, timeout=_RECOVERY_TIMEOUT)


async def finish_interrupted(host: Host, vmid: int) -> None:
    """Complete or roll back a guest's interrupted operation."""
    async with host.occupy(vmid, "an interrupted operation is being finished") as activity:
        instance = host.running(vmid)
        while instance is not None and instance.process.is_paused():  # QEMU cannot answer until it is resumed
            activity.check()
            await asyncio.sleep(_RETRY)

        if host.paths.record(vmid, incoming.KIND).exists():
            await incoming.finish_arrival(host, activity)
        elif instance is not None:
            with suppress(QemuGone):
                await _resolve_instance(host, activity, instance)


async def settle_transaction(host: Host, vmid: int) -> None:
    """Resolve a guest's interrupted volume transaction."""
    async with host.occupy(vmid, "an interrupted change is being undone"):
        await volume_transaction.settle(host, vmid)


async def _resolve_instance(host: Host, activity: Activity, instance: Instance) -> None:
    """Undo what an interrupted operation has left in a QEMU process, and stop the process if it is not needed."""
    if await instance.read_status() in ("prelaunch", "inmigrate"):  # the guest has never run in it
        await instance.quit()
        return

    await memory_transfer.cancel(instance)
    await clean_up(instance)
    await asyncio.to_thread(quiescing.release, instance.folder)
    if await instance.read_status() != "postmigrate":
        return

    # All memory has been sent. The VM may only resume here once the target can no longer commit the migration.
    guest = await _wait_for_owner(host, activity)
    is_own = guest is not None and guest.node == (await tree.require_node(host.cluster))["name"]
    if guest is not None and is_own and await tree.void(host.cluster, guest, activity.on_doubt):
        await resume_after_migration(instance)
        host.note(activity.vmid, "keeps running here after an interrupted migration")
    else:
        await instance.kill()
        host.note(activity.vmid, "has left this node during an interrupted migration")


async def _wait_for_owner(host: Host, activity: Activity) -> tree.Guest | None:
    """Read a guest's configuration file, and retry until the cluster answers. Return None if there is no file."""
    while True:
        with suppress(ClientError):
            return await tree.find_guest(host.cluster, activity.vmid)
        activity.on_doubt()
        await asyncio.sleep(_RETRY)


async def end_if_not_here(host: Host, vmid: int, *, without_file: bool) -> None:
    """Stop a guest's QEMU process on this node if the guest belongs to another node.

    The process keeps running if the guest's configuration file is in the directory of an unknown node. That happens
    briefly while a node is being renamed, before its files have been moved.

    without_file: True to also stop the process if the guest has no configuration file.
    """
    async with host.occupy(vmid, "it may belong to another node") as activity:
        guest = await tree.find_guest(host.cluster, vmid)
        instance = host.running(vmid)
        other_nodes = await _other_nodes(host)
        if instance is None:
            return

        if guest is not None and guest.node in other_nodes:
            await instance.kill()
            event = f"belongs to {guest.node}, but was still running elsewhere and was killed there"
            await host.announce(activity, event)
        elif guest is None and without_file:
            await instance.quit()
            await host.announce(activity, "was stopped, because its configuration file was removed")


async def kill_if_elsewhere(host: Host, vmid: int) -> None:
    """Kill a guest's QEMU process on this node if the guest belongs to another node.

    This does not wait for the guest's current operation, because a compromised QEMU could stall it forever. Such a
    QEMU could also keep running the guest after it has sent all memory to the migration target.
    """
    instance = host.running(vmid)
    record = read_record(host.paths.record(vmid, incoming.KIND))
    guest = await tree.find_guest(host.cluster, vmid)  # read last: a guest that has arrived by then is this node's
    if instance is None or guest is None:
        return
    if record and incoming.Arrival(*record).revision == guest.revision:
        return  # the guest is migrating to this node

    if guest.node in await _other_nodes(host) and instance.process.exists():
        await instance.kill()
        host.note(vmid, f"now belongs to {guest.node}, so its QEMU process here was stopped")


async def _other_nodes(host: Host) -> set[str]:
    nodes = (await host.cluster.nodes())["nodes"]
    return {node["name"] for node in nodes if not node["local"]}
