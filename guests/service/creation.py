"""Creates and destroys guests on this node."""

from __future__ import annotations

import asyncio
import os
import re
import uuid
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from dataclasses import dataclass

from clusterd.client import ClientError, Conflict, UsageError
from clusterd.paths import DATACENTER, REPLICATION_JOBS
from guests.cluster import numbers, tree
from guests.cluster.tree import Change, File
from guests.config import jobs
from guests.config.devices import DISK_KEY
from guests.config.guest_file import format_keys, guest_path, is_set, read_keys
from guests.config.machine import parse_machine
from guests.config.options import read_mac_prefix
from guests.config.protection import protection_path
from guests.config.storage import Storages, Volume
from guests.qemu.paths import remove_record
from guests.service.activity import Activity, Caller
from guests.service.host import Host
from guests.service.power import Answer

_LOCK_TIMEOUT = 120.0  # seconds


@dataclass(frozen=True, slots=True)
class Order:
    """A request to create a guest.

    keys:  settings for the guest's configuration file, such as name and memory.
    disks: the storage and the size in bytes of each disk. The guest boots from the first one.
    cdrom: a CD image to boot from as long as the first disk is empty, or "".
    cards: the properties of each network card, except its model and MAC address.
    """

    keys: dict[str, str]
    disks: list[tuple[str, int]]
    cdrom: str
    cards: list[str]


async def create(host: Host, caller: Caller, vmid: int | None, order: Order) -> Answer:
    """Create a guest and its disks.

    The reply still includes the field `disks`, for compatibility with version 0.3.

    vmid: the guest's number, or None to use the next free number.
    """
    while True:
        number = vmid or await numbers.next_number(host.cluster, reserve=False)
        if not vmid and (other := host.activities.get(number)):
            await other.ended.wait()
            continue
        async with host.occupy(number, "it is being created", caller) as activity:
            if (disks := await _create(host, activity, order, is_next=not vmid)) is not None:
                return {"id": number, "disks": disks}
        if vmid:
            raise Conflict(f"guest {vmid} exists already", "omit the number to get a free one")


async def _create(host: Host, activity: Activity, order: Order, is_next: bool) -> list[Answer] | None:
    """Create a guest's configuration file and then its disks. Return None if the guest number is already in use.

    Creating the file is what claims the number.

    is_next: True if the number must still be the next free one. This avoids taking a number that another user
             has just reserved.
    """
    vmid, cluster, storages = activity.vmid, host.cluster, await host.read_storages()
    me = (await tree.require_node(cluster))["name"]
    volumes = {storages.new_volume(name, vmid, index): size for index, (name, size) in enumerate(order.disks)}
    text = _describe(order, volumes, read_mac_prefix((await tree.read_file(cluster, DATACENTER)).text))
    storages.volumes(parse_machine(vmid, text, is_new=True).disks)
    path = guest_path(me, vmid)
    while True:
        await tree.catch_up(cluster)
        change = await numbers.plan_release(cluster, vmid)
        if vmid in await numbers.used_numbers(cluster):
            return None
        if is_next and vmid != await numbers.next_number(cluster, reserve=False):
            return None
        for volume in volumes:
            if await asyncio.to_thread(host.volumes.exists, volume):
                if await tree.find_guest(cluster, vmid):  # another node has just created it on a shared storage
                    return None
                hint = f"check and remove {host.volumes.path(volume)}, or choose another number"
                raise Conflict(f"the volume {volume} is left from an earlier guest {vmid}", hint)
        change.write(path, File(), text)
        with suppress(Conflict):  # another guest or another reservation came first
            await change.commit(cluster)
            break
        activity.check()
    paths = await _create_disks(host, path, volumes)
    host.paths.log(vmid).unlink(missing_ok=True)
    await host.announce(activity, f"was created on {me}")
    return [
        {"path": found, "format": volume.format, "device": volume.storage.kind != "dir"}
        for found, volume in zip(paths, volumes, strict=True)
    ]


async def _create_disks(host: Host, path: str, volumes: dict[Volume, int]) -> list[str]:
    """Create a guest's disks and return their paths.

    On failure, remove the disks and the guest's configuration file.
    """
    created = []
    try:
        for volume, size in volumes.items():
            async with _lock_storage(host, volume):
                await asyncio.to_thread(host.volumes.create, volume, size)
            created.append(volume)
        return [str(await asyncio.to_thread(host.volumes.activate, volume)) for volume in volumes]
    except (ClientError, OSError):
        with suppress(ClientError, OSError):
            await host.cluster.remove(path)
            for volume in created:
                await _remove_volume(host, volume)
        raise


