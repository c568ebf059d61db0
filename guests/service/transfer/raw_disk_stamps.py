"""Remembers that the raw disks of a stopped guest equal their copy. Unlike qcow2 images, they store no bitmaps."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from guests.config.storage import Volume
from guests.qemu.instance import Instance
from guests.qemu.paths import read_record, write_record
from guests.service.host import Host
from guests.service.transfer.dirty_bitmaps import start_tracking


def record_unchanged(host: Host, vmid: int, local: Mapping[str, Volume], node: int, generation: str) -> None:
    """Record that a stopped guest's disks match their copy on `node`. The record is removed when the guest starts."""
    path = host.paths.record(vmid, "unchanged")
    write_record(path, {**(read_record(path) or {}), str(node): [generation, _stamps(host, local)]})


async def track_unchanged(host: Host, instance: Instance, vmid: int, local: Mapping[str, Volume], node: int) -> None:
    """Create empty dirty bitmaps for raw volumes, if the disks have not changed since they were last copied to `node`.

    A new bitmap misses all earlier changes, and is therefore correct only for an unchanged disk.
    """
    generation, stamps = (read_record(host.paths.record(vmid, "unchanged")) or {}).get(str(node), ("", {}))
    if generation and stamps == await asyncio.to_thread(_stamps, host, local):
        await start_tracking(instance, [key for key in local if local[key].format == "raw"], node, generation)


def _stamps(host: Host, local: Mapping[str, Volume]) -> dict[str, list[int]]:
    """Return the inode number and mtime of each raw image file, to detect changes made by other programs.

    Block devices are skipped, because these values do not reflect changes to their content.
    """
    files = {str(one): host.volumes.stat(one) for one in local.values() if one.name.endswith(".raw")}
    return {name: [stat.st_ino, stat.st_mtime_ns] for name, stat in files.items()}
