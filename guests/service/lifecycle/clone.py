"""Creates a VM as a full clone of another VM, or as a linked clone of a template."""

from __future__ import annotations

from clusterd.client import Conflict
from guests.cluster import passwords, tree
from guests.config import editing
from guests.config.devices import DISK_KEY
from guests.config.guest_file import format_keys, is_set
from guests.config.machine import parse_machine
from guests.config.storage import Volume
from guests.service.activity import Answer, Caller
from guests.service.host import Host
from guests.service.storage import volume_transaction
from guests.service.storage.disk_copy import copy_volumes, current_keys, list_unwritten, measure


async def clone(
    host: Host, caller: Caller, vmid: int, new: int | None, name: str | None, full: bool, storage: str | None
) -> Answer:
    """Clone a VM on this node. The clone gets new MAC addresses and a new UUID.

    The disks of a template are linked where their storage allows it, unless `full` or `storage` is given. Replicated
    disks are never linked: another node could recover the template and change it.

    new:     the clone's ID, or None for the next free ID.
    name:    the clone's name, or None to derive it from the original's name.
    storage: the storage for all new disks, or None to create each disk on the storage of its original.

    Return {"id": the clone's ID, "linked": the keys of the linked disks}. Raises Conflict if `new` is in use.
    """
    if new == vmid:
        raise Conflict(f"VM {vmid} already exists", "omit the ID to get a free one")

    async with host.occupy(vmid, "it is being cloned", caller) as activity:
        guest = await host.require_own(vmid)
        guest = await passwords.require_revealed(host.cluster, guest)
        instance = host.running(vmid)
        keys = current_keys(guest, instance)
        may_link = is_set(keys, "template") and not (full or storage or instance)
        is_replicated = bool(await tree.read_replica_nodes(host.cluster, vmid))

        keys = {key: value for key, value in keys.items() if key not in ("template", "protection")}
        parse_machine(vmid, format_keys(keys))  # refuses an unsupported configuration before an ID is claimed

        async with volume_transaction.creating(host, caller, new, f"it is being cloned from VM {vmid}") as transaction:
            new = transaction.guest.vmid
            keys["name"] = name or f"{keys.get('name', 'vm')[:100]}-{new}"
            disks = parse_machine(new, format_keys(keys), doing="create").disks
            sources = transaction.storages.volumes(disk for disk in disks if not disk.cdrom)
            linked = [key for key in sources if may_link and _can_link(key, sources[key], vmid, is_replicated)]

            volumes: dict[str, Volume] = {}
            for key, source in sources.items():
                image_format = "qcow2" if DISK_KEY.fullmatch(key) else "raw"
                base = source if key in linked else None
                size = await measure(host, source)
                volumes[key] = await transaction.create(storage or source.storage.name, size, image_format, base)

            to_copy = {key: source for key, source in sources.items() if key not in linked}
            targets = {key: volumes[key] for key in to_copy}
            await copy_volumes(host, activity, to_copy, targets, instance, list_unwritten(guest, disks))

            clone_keys = editing.derive_keys(keys, new, volumes, transaction.mac_prefix)
            await transaction.commit(format_keys(clone_keys), hide_password=True)
            await host.announce(transaction.activity, f"was cloned from VM {vmid}")
        return {"id": new, "linked": linked}


def _can_link(key: str, source: Volume, template_id: int, is_replicated: bool) -> bool:
    """Return True if a template's volume can be the base of a linked clone."""
    if not DISK_KEY.fullmatch(key):  # the EFI variables or the TPM's state
        return False
    if source.storage.kind not in ("dir", "lvmthin"):
        return False
    if source.base or source.owner != template_id:
        return False
    return source.storage.shared or not is_replicated
