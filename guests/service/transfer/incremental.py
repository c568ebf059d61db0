"""Sends the blocks that have changed since a replica was made, to update the replica or to migrate to its node.

The changed blocks are first saved in local temporary images, all as of the same moment. They are sent from there, so a
running guest never waits for the network.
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
_MAX_ROUNDS = 4  # how often a live migration sends the changed blocks before it starts the mirrors
_SMALL_REST = 4 << 20  # changed bytes that are not worth another round
_MAX_REST = 64 << 20  # changed bytes that may be left for the guest's pause


def has_space(host: Host, volume: Volume, size: int) -> bool:
    """Return True if a temporary image for a volume has space for twice `size` bytes. This call blocks."""
    scratch = host.volumes.scratch(volume, "delta")
    return host.volumes.free_space(scratch) >= 2 * size + _SPARE


async def estimate(host: Host, local: Mapping[str, Volume], counts: Mapping[str, int]) -> int:
    """Return an upper limit for the bytes that changed blocks occupy.

    A trim marks all free space as changed, but such blocks take no space. So a file's own size is a limit too.

    counts: disk key -> the bytes that its dirty bitmap marks.
    """
    total = 0
    for key, count in counts.items():
        volume = local[key]
        if volume.storage.kind == "dir":
            stat = await asyncio.to_thread(host.volumes.stat, volume)
            total += min(count, stat.st_blocks * 512)
        else:
            total += count
    return total


async def send_changes(
    host: Host, sender: Sender, local: Mapping[str, Volume], bitmap: str, actions: list[dict[str, Any]], *, freeze: bool
) -> float:
    """Send the blocks that `bitmap` marks, as of one moment. Disks that get no bitmaps are sent whole.

    Return the monotonic time of that moment. Raises LimitExceeded if there is no space for the temporary images,
    because the guest's own writes would fail if such an image could not grow.

    actions: QMP `transaction` actions to run at the same moment. They add the bitmaps for later changes.
    freeze:  True to let the guest's agent freeze its file systems for that moment.
    """
    instance = sender.instance
    tracked = tracked_keys(local)
    counts = await read_counts(instance, tracked, bitmap)
    needed = await estimate(host, local, counts)
    for key, size in read_sizes(instance, local).items():
        volume = local[key]
        if not await asyncio.to_thread(has_space, host, volume, needed):
            location = host.volumes.path(host.volumes.scratch(volume, "delta")).parent
            raise LimitExceeded(f"{location} has no space for {format_size(needed)} of changed blocks")
        await _add_delta(host, instance, key, host.volumes.scratch(volume, "changes"), size)

    # One transaction starts all jobs and adds the new bitmaps, so that no write falls between them.
    backups = []
    for key in local:
        job = _backup_job(key, _delta_node(key), bitmap if key in tracked else "")
        backups.append({"type": "blockdev-backup", "data": job})
    async with frozen(sender.activity, instance, wanted=freeze):
        captured_at = time.monotonic()
        await instance.execute("transaction", {"actions": [*actions, *backups]})
    await sender.wait_for_jobs("concluded")

    await sender.mirror({key: _delta_node(key) for key in local}, "top")
    await sender.finish_mirrors()
    for key in local:
        await instance.execute("blockdev-del", {"node-name": _delta_node(key)})
    return captured_at


async def mirror_changes(host: Host, sender: Sender, local: Mapping[str, Volume], bitmap: str) -> str:
    """Bring disks that the target has filled from a replica in sync with a running guest, except for a few blocks.

    QEMU cannot start a mirror from a bitmap. So the changes are sent in rounds until few are left, and a mirror then
    takes the new writes. Return the bitmap of the blocks between the last round and the mirror, for `send_rest`. If
    that leaves too many, the whole disks are mirrored, and the result is "".
    """
    instance = sender.instance
    tracked = {key: local[key] for key in tracked_keys(local)}

    async def count_bytes(name: str) -> int:
        counts = await read_counts(instance, tracked, name)
        return sum(counts.values())

    has_sent_round = False
    with suppress(LimitExceeded):
        for number in range(_MAX_ROUNDS):
            next_bitmap = f"{TEMPORARY}{number}"
            actions = [_add_bitmap_action(key, next_bitmap) for key in tracked]
            await send_changes(host, sender, tracked, bitmap, actions, freeze=False)
            bitmap = next_bitmap
            has_sent_round = True
            if await count_bytes(bitmap) <= _SMALL_REST:
                break

    if not has_sent_round or await count_bytes(bitmap) > _MAX_REST:
        await sender.activity.warn(
            "too many blocks keep changing, or there is no space for them: copying the whole disks"
        )
        await sender.mirror({key: key for key in local})
        return ""

    # The bitmap keeps recording until the mirrors run, so that every write is in at least one of the two.
    await sender.mirror({key: key for key in tracked}, "none")
    for key in tracked:
        await instance.execute("block-dirty-bitmap-disable", {"node": key, "name": bitmap})

    await sender.mirror({key: key for key in local if key not in tracked})
    return bitmap


async def send_rest(sender: Sender, local: Mapping[str, Volume], bitmap: str) -> None:
    """Send the blocks that a bitmap marks, straight to the target. The guest must be paused or stopped."""
    for key in tracked_keys(local):
        await sender.instance.execute("blockdev-backup", _backup_job(key, remote_node(key), bitmap))
    await sender.wait_for_jobs("concluded")


def _add_bitmap_action(key: str, name: str) -> dict[str, Any]:
    return {"type": "block-dirty-bitmap-add", "data": {"node": key, "name": name, "granularity": BLOCK}}


def _backup_job(key: str, target: str, bitmap: str) -> dict[str, object]:
    """Return the arguments of a `blockdev-backup` of the blocks in `bitmap`, or of the whole disk without one."""
    job = {"job-id": key, "device": key, "target": target, "auto-dismiss": False}
    if bitmap:
        return {**job, "sync": "bitmap", "bitmap": bitmap, "bitmap-mode": "never"}
    return {**job, "sync": "full"}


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

    # QEMU creates a descriptor set for the first descriptor. The others are added to that set.
    fdset: dict[str, int] = {}
    try:
        for descriptor in image.descriptors:
            added = await instance.execute("add-fd", {**fdset, "opaque": TEMPORARY}, descriptor=descriptor)
            fdset = {"fdset-id": added["fdset-id"]}
    finally:
        image.close()

    empty = {"driver": "null-co", "size": size, "read-zeroes": True}  # so that a mirror copies only the changed blocks
    options = block_node(_delta_node(key), image, fdset["fdset-id"])
    await instance.execute("blockdev-add", {**options, "backing": empty})


def _delta_node(key: str) -> str:
    return f"{TEMPORARY}delta-{key}"
