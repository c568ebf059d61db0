"""Changes the ID of a stopped guest, and renames its volumes to match.

The guest's file is renamed first, which claims the new ID. The file has a lock until all volumes have been renamed, so
an interrupted operation leaves a guest that cannot start. Repeating the operation completes it.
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
from guests.service.activity import Activity, Answer, Caller
from guests.service.host import Host
from guests.service.storage.linked_clones import require_no_clones
from guests.service.storage.volume_transaction import lock_storage


async def renumber(host: Host, caller: Caller, vmid: int, new: int) -> Answer:
    """Change a guest's ID from `vmid` to `new`.

    Raises UsageError if `new` is out of range. Raises Conflict if `new` is in use, or if the guest is running, is
    replicated, has affinity rules or linked clones, or shares a volume with another guest.
    """
    if not LEAST_ID <= new <= MAX_ID:
        raise UsageError(f"a guest's ID must be {LEAST_ID} to {MAX_ID}", "run `clusterctl guest next-id`")

    cluster = host.cluster
    what = f"its ID is being changed to {new}"
    lock_line = renumbering_lock(vmid)
    async with host.occupy(vmid, what, caller), host.occupy(new, what, caller) as activity:
        storages = await host.read_storages()
        if await tree.find_guest(cluster, new) is None:
            original = await host.require_own(vmid, even_if_held=True)
            await _claim(host, original, new, storages)

        # The lock shows that this call or an interrupted one has claimed the ID. Without it, this is another guest.
        guest = await tree.require_guest(cluster, new)
        if not guest.text.startswith(lock_line) or guest.node != (await tree.require_node(cluster))["name"]:
            raise Conflict(f"VM {new} already exists", "run `clusterctl guest next-id` to get a free ID")

        renames = _new_names(guest.text, vmid, new, storages)
        await _rename_volumes(host, activity, renames)

        text = _with_new_names(guest.text.removeprefix(lock_line), renames)
        change = Change()
        change.write(guest.path, File(guest.text, guest.revision), text or "\n")
        await change.commit(cluster)
        await host.announce(activity, f"was renumbered; its old ID was {vmid}")
        return {}


async def _claim(host: Host, guest: Guest, new: int, storages: Storages) -> None:
    """Check that a guest can be renumbered. Then rename its files, and lock its configuration, in one transaction."""
    cluster = host.cluster
    vmid = guest.vmid
    if host.running(vmid):
        raise Conflict(f"VM {vmid} is running", f"first run `clusterctl guest shutdown {vmid}`")
    await require_no_clones(host, guest, "renumbered")
    if new in await vmids.used_vmids(cluster):
        raise Conflict(f"container {new} already exists", "run `clusterctl guest next-id` to get a free ID")

    new_paths = {path_of(vmid): path_of(new) for path_of in (*tree.MARKS, firewall_path)}
    files = await tree.read_files(cluster, [REPLICATION_JOBS, *new_paths, *new_paths.values()])
    if files[rule_path(vmid)].revision:
        raise Conflict(f"VM {vmid} has affinity rules", f"first run `clusterctl guest rule {vmid} --remove`")
    for job in jobs.read_jobs(files[REPLICATION_JOBS].text):
        if job.vmid == vmid:
            hint = f"first run `clusterctl guest replicate {vmid} {job.target} --remove`"
            raise Conflict(f"VM {vmid} is replicated to {job.target}", hint)
    await _require_renamable_volumes(host, guest, new, storages)

    change = Change()
    change.write(guest.path, File(guest.text or "\n", guest.revision), "")
    change.write(guest_path(guest.node, new), File(), renumbering_lock(vmid) + guest.text)
    for old_path, new_path in new_paths.items():
        change.write(new_path, files[new_path], files[old_path].text)
        change.write(old_path, files[old_path], "")
    await asyncio.to_thread(remove_record, host.paths.record(vmid, "unchanged"))
    await change.commit(cluster)


async def _require_renamable_volumes(host: Host, guest: Guest, new: int, storages: Storages) -> None:
    """Raise Conflict if another guest uses one of a guest's volumes, or if a volume's new name is in use."""
    owners = await tree.read_owners(host.cluster)
    all_guests = await tree.read_guests(host.cluster, owners)
    others = [other for other in all_guests if other.vmid != guest.vmid]

    for volume, renamed in _new_names(guest.text, guest.vmid, new, storages).items():
        for other in others:
            if (volume.storage.name, volume.name) in list_volumes(other.text):
                hint = f"remove it there first: clusterctl fs edit {other.path}"
                raise Conflict(f"VM {other.vmid} also uses the volume {volume}", hint)
        if await asyncio.to_thread(host.volumes.exists, renamed):
            hint = f"check and remove {host.volumes.path(renamed)}, or choose another ID"
            raise Conflict(f"the volume {renamed} is left over from an earlier VM {new}", hint)


async def _rename_volumes(host: Host, activity: Activity, renames: dict[Volume, Volume]) -> None:
    """Rename volumes, except those that an interrupted operation has already renamed."""
    for volume, renamed in renames.items():
        old_exists = await asyncio.to_thread(host.volumes.exists, volume)
        new_exists = await asyncio.to_thread(host.volumes.exists, renamed)
        if old_exists and not new_exists:
            async with lock_storage(host, volume):
                await asyncio.to_thread(host.volumes.rename, volume, renamed)
            await activity.step(f"renamed {volume} to {renamed}")


def _with_new_names(text: str, renames: dict[Volume, Volume]) -> str:
    """Return the text of a guest's file with the new names of its volumes."""
    names = {str(volume): str(renamed) for volume, renamed in renames.items()}

    def rename(storage: str, name: str) -> str:
        old_name = f"{storage}:{name}"
        return names.get(old_name, old_name)

    return replace_volumes(text, rename)


def _new_names(text: str, vmid: int, new: int, storages: Storages) -> dict[Volume, Volume]:
    """Map each volume that was created for a guest to the renamed volume. Raises ConfigRefused if unsupported."""
    # The ID is a folder's name, or follows `vm-` or `base-`. It occurs twice in `100/vm-100-disk-0.qcow2`.
    old_id = re.compile(rf"(?:^|(?<=/)){vmid}(?=/)|(?:(?<=^vm-)|(?<=/vm-)|(?<=^base-)|(?<=/base-)){vmid}(?=-)")
    renames = {}
    for storage, name in list_volumes(text):
        if not old_id.search(name) or name.startswith(("iso/", "snippets/")):
            continue
        volume = storages.volume(f"{storage}:{name}")
        new_name = old_id.sub(str(new), name)
        renames[volume] = storages.volume(f"{storage}:{new_name}")
    return renames
