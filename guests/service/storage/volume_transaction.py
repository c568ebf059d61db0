"""Creates volumes, and perhaps a guest for them, so that an interruption at any step leaves nothing behind.

Each volume is recorded on disk before it is created. When the transaction ends, or after a crash, the recorded volumes
that the guest's file does not name are removed. A new guest's file has only the line `lock: create` until the commit.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from itertools import count

from clusterd.client import ClientError, ConfigRefused, Conflict
from clusterd.config.storage_file import list_volumes
from clusterd.paths import DATACENTER, closing_paths, guest_password_path
from guests.cluster import tree, vmids
from guests.cluster.tree import Change, File, Guest
from guests.config import password
from guests.config.guest_file import format_keys, guest_path
from guests.config.options import read_mac_prefix
from guests.config.storage import Storages, Volume
from guests.qemu.paths import read_record, remove_record, write_record
from guests.service.activity import Activity, Caller
from guests.service.host import Host

KIND = "draft"
"""The kind of the record that lists a transaction's volumes. It is part of a file name, so it must not change."""
_CLAIM = {"lock": "create"}
_LOCK_TIMEOUT = 120.0  # seconds
_BUSY_ID_WAIT = 0.2  # seconds to wait for another operation that occupies the next free ID


@dataclass(slots=True)
class VolumeTransaction:
    """A change of a guest that is not committed yet.

    guest:      the guest's configuration file before the change.
    mac_prefix: the first bytes of new MAC addresses.
    held:       pins the new files until the transaction ends; see `Volumes.create`.
    created:    the volumes that this transaction has created, or has begun to create.
    """

    host: Host
    activity: Activity
    guest: Guest
    storages: Storages
    mac_prefix: bytes
    held: ExitStack
    created: list[Volume] = field(default_factory=list)

    async def create(self, storage: str, size: int, image_format: str, base: Volume | None = None) -> Volume:
        """Create a volume of `size` bytes for the guest, and return it.

        image_format: raw or qcow2. It applies only to a file.
        base:         the template's volume, if the new volume is to be its linked clone.
        """
        host = self.host
        vmid = self.guest.vmid
        volume = await self._choose_volume(storage, image_format)
        if base and volume.storage.kind == "dir":
            volume = replace(volume, base=base.name)

        self.created.append(volume)
        await _record(host, vmid, self.created)

        # An earlier volume may have had the same name, and the new one must not count as matching a replica.
        await asyncio.to_thread(remove_record, host.paths.record(vmid, "unchanged"))

        async with lock_storage(host, volume):
            return await asyncio.to_thread(host.volumes.create, volume, size, base, self.held)

    async def _choose_volume(self, storage: str, image_format: str) -> Volume:
        """Return a volume with an unused name. Raises Conflict if a new guest finds a volume of an earlier guest."""
        vmid = self.guest.vmid
        for number in count(len(self.created)):
            volume = self.storages.new_volume(storage, vmid, number, image_format)
            name = f"vm-{vmid}-disk-{number}"
            if name in self.guest.text or any(name in str(created) for created in self.created):
                continue
            if not await asyncio.to_thread(self.host.volumes.exists, volume):
                break
            if _is_claim(self.guest):
                hint = f"check and remove {self.host.volumes.path(volume)}, or choose another ID"
                raise Conflict(f"the volume {volume} is left over from an earlier VM {vmid}", hint)
        return volume

    async def commit(self, text: str, *, hide_password: bool = False) -> None:
        """Replace the guest's file with `text`. Raises Conflict if the file has been changed in the meantime.

        hide_password: True to move the password in `text` to the guest's private file, in the same transaction.
        """
        change = Change()
        if hide_password:
            private_path = guest_password_path(self.guest.vmid)
            private_file = await tree.read_file(self.host.cluster, private_path)
            hidden = password.hide(text, private_file.text)
            change.write(private_path, private_file, hidden.private)
            text = hidden.public

        change.write(self.guest.path, File(self.guest.text, self.guest.revision), text)
        try:
            await change.commit(self.host.cluster)
        except Conflict:
            message = f"the configuration of VM {self.guest.vmid} was changed in the meantime"
            raise Conflict(message, "run the command again") from None


@asynccontextmanager
async def changing(host: Host, activity: Activity, guest: Guest) -> AsyncIterator[VolumeTransaction]:
    """Yield a volume transaction for a guest that `activity` occupies. Afterwards, remove what was not committed."""
    if not _is_claim(guest) and host.paths.record(guest.vmid, KIND).exists():  # left by an interrupted transaction
        await settle(host, guest.vmid)

    try:
        datacenter = await tree.read_file(host.cluster, DATACENTER)
        mac_prefix = read_mac_prefix(datacenter.text)
        storages = await host.read_storages()
        with ExitStack() as held:
            yield VolumeTransaction(host, activity, guest, storages, mac_prefix, held)
    finally:
        with suppress(ClientError, OSError):  # the supervisor tries again
            await settle(host, guest.vmid)


