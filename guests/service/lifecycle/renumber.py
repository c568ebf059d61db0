"""Gives a stopped guest and its volumes another number.

The guest's file moves first, which claims the new number. It carries a lock until all volumes have been renamed, so an
interrupted operation leaves a guest that cannot start. Repeating the operation completes it.
"""

from __future__ import annotations

import asyncio
import re

from clusterd.client import Conflict, UsageError
from clusterd.config.datacenter import LEAST_ID, MAX_ID
from clusterd.config.storage_file import list_volumes, replace_volumes
from clusterd.paths import REPLICATION_JOBS, firewall_path, rule_path
from guests.cluster import tree, vmids
from guests.cluster.tree import Change, File, Guest
from guests.config import jobs
from guests.config.guest_file import guest_path, renumbering_lock
from guests.config.storage import Storages, Volume
from guests.qemu.paths import remove_record
from guests.service.activity import Answer, Caller
from guests.service.host import Host
from guests.service.storage.linked_clones import require_no_clones
from guests.service.storage.volume_transaction import lock_storage


async def renumber(host: Host, caller: Caller, vmid: int, new: int) -> Answer:
    """Give the guest `vmid` the number `new`. Raises Conflict if it is running or replicated, or `new` is in use."""
    if not LEAST_ID <= new <= MAX_ID:
        raise UsageError(f"a guest's ID must be {LEAST_ID} to {MAX_ID}", "run `clusterctl guest next-id`")
    cluster, what, lock = host.cluster, f"its ID is being changed to {new}", renumbering_lock(vmid)
    async with host.occupy(vmid, what, caller), host.occupy(new, what, caller) as activity:
        storages = await host.read_storages()
        if await tree.find_guest(cluster, new) is None:
            await _claim(host, await host.require_own(vmid, even_if_held=True), new, storages)
        guest = await tree.require_guest(cluster, new)
        if not guest.text.startswith(lock) or guest.node != (await tree.require_node(cluster))["name"]:
            raise Conflict(f"VM {new} already exists", "run `clusterctl guest next-id` to get a free ID")
        names = _new_names(guest.text, vmid, new, storages)
        for old, to in names.items():
            if [await asyncio.to_thread(host.volumes.exists, volume) for volume in (old, to)] == [True, False]:
                async with lock_storage(host, old):
                    await asyncio.to_thread(host.volumes.rename, old, to)
                await activity.step(f"renamed {old} to {to}")
        renamed = {str(old): str(to) for old, to in names.items()}
        text = replace_volumes(guest.text.removeprefix(lock), lambda *old: renamed.get(":".join(old), ":".join(old)))
        change = Change()
        change.write(guest.path, File(guest.text, guest.revision), text or "\n")
        await change.commit(cluster)
        await host.announce(activity, f"was renumbered; its old ID was {vmid}")
        return {}


async def _claim(host: Host, guest: Guest, new: int, storages: Storages) -> None:
    """Check that a guest can be renumbered, then move and lock its file."""
    cluster, vmid = host.cluster, guest.vmid
    if host.running(vmid):
        raise Conflict(f"VM {vmid} is running", f"first run `clusterctl guest shutdown {vmid}`")
    await require_no_clones(host, guest, "renumbered")
    if new in await vmids.used_vmids(cluster):
        raise Conflict(f"container {new} already exists", "run `clusterctl guest next-id` to get a free ID")
    marks = {place(vmid): place(new) for place in (*tree.MARKS, firewall_path)}
    files = await tree.read_files(cluster, [REPLICATION_JOBS, *marks, *marks.values()])
    if files[rule_path(vmid)].revision:
        raise Conflict(f"VM {vmid} has affinity rules", f"first run `clusterctl guest rule {vmid} --remove`")
    if job := next((job for job in jobs.read_jobs(files[REPLICATION_JOBS].text) if job.vmid == vmid), None):
        hint = f"first run `clusterctl guest replicate {vmid} {job.target} --remove`"
        raise Conflict(f"VM {vmid} is replicated to {job.target}", hint)
    others = [one for one in await tree.read_guests(cluster, await tree.read_owners(cluster)) if one.vmid != vmid]
    for old, to in _new_names(guest.text, vmid, new, storages).items():
        if user := next((one for one in others if (old.storage.name, old.name) in list_volumes(one.text)), None):
            hint = f"remove it there first: clusterctl fs edit {user.path}"
            raise Conflict(f"VM {user.vmid} also uses the volume {old}", hint)
        if await asyncio.to_thread(host.volumes.exists, to):
            hint = f"check and remove {host.volumes.path(to)}, or choose another ID"
            raise Conflict(f"the volume {to} is left over from an earlier VM {new}", hint)
    change = Change()
    change.write(guest.path, File(guest.text or "\n", guest.revision), "")
    change.write(guest_path(guest.node, new), File(), renumbering_lock(vmid) + guest.text)
    for old_path, new_path in marks.items():
        change.write(new_path, files[new_path], files[old_path].text)
        change.write(old_path, files[old_path], "")
    await asyncio.to_thread(remove_record, host.paths.record(vmid, "unchanged"))
    await change.commit(cluster)


def _new_names(text: str, vmid: int, new: int, storages: Storages) -> dict[Volume, Volume]:
    """Return the new name of each volume that was created for a guest. Raises ConfigRefused if one is unsupported."""
    own = re.compile(rf"(?:^|(?<=/)){vmid}(?=/)|(?:(?<=^vm-)|(?<=/vm-)|(?<=^base-)|(?<=/base-)){vmid}(?=-)")
    return {
        storages.volume(f"{storage}:{name}"): storages.volume(f"{storage}:{own.sub(str(new), name)}")
        for storage, name in list_volumes(text)
        if own.search(name) and not name.startswith(("iso/", "snippets/"))
    }
