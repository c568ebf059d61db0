"""Creates volumes, and perhaps a guest for them, so that an interruption at any step leaves nothing behind.

Each volume is recorded on disk before it is created. In the end, or after a crash, the recorded volumes that the
guest's file does not name are removed. A new guest's file has only the line `lock: create` until it is complete.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from itertools import count

from clusterd.client import ClientError, ConfigRefused, Conflict
from clusterd.config.storage_file import list_volumes
from clusterd.paths import DATACENTER, closing_paths
from guests.cluster import tree, vmids
from guests.cluster.tree import Change, File, Guest
from guests.config.guest_file import format_keys, guest_path
from guests.config.options import read_mac_prefix
from guests.config.storage import Storages, Volume
from guests.qemu.paths import read_record, remove_record, write_record
from guests.service.activity import Activity, Caller
from guests.service.host import Host

KIND = "draft"
_CLAIM = {"lock": "create"}
_LOCK_TIMEOUT = 120.0  # seconds


@dataclass(slots=True)
class VolumeTransaction:
    """A change of a guest that is not committed yet.

    guest: its file before the change.
    """

    host: Host
    activity: Activity
    guest: Guest
    storages: Storages
    mac_prefix: bytes
    created: list[Volume] = field(default_factory=list)

    async def create(self, storage: str, size: int, image_format: str, base: Volume | None = None) -> Volume:
        """Create a volume for the guest. base: the volume of a template, of which it is a linked clone."""
        volumes, vmid = self.host.volumes, self.guest.vmid
        for number in count(len(self.created)):
            volume = self.storages.new_volume(storage, vmid, number, image_format)
            if any(f"vm-{vmid}-disk-{number}" in text for text in (self.guest.text, *map(str, self.created))):
                continue
            if not await asyncio.to_thread(volumes.exists, volume):
                break
            if _is_claim(self.guest):
                hint = f"check and remove {volumes.path(volume)}, or choose another ID"
                raise Conflict(f"the volume {volume} is left over from an earlier VM {vmid}", hint)
        volume = replace(volume, base=base.name) if base and volume.storage.kind == "dir" else volume
        self.created.append(volume)
        await _record(self.host, vmid, self.created)
        await asyncio.to_thread(remove_record, self.host.paths.record(vmid, "unchanged"))  # its name may be an old one
        async with lock_storage(self.host, volume):
            await asyncio.to_thread(volumes.create, volume, size, base)
        return volume

    async def commit(self, text: str) -> None:
        """Replace the guest's file. Raises Conflict if it has been changed meanwhile."""
        change = Change()
        change.write(self.guest.path, File(self.guest.text, self.guest.revision), text)
        try:
            await change.commit(self.host.cluster)
        except Conflict:
            raise Conflict(
                f"the configuration of VM {self.guest.vmid} was changed in the meantime", "run the command again"
            ) from None


@asynccontextmanager
async def changing(host: Host, activity: Activity, guest: Guest) -> AsyncIterator[VolumeTransaction]:
    """Yield a draft for a guest that `activity` occupies."""
    if not _is_claim(guest) and host.paths.record(guest.vmid, KIND).exists():
        await settle(host, guest.vmid)
    try:
        prefix = read_mac_prefix((await tree.read_file(host.cluster, DATACENTER)).text)
        yield VolumeTransaction(host, activity, guest, await host.read_storages(), prefix)
    finally:
        with suppress(ClientError, OSError):  # the supervisor tries again
            await settle(host, guest.vmid)


@asynccontextmanager
async def creating(host: Host, caller: Caller, vmid: int | None, what: str) -> AsyncIterator[VolumeTransaction]:
    """Claim a number for a new guest of this node, and yield its draft. Raises Conflict if the number is in use.

    vmid: None for the next free number.
    what: see Activity.
    """
    while True:
        number = vmid or await vmids.next_vmid(host.cluster, reserve=False)
        if not vmid and (other := host.activities.get(number)):
            with suppress(TimeoutError):  # it may claim the number, and then take long
                await asyncio.wait_for(other.ended.wait(), 0.2)
            continue
        async with host.occupy(number, what, caller) as activity:
            if (guest := await _claim(host, activity, is_next=not vmid)) is not None:
                host.paths.log(number).unlink(missing_ok=True)
                async with changing(host, activity, guest) as transaction:
                    yield transaction
                return
        if vmid:
            raise Conflict(f"VM {vmid} already exists", "omit the ID to get a free one")


async def _claim(host: Host, activity: Activity, is_next: bool) -> Guest | None:
    """Create the file of a new guest. Return None if its number is already in use.

    is_next: True if the number must still be the next free one. This avoids taking a number that another user
             has just reserved.
    """
    vmid, cluster = activity.vmid, host.cluster
    me = (await tree.require_node(cluster))["name"]
    await settle(host, vmid)
    while True:
        await tree.catch_up(cluster)
        await tree.require_target(cluster, me)
        change = await vmids.plan_release(cluster, vmid)
        change.conditions |= dict.fromkeys(closing_paths(me), 0)
        if vmid in await vmids.used_vmids(cluster):
            return None
        if is_next and vmid != await vmids.next_vmid(cluster, reserve=False):
            return None
        await _record(host, vmid, [])
        change.write(guest_path(me, vmid), File(), format_keys(_CLAIM))
        for path, mark in (await tree.read_files(cluster, [place(vmid) for place in tree.MARKS])).items():
            change.write(path, mark, "")  # left by a guest whose file was removed by hand
        with suppress(Conflict):  # another guest or another reservation came first
            await change.commit(cluster)
            return await tree.require_guest(cluster, vmid)
        activity.check()


async def settle(host: Host, vmid: int) -> None:
    """Remove what a draft has created but not committed. Raises ClientError and OSError."""
    path = host.paths.record(vmid, KIND)
    if (recorded := read_record(path)) is None:
        return
    guest, storages = await tree.find_guest(host.cluster, vmid), await host.read_storages()
    named = set(map(":".join, list_volumes(guest.text))) if guest else set()
    left = []
    for name in (name for name in recorded if name not in named):
        try:
            left.append(storages.volume(name))
        except ConfigRefused as error:  # waiting for its storage would prevent all changes of the guest
            host.note(vmid, f"the unfinished volume {name} may remain: {error.message}")
    if guest and guest.node == (await tree.require_node(host.cluster))["name"]:
        change = Change()
        if _is_claim(guest):
            change.write(guest.path, File(guest.text, guest.revision), "")
        elif set(recorded) - named:
            change = tree.touch(guest)  # so that a late commit fails
        await change.commit(host.cluster)
    for volume in left:
        await remove_volume(host, volume)
    await asyncio.to_thread(remove_record, path)


def _is_claim(guest: Guest) -> bool:
    return guest.keys == _CLAIM


async def _record(host: Host, vmid: int, volumes: list[Volume]) -> None:
    await asyncio.to_thread(write_record, host.paths.record(vmid, KIND), list(map(str, volumes)), durable=True)


async def remove_volume(host: Host, volume: Volume) -> None:
    async with lock_storage(host, volume):
        await asyncio.to_thread(host.volumes.remove, volume)


def lock_storage(host: Host, volume: Volume) -> AbstractAsyncContextManager[object]:
    """Return a cluster-wide lock for a shared volume group, because LVM's own lock covers only one host."""
    if volume.storage.kind == "lvm" and volume.storage.shared:
        return host.cluster.lease(f"storage-{volume.storage.name}", text=f"changing {volume}", wait=_LOCK_TIMEOUT)
    return nullcontext()
