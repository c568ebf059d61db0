"""Sends the blocks that have changed since an earlier copy, for replication and for a migration to that copy.

The blocks of one moment are first saved in local temporary images and sent from there, so a running guest never waits
for the network.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from clusterd.client import LimitExceeded
from clusterd.text import format_size
from guests.config.storage import Volume
from guests.qemu.command_line import block_node
from guests.qemu.instance import Instance
from guests.qemu.volumes import Image
from guests.service.host import Host
from guests.service.storage.disk_copy import frozen
from guests.service.transfer.dirty_bitmaps import BLOCK, read_counts, tracked_keys
from guests.service.transfer.disk_transfer import TEMPORARY, Sender, read_sizes, remote_node

_SPARE = 64 << 20  # bytes that must stay free beside the temporary images
_ROUNDS, _FEW, _TOO_MANY = 4, 4 << 20, 64 << 20  # of a migration; the bytes that are left for its pause


def has_room(host: Host, volume: Volume, size: int) -> bool:
    """Return True if a temporary image for a volume can take `size` bytes, and as many again. This call blocks."""
    return host.volumes.free_space(host.volumes.scratch(volume, "delta")) >= 2 * size + _SPARE


async def estimate(host: Host, local: Mapping[str, Volume], counts: Mapping[str, int]) -> int:
    """Return an upper limit for the bytes that changed blocks occupy.

    A trim marks all free space as changed, but such blocks take no room. So a file's own size is a limit too.
    """
    total = 0
    for key, count in counts.items():
        is_file = local[key].storage.kind == "dir"
        total += (
            min(count, (await asyncio.to_thread(host.volumes.stat, local[key])).st_blocks * 512) if is_file else count
        )
    return total


async def send_changes(
    host: Host, sender: Sender, local: Mapping[str, Volume], bitmap: str, actions: list[dict[str, Any]], *, freeze: bool
) -> float:
    """Send the blocks that a bitmap marks, and all of the disks without one. Return the monotonic time of that state.

    Raises LimitExceeded if there is no room for them. The guest's own writes would fail if an image could not grow.

    actions: for the QMP transaction at that moment. They add the bitmaps for later changes.
    freeze:  True to let the guest's agent freeze its file systems for that moment.
    """
    instance, tracked = sender.instance, tracked_keys(local)
    needed = await estimate(host, local, await read_counts(instance, tracked, bitmap))
    for key, size in read_sizes(instance, local).items():
        if not await asyncio.to_thread(has_room, host, local[key], needed):
            place = host.volumes.path(host.volumes.scratch(local[key], "delta")).parent
            raise LimitExceeded(f"{place} has no space for {format_size(needed)} of changed blocks")
        await _add_delta(host, instance, key, host.volumes.scratch(local[key], "changes"), size)
    backups = [
        {"type": "blockdev-backup", "data": _backup(key, _delta(key), bitmap * (key in tracked))} for key in local
    ]
    async with frozen(sender.activity, instance, wanted=freeze):
        taken = time.monotonic()
        await instance.execute("transaction", {"actions": [*actions, *backups]})
    await sender.wait_for_jobs("concluded")
    await sender.mirror({key: _delta(key) for key in local}, "top")
    await sender.finish_mirrors()
    for key in local:
        await instance.execute("blockdev-del", {"node-name": _delta(key)})
    return taken


async def mirror_changes(host: Host, sender: Sender, local: Mapping[str, Volume], bitmap: str) -> str:
    """Bring a target that has an earlier copy in sync with a running guest, except for a few blocks.

    QEMU cannot start a mirror from a bitmap. So the changes are sent in rounds until few are left, and a mirror then
    takes the new writes. Return the bitmap of the blocks between the last round and the mirror, for `send_rest`. If
    that leaves too many, the whole disks are mirrored, and the result is "".
    """
    instance, tracked = sender.instance, {key: local[key] for key in tracked_keys(local)}

    async def is_below(limit: int) -> bool:
        return sum((await read_counts(instance, tracked, bitmap)).values()) <= limit

    with suppress(LimitExceeded):
        for number in range(_ROUNDS):
            added = ({"node": key, "name": f"{TEMPORARY}{number}", "granularity": BLOCK} for key in tracked)
            actions = [{"type": "block-dirty-bitmap-add", "data": data} for data in added]
            await send_changes(host, sender, tracked, bitmap, actions, freeze=False)
            bitmap = f"{TEMPORARY}{number}"
            if await is_below(_FEW):
                break
    if not (bitmap.startswith(TEMPORARY) and await is_below(_TOO_MANY)):
        await sender.activity.warn(
            "too many blocks keep changing, or there is no space for them: copying the whole disks"
        )
        await sender.mirror({key: key for key in local})
        return ""
    await sender.mirror({key: key for key in tracked}, "none")
    for key in tracked:
        await instance.execute("block-dirty-bitmap-disable", {"node": key, "name": bitmap})
    await sender.mirror({key: key for key in local if key not in tracked})
    return bitmap


async def send_rest(sender: Sender, local: Mapping[str, Volume], bitmap: str) -> None:
    """Send the blocks that a bitmap marks, straight to the target. The guest must be paused or off."""
    for key in tracked_keys(local):
        await sender.instance.execute("blockdev-backup", _backup(key, remote_node(key), bitmap))
    await sender.wait_for_jobs("concluded")


def _backup(key: str, target: str, bitmap: str) -> dict[str, object]:
    source = {"sync": "bitmap", "bitmap": bitmap, "bitmap-mode": "never"} if bitmap else {"sync": "full"}
    return {"job-id": key, "device": key, "target": target, "auto-dismiss": False, **source}


async def _add_delta(host: Host, instance: Instance, key: str, delta: Volume, size: int) -> None:
    """Create a temporary image for a disk's changed blocks, unlink its file, and attach it to QEMU."""

    def create() -> Image:
        host.volumes.remove(delta)
        host.volumes.create(delta, size)
        try:
            return host.volumes.open(delta, direct=False)
        finally:
            host.volumes.remove(delta)

    image = await asyncio.to_thread(create)
    fdset: dict[str, int] = {}
    try:
        for descriptor in image.descriptors:
            added = await instance.execute("add-fd", {**fdset, "opaque": TEMPORARY}, descriptor=descriptor)
            fdset = {"fdset-id": added["fdset-id"]}
    finally:
        image.close()
    empty = {"driver": "null-co", "size": size, "read-zeroes": True}  # so that a mirror copies only the changed blocks
    await instance.execute("blockdev-add", {**block_node(_delta(key), image, fdset["fdset-id"]), "backing": empty})


def _delta(key: str) -> str:
    return f"{TEMPORARY}delta-{key}"