async def _remove_volume(host: Host, volume: Volume) -> None:
    async with _lock_storage(host, volume):
        await asyncio.to_thread(host.volumes.remove, volume)


def _lock_storage(host: Host, volume: Volume) -> AbstractAsyncContextManager[object]:
    """Return a cluster-wide lock for a shared volume group, because LVM's own lock covers only one host."""
    if volume.storage.kind == "lvm" and volume.storage.shared:
        return host.cluster.lease(f"storage-{volume.storage.name}", text=f"changing {volume}", wait=_LOCK_TIMEOUT)
    return nullcontext()


def _describe(order: Order, volumes: dict[Volume, int], mac_prefix: bytes) -> str:
    """Return the text of a new guest's configuration file."""
    keys = {"ostype": "l26", "scsihw": "virtio-scsi-pci", "serial0": "socket", "vga": "serial0", **order.keys}
    keys |= {"smbios1": f"uuid={uuid.uuid4()}", "vmgenid": str(uuid.uuid4())}
    for index, (volume, size) in enumerate(volumes.items()):
        shown = f"{size >> 30}G" if size % (1 << 30) == 0 else f"{size >> 20}M"
        keys[f"scsi{index}"] = f"{volume},discard=on,size={shown}"
    if order.cdrom:
        keys["ide2"] = f"{order.cdrom},media=cdrom"
    for index, card in enumerate(order.cards):
        keys[f"net{index}"] = f"virtio={(mac_prefix + os.urandom(6))[:6].hex(':').upper()},{card}"
    keys["boot"] = "order=" + ";".join(
        [key for key in ("scsi0", "ide2", "net0") if key in keys][: 1 + bool(order.cdrom)]
    )
    if read_keys(text := format_keys(keys)) != keys:
        raise UsageError("a value contains a line break or surrounding spaces")
    return text


async def destroy(host: Host, caller: Caller, vmid: int, revision: int) -> Answer:
    """Remove a stopped guest, its disks and its replication jobs.

    revision: the revision of the guest's configuration file for which the user confirmed the removal.
    """
    async with host.occupy(vmid, "it is being destroyed", caller) as activity:
        guest = await host.require_own(vmid)
        if host.running(vmid):
            raise Conflict(f"guest {vmid} is running", f"first run `clusterctl guest shutdown {vmid}`")
        if is_set(guest.keys, "protection") or is_set(guest.keys, "template"):
            raise Conflict(f"{vmid}.conf has the key protection or template", "remove that line first")
        if guest.revision != revision:
            raise Conflict(f"guest {vmid} has changed meanwhile", "run the command again")
        volumes = _own_volumes(guest, await host.read_storages())
        files = await tree.read_files(host.cluster, [REPLICATION_JOBS, protection_path(vmid)])
        change = Change()
        change.write(guest.path, File(guest.text or "\n", revision), "")
        change.write(REPLICATION_JOBS, files[REPLICATION_JOBS], jobs.remove_jobs(files[REPLICATION_JOBS].text, vmid))
        change.write(protection_path(vmid), files[protection_path(vmid)], "")
        for volume in volumes:
            await asyncio.to_thread(host.volumes.check_storage, volume.storage)
        await change.commit(host.cluster)
        for volume in volumes:
            await _remove_volume(host, volume)
            await activity.step(f"removed {volume}")
        await host.announce(activity, f"was destroyed on {guest.node}")
        for path in (host.paths.log(vmid), host.paths.console(vmid), host.paths.record(vmid, "unchanged")):
            await asyncio.to_thread(remove_record, path)
        return {"copies": [job.target for job in jobs.read_jobs(files[REPLICATION_JOBS].text) if job.vmid == vmid]}


def _own_volumes(guest: tree.Guest, storages: Storages) -> list[Volume]:
    """Return the volumes that were created for a guest. This works even if its configuration has unsupported keys."""
    keys = re.compile(rf"{DISK_KEY.pattern}|unused\d+|efidisk0|tpmstate0")
    names = {value.removeprefix("file=").partition(",")[0] for key, value in guest.keys.items() if keys.fullmatch(key)}
    volumes = [storages.volume(name) for name in sorted(names) if ":" in name and ":iso/" not in name]
    return [volume for volume in volumes if volume.owner == guest.vmid]