@asynccontextmanager
async def creating(host: Host, caller: Caller, vmid: int | None, what: str) -> AsyncIterator[VolumeTransaction]:
    """Claim an ID for a new guest of this node, and yield its volume transaction. Raises Conflict if `vmid` is in use.

    vmid: the guest's ID, or None for the next free ID.
    what: see Activity.
    """
    while True:
        if vmid:
            candidate = vmid
        else:
            candidate = await vmids.next_vmid(host.cluster, reserve=False)
            if other := host.activities.get(candidate):
                # Wait only briefly: the other operation may claim this ID, and then run for a long time.
                with suppress(TimeoutError):
                    await asyncio.wait_for(other.ended.wait(), _BUSY_ID_WAIT)
                continue

        async with host.occupy(candidate, what, caller) as activity:
            guest = await _claim(host, activity, is_next=not vmid)
            if guest is not None:
                host.paths.log(candidate).unlink(missing_ok=True)  # left by an earlier guest with this ID
                async with changing(host, activity, guest) as transaction:
                    yield transaction
                return

        if vmid:
            raise Conflict(f"VM {vmid} already exists", "omit the ID to get a free one")


async def _claim(host: Host, activity: Activity, is_next: bool) -> Guest | None:
    """Create the file of a new guest. Return None if its ID is already in use.

    is_next: True if the ID must still be the next free one. This avoids taking an ID that another user has just
             reserved.
    """
    vmid = activity.vmid
    cluster = host.cluster
    this_node = (await tree.require_node(cluster))["name"]
    await settle(host, vmid)

    while True:
        await tree.catch_up(cluster)
        await tree.require_target(cluster, this_node)
        change = await vmids.plan_release(cluster, vmid)
        for path in closing_paths(this_node):
            change.conditions[path] = 0  # the commit fails if this node has stopped accepting guests by then

        if vmid in await vmids.used_vmids(cluster):
            return None
        if is_next and vmid != await vmids.next_vmid(cluster, reserve=False):
            return None

        # The empty record makes `settle` remove the new file if this service crashes after the commit.
        await _record(host, vmid, [])
        change.write(guest_path(this_node, vmid), File(), format_keys(_CLAIM))

        # These files remain if the configuration of an earlier guest with this ID was removed by hand.
        marks = await tree.read_files(cluster, [path_of(vmid) for path_of in tree.MARKS])
        for path, mark in marks.items():
            change.write(path, mark, "")

        with suppress(Conflict):  # another guest or another reservation came first
            await change.commit(cluster)
            return await tree.require_guest(cluster, vmid)
        activity.check()


async def settle(host: Host, vmid: int) -> None:
    """Remove what a guest's volume transaction has created but not committed. Raises ClientError and OSError."""
    record_path = host.paths.record(vmid, KIND)
    recorded = read_record(record_path)
    if recorded is None:
        return

    guest = await tree.find_guest(host.cluster, vmid)
    storages = await host.read_storages()
    committed = set()
    if guest:
        committed = {f"{storage}:{name}" for storage, name in list_volumes(guest.text)}
    uncommitted = [name for name in recorded if name not in committed]

    to_remove = []
    for name in uncommitted:
        try:
            to_remove.append(storages.volume(name))
        except ConfigRefused as error:  # waiting for its storage would prevent all changes of the guest
            host.note(vmid, f"the unfinished volume {name} may remain: {error.message}")

    # The transaction's commit may still be on its way. Make it fail before its volumes are removed.
    if guest and guest.node == (await tree.require_node(host.cluster))["name"]:
        change = Change()
        if _is_claim(guest):
            change.write(guest.path, File(guest.text, guest.revision), "")
        elif uncommitted:
            change = tree.touch(guest)
        await change.commit(host.cluster)

    for volume in to_remove:
        await remove_volume(host, volume)
    await asyncio.to_thread(remove_record, record_path)


def _is_claim(guest: Guest) -> bool:
    """Return True if a guest's file only claims its ID, because the guest is still being created."""
    return guest.keys == _CLAIM


async def _record(host: Host, vmid: int, volumes: list[Volume]) -> None:
    names = [str(volume) for volume in volumes]
    await asyncio.to_thread(write_record, host.paths.record(vmid, KIND), names, durable=True)


async def remove_volume(host: Host, volume: Volume) -> None:
    """Destroy a volume, holding its storage's lock if it needs one. Raises ClientError and OSError."""
    async with lock_storage(host, volume):
        await asyncio.to_thread(host.volumes.remove, volume)


def lock_storage(host: Host, volume: Volume) -> AbstractAsyncContextManager[object]:
    """Return a cluster-wide lock for a shared volume group, because LVM's own lock covers only one host."""
    if volume.storage.kind == "lvm" and volume.storage.shared:
        return host.cluster.lease(f"storage-{volume.storage.name}", text=f"changing {volume}", wait=_LOCK_TIMEOUT)
    return nullcontext()
