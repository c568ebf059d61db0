"""Remembers that the raw disks of a stopped guest equal their replica.

Unlike qcow2 images, raw disks cannot store dirty bitmaps. The guest's `unchanged` record takes their place. It maps a
node ID to the generation of that node's replica and the stamps (`_stamps`) that the disks had at that time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from guests.config.storage import Volume
from guests.qemu.instance import Instance
from guests.qemu.paths import read_record, write_record
from guests.service.host import Host
from guests.service.transfer.dirty_bitmaps import start_tracking


def record_unchanged(host: Host, vmid: int, local: Mapping[str, Volume], node: int, generation: str) -> None:
    """Record that a stopped guest's disks match their replica on `node`. This call blocks.

    The record is removed when the guest starts.
    """
    path = host.paths.record(vmid, "unchanged")
    record = read_record(path) or {}
    entry = [generation, _stamps(host, local)]
    write_record(path, {**record, str(node): entry})


async def track_unchanged(host: Host, instance: Instance, vmid: int, local: Mapping[str, Volume], node: int) -> None:
    """Create empty dirty bitmaps for raw volumes, if the disks have not changed since they were last copied to `node`.

    A new bitmap misses all earlier changes, and is therefore correct only for an unchanged disk.
    """
    record = read_record(host.paths.record(vmid, "unchanged")) or {}
    generation, recorded_stamps = record.get(str(node), ("", {}))
    if not generation:
        return

    current_stamps = await asyncio.to_thread(_stamps, host, local)
    if current_stamps == recorded_stamps:
        raw_keys = [key for key, volume in local.items() if volume.format == "raw"]
        await start_tracking(instance, raw_keys, node, generation)


def _stamps(host: Host, local: Mapping[str, Volume]) -> dict[str, list[int]]:
    """Return the inode number and mtime of each raw image file, to detect changes made by other programs.

    Block devices are skipped, because these values do not reflect changes to their content.
    """
    stamps = {}
    for volume in local.values():
        if volume.name.endswith(".raw"):
            stat = host.volumes.stat(volume)
            stamps[str(volume)] = [stat.st_ino, stat.st_mtime_ns]
    return stamps
