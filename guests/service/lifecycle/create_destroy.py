"""Creates and destroys guests on this node."""

from __future__ import annotations

import asyncio
import re
import uuid

from clusterd.client import Conflict
from clusterd.paths import REPLICATION_JOBS
from guests.cluster import tree
from guests.cluster.tree import Change, File
from guests.config import jobs
from guests.config.devices import VOLUME_KEY
from guests.config.editing import UNUSED_KEY, volume_of
from guests.config.guest_file import is_set
from guests.config.storage import Storages, Volume
from guests.qemu.paths import remove_record
from guests.service.activity import Answer, Caller
from guests.service.host import Host
from guests.service.lifecycle.settings import apply_settings
from guests.service.storage import volume_transaction
from guests.service.storage.linked_clones import require_no_clones


async def define(
    host: Host, caller: Caller, vmid: int | None, settings: dict[str, str], files: dict[str, int]
) -> Answer:
    """Create a VM with its disks, and return {"id": its ID}. Raises Conflict if `vmid` is in use.

    vmid:            the VM's ID, or None for the next free ID.
    settings, files: see `change` in settings.py.
    """
    async with volume_transaction.creating(host, caller, vmid, "it is being created") as transaction:
        defaults = {"smbios1": f"uuid={uuid.uuid4()}", "vmgenid": "1"}
        await apply_settings(transaction, "", defaults | settings, files, "create")
        await host.announce(transaction.activity, f"was created on {transaction.guest.node}")
    return {"id": transaction.guest.vmid}


async def destroy(host: Host, caller: Caller, vmid: int, revision: int) -> Answer:
    """Remove a stopped guest, its disks and its replication jobs.

    revision: the revision of the guest's configuration file for which the user confirmed the removal.

    Return {"copies": the nodes to which the guest was replicated}. Raises Conflict if the guest is running, has the
    setting `protection`, has linked clones, or has been changed since `revision`.
    """
    async with host.occupy(vmid, "it is being destroyed", caller) as activity:
        guest = await host.require_own(vmid)
        _require_destroyable(host, guest, revision)
        volumes = _own_volumes(guest, await host.read_storages())
        await require_no_clones(host, guest, "destroyed")

        mark_paths = [path_of(vmid) for path_of in tree.MARKS]
        files = await tree.read_files(host.cluster, [REPLICATION_JOBS, *mark_paths])
        jobs_file = files[REPLICATION_JOBS]
        change = Change()
        change.write(guest.path, File(guest.text or "\n", revision), "")
        change.write(REPLICATION_JOBS, jobs_file, jobs.remove_jobs(jobs_file.text, vmid))
        for path in mark_paths:
            change.write(path, files[path], "")

        # After the commit, nothing refers to the volumes. So first make sure that their storages are available.
        for volume in volumes:
            await asyncio.to_thread(host.volumes.check_storage, volume.storage)
        await change.commit(host.cluster)

        for volume in volumes:
            await volume_transaction.remove_volume(host, volume)
            if "cloudinit" not in volume.name:  # only Proxmox VE creates such a volume
                await activity.step(f"removed {volume}")
        await host.announce(activity, f"was destroyed on {guest.node}")

        for local_file in (host.paths.log(vmid), host.paths.console(vmid), host.paths.record(vmid, "unchanged")):
            await asyncio.to_thread(remove_record, local_file)

        replica_nodes = [job.target for job in jobs.read_jobs(jobs_file.text) if job.vmid == vmid]
        return {"copies": replica_nodes}


def _require_destroyable(host: Host, guest: tree.Guest, revision: int) -> None:
    vmid = guest.vmid
    if host.running(vmid):
        raise Conflict(f"VM {vmid} is running", f"first run `clusterctl guest shutdown {vmid}`")
    if is_set(guest.keys, "protection"):
        raise Conflict(
            f"VM {vmid} has the setting `protection`, which forbids destroying it",
            f"first run `clusterctl guest set {vmid} protection=0`",
        )
    if guest.revision != revision:
        raise Conflict(f"VM {vmid} has changed in the meantime", "run the command again")


def _own_volumes(guest: tree.Guest, storages: Storages) -> list[Volume]:
    """Return the volumes that were created for a guest. This works even if its configuration has unsupported keys."""
    names = set()
    for key, value in guest.keys.items():
        if VOLUME_KEY.fullmatch(key) or UNUSED_KEY.fullmatch(key):
            names.add(volume_of(value))

    volumes = []
    for name in sorted(names):
        if ":" not in name or re.search(":(iso/|cloudinit)", name):
            continue
        volume = storages.volume(name)
        if volume.owner == guest.vmid:
            volumes.append(volume)
    return volumes
