"""Creates a guest as a copy of another one, or as a linked clone of a template."""

from __future__ import annotations

from clusterd.client import Conflict
from guests.cluster import tree
from guests.config import editing
from guests.config.devices import DISK_KEY
from guests.config.guest_file import format_keys, is_set
from guests.config.machine import parse_machine
from guests.service.activity import Answer, Caller
from guests.service.host import Host
from guests.service.storage import volume_transaction
from guests.service.storage.disk_copy import copy_volumes, current_keys, measure


async def clone(
    host: Host, caller: Caller, vmid: int, new: int | None, name: str | None, full: bool, storage: str | None
) -> Answer:
    """Clone a guest on this node, with new MAC addresses and a new UUID.

    The disks of a template are linked where their storage allows it, unless `full` or `storage` is given. Replicated
    disks are never linked: another node could take the template and change it.

    new: the clone's number, or None for the next free one.
    """
    if new == vmid:
        raise Conflict(f"VM {vmid} already exists", "omit the ID to get a free one")
    async with host.occupy(vmid, "it is being cloned", caller) as activity:
        guest, instance = await host.require_own(vmid), host.running(vmid)
        keys = current_keys(guest, instance)
        may_link = is_set(keys, "template") and not (full or storage or instance)
        is_replicated = bool(await tree.read_replica_nodes(host.cluster, vmid))
        keys = {key: value for key, value in keys.items() if key not in ("template", "protection")}
        parse_machine(vmid, format_keys(keys))
        async with volume_transaction.creating(host, caller, new, f"it is being cloned from VM {vmid}") as transaction:
            new = transaction.guest.vmid
            keys["name"] = name or f"{keys.get('name', 'vm')[:100]}-{new}"
            disks = parse_machine(new, format_keys(keys), doing="create").disks
            sources, volumes = transaction.storages.volumes(one for one in disks if not one.cdrom), {}
            copied = dict(sources)
            for key, source in sources.items():
                is_disk, kind = bool(DISK_KEY.fullmatch(key)), source.storage.kind
                is_linked = (
                    may_link and is_disk and kind in ("dir", "lvmthin") and not source.base and source.owner == vmid
                )
                is_linked = is_linked and (source.storage.shared or not is_replicated)
                form, size = "qcow2" if is_disk else "raw", await measure(host, source)
                volumes[key] = await transaction.create(
                    storage or source.storage.name, size, form, source if is_linked else None
                )
                if is_linked:
                    del copied[key]
            await copy_volumes(host, activity, copied, {key: volumes[key] for key in copied}, instance)
            await transaction.commit(format_keys(editing.derive_keys(keys, new, volumes, transaction.mac_prefix)))
            await host.announce(transaction.activity, f"was cloned from VM {vmid}")
        return {"id": new, "linked": [key for key in volumes if key not in copied]}
