"""Enlarges a disk, also while its guest runs."""

from __future__ import annotations

import asyncio
import resource
from pathlib import Path

from clusterd.client import Conflict, NotFound, UsageError
from clusterd.text import format_size
from guests.config import editing
from guests.config.devices import DISK_KEY
from guests.config.guest_file import read_keys
from guests.config.machine import parse_machine
from guests.qemu.instance import Instance
from guests.qemu.limits import largest_file
from guests.service.activity import Answer, Caller
from guests.service.host import Host
from guests.service.migration.outgoing import open_disks
from guests.service.storage import volume_transaction
from guests.service.storage.disk_copy import measure
from guests.service.storage.linked_clones import require_no_clones


async def resize(host: Host, caller: Caller, vmid: int, key: str, size: int, relative: bool) -> Answer:
    """Enlarge the disk `key` to `size` bytes, or by that many if `relative` is True."""
    async with host.occupy(vmid, "its disk is being enlarged", caller) as activity:
        guest, storages, instance = await host.require_own(vmid), await host.read_storages(), host.running(vmid)
        await require_no_clones(host, guest, "changed")
        machine = parse_machine(vmid, guest.text)
        disks = {one.key: one for one in machine.disks if DISK_KEY.fullmatch(one.key) and not one.read_only}
        if key not in disks or (volume := storages.volume(disks[key].volume)).owner != vmid:
            raise NotFound(f"VM {vmid} has no disk {key[:20]} of its own; it has {', '.join(disks) or 'none'}")
        if instance and editing.volume_of(read_keys(instance.text).get(key, "")) != str(volume):
            raise Conflict(f"{key} has changed since the VM was started", "shut the VM down and start it again")
        before = (instance and instance.sizes.get(key)) or await measure(host, volume)
        size += before * relative
        if not before <= size <= editing.MAX_SIZE:
            hint = f"to add to it, use a size such as +{editing.size_property(min(size, 1 << 40))}"
            raise UsageError(f"{key} is {format_size(before)}, and a disk can only grow, up to 1 PiB", hint)
        if size > before:
            if instance is not None and volume.storage.kind == "dir":
                kept = (await asyncio.to_thread(host.volumes.stat, volume)).st_size * (volume.format == "qcow2")
                _allow_size(vmid, instance, kept + largest_file(size))
            async with volume_transaction.lock_storage(host, volume):
                size = await asyncio.to_thread(host.volumes.grow, volume, size)
            if instance is not None or volume.format == "qcow2":
                async with open_disks(host, machine, {key: volume}) as qemu:
                    await qemu.execute("block_resize", {"node-name": key, "size": size})
        note = {"size": editing.size_property(size)}
        if instance is not None:
            value = editing.with_volume(read_keys(instance.text)[key], volume, **note)
            instance.amend(editing.edit_text(instance.text, {key: value}), {key: size})
        async with volume_transaction.changing(host, activity, guest) as transaction:
            await transaction.commit(
                editing.edit_text(guest.text, {key: editing.with_volume(guest.keys[key], volume, **note)})
            )
        if size > before:
            await host.announce(activity, f"has a larger {key}: {format_size(size)}")
        return {"bytes": size, "changed": size > before}


def _allow_size(vmid: int, instance: Instance, needed: int) -> None:
    """Let QEMU write files of `needed` bytes. Raises Conflict if this process may not."""
    limits = Path(f"/proc/{instance.process.pid}/limits").read_text()
    limit = limits.partition("Max file size")[2].split()[0]  # fixed format
    try:
        if limit != "unlimited" and int(limit) < needed:
            resource.prlimit(instance.process.pid, resource.RLIMIT_FSIZE, (needed, needed))
    except PermissionError:
        text = "clusterd-guests lacks CAP_SYS_RESOURCE, which it needs to enlarge the disk file of a running VM"
        raise Conflict(text, f"first run `clusterctl guest shutdown {vmid}`") from None
