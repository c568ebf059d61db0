"""Enlarges a disk, even while its VM is running."""

from __future__ import annotations

import asyncio
import resource
from pathlib import Path

from clusterd.client import Conflict, NotFound, UsageError
from clusterd.text import format_size
from guests.config import editing
from guests.config.devices import DISK_KEY
from guests.config.guest_file import read_keys
from guests.config.machine import Machine, parse_machine
from guests.config.storage import Storages, Volume
from guests.qemu.instance import Instance
from guests.qemu.limits import largest_file
from guests.service.activity import Answer, Caller
from guests.service.host import Host
from guests.service.migration.outgoing import open_disks
from guests.service.storage import volume_transaction
from guests.service.storage.disk_copy import measure
from guests.service.storage.linked_clones import require_no_clones


async def resize(host: Host, caller: Caller, vmid: int, key: str, size: int, relative: bool) -> Answer:
    """Enlarge the disk `key` to `size` bytes, or by `size` bytes if `relative` is True.

    Return {"bytes": the disk's new size, "changed": True if it has grown}. Raises NotFound if the VM owns no such disk,
    and UsageError if the disk would shrink or become too large.
    """
    async with host.occupy(vmid, "its disk is being enlarged", caller) as activity:
        guest = await host.require_own(vmid)
        storages = await host.read_storages()
        instance = host.running(vmid)
        await require_no_clones(host, guest, "changed")

        machine = parse_machine(vmid, guest.text)
        volume = _require_own_volume(machine, storages, key)
        if instance:
            volume_in_use = editing.volume_of(read_keys(instance.text).get(key, ""))
            if volume_in_use != str(volume):
                raise Conflict(f"{key} has changed since the VM was started", "shut the VM down and start it again")

        old_size = instance.sizes.get(key) if instance else None
        if not old_size:
            old_size = await measure(host, volume)
        if relative:
            size += old_size
        if not old_size <= size <= editing.MAX_SIZE:
            hint = f"to add to it, use a size such as +{editing.size_property(min(size, 1 << 40))}"
            raise UsageError(f"{key} is {format_size(old_size)}, and a disk can only grow, up to 1 PiB", hint)

        if size > old_size:
            size = await _grow(host, machine, instance, key, volume, size)

        # Record the size even if it has not changed: an earlier attempt may have been interrupted before this point.
        if instance is not None:
            instance.amend(_with_size(instance.text, key, volume, size), {key: size})
        async with volume_transaction.changing(host, activity, guest) as transaction:
            await transaction.commit(_with_size(guest.text, key, volume, size))

        has_grown = size > old_size
        if has_grown:
            await host.announce(activity, f"has a larger {key}: {format_size(size)}")
        return {"bytes": size, "changed": has_grown}


def _require_own_volume(machine: Machine, storages: Storages, key: str) -> Volume:
    """Return the volume of the disk `key`. Raises NotFound unless the disk is writable and the VM owns its volume."""
    disks = {disk.key: disk for disk in machine.disks if DISK_KEY.fullmatch(disk.key) and not disk.read_only}
    if key in disks:
        volume = storages.volume(disks[key].volume)
        if volume.owner == machine.vmid:
            return volume
    raise NotFound(f"VM {machine.vmid} has no disk {key[:20]} of its own; it has {', '.join(disks) or 'none'}")


async def _grow(host: Host, machine: Machine, instance: Instance | None, key: str, volume: Volume, size: int) -> int:
    """Enlarge a disk's volume to at least `size` bytes, and return its new size."""
    if instance is not None and volume.storage.kind == "dir":
        file_status = await asyncio.to_thread(host.volumes.stat, volume)
        size_limit = largest_file(size)
        if volume.format == "qcow2":
            size_limit += file_status.st_size
        _allow_size(machine.vmid, instance, size_limit)

    async with volume_transaction.lock_storage(host, volume):
        new_size = await asyncio.to_thread(host.volumes.grow, volume, size)

    # A running VM must learn the new size, and only QEMU can change the size in a qcow2 header.
    if instance is not None or volume.format == "qcow2":
        async with open_disks(host, machine, {key: volume}) as qemu:
            await qemu.execute("block_resize", {"node-name": key, "size": new_size})
    return new_size


def _with_size(text: str, key: str, volume: Volume, size: int) -> str:
    """Return a VM's configuration with the property `size` of the disk `key` set to `size` bytes."""
    old_value = read_keys(text)[key]
    new_value = editing.with_volume(old_value, volume, size=editing.size_property(size))
    return editing.edit_text(text, {key: new_value})


def _allow_size(vmid: int, instance: Instance, needed: int) -> None:
    """Let QEMU write files of `needed` bytes. Raises Conflict if this service is not permitted to raise that limit."""
    limits = Path(f"/proc/{instance.process.pid}/limits").read_text()
    limit = limits.partition("Max file size")[2].split()[0]  # fixed format
    try:
        if limit != "unlimited" and int(limit) < needed:
            resource.prlimit(instance.process.pid, resource.RLIMIT_FSIZE, (needed, needed))
    except PermissionError:
        text = "clusterd-guests lacks CAP_SYS_RESOURCE, which it needs to enlarge the disk file of a running VM"
        raise Conflict(text, f"first run `clusterctl guest shutdown {vmid}`") from None
