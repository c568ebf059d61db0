"""Stores this node's copies of other nodes' local disks. All methods that access volumes block.

A copy is always a consistent snapshot of all disks of its guest, even if a node fails during an update. New data is
first written to `VOLUME.new` (a full disk) or `VOLUME.delta` (changed blocks). Once all of it is on disk, the record
stores the step that applies it to `VOLUME.copy`. That step is idempotent, and is completed before the copy is used.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Literal, NamedTuple

from clusterd.client import ConfigRefused
from guests.config.storage import Storages, Volume
from guests.qemu.folders import is_private
from guests.qemu.images import ImageFile, merge_image
from guests.qemu.launcher import Launcher
from guests.qemu.paths import HostPaths, read_record, remove_record, write_record
from guests.qemu.volumes import Volumes

_KIND = "copy"


class Copy(NamedTuple):
    """The on-disk record of a copy.

    generation: a random id of this state of the disks. The source tracks later changes under this id.
    time:       Unix time of the snapshot.
    identity:   the guest's UUID, which distinguishes it from an earlier guest with the same number.
    sizes:      volume -> bytes.
    step:       how the received data must still be applied; "" if it has been.
    """

    generation: str
    time: int
    identity: str
    sizes: dict[str, int]
    step: Literal["replace", "merge", ""] = ""


class Copies:
    """The copies on this host. Methods raise ClientError and OSError."""

    def __init__(self, paths: HostPaths, volumes: Volumes) -> None:
        self._paths = paths
        self._volumes = volumes
        self._launcher = Launcher(paths, volumes, lambda: None)
        records = {vmid: read_record(paths.record(vmid, _KIND)) for vmid in paths.recorded(_KIND)}
        self._copies = {vmid: Copy(*record) for vmid, record in records.items() if record}

    def get(self, vmid: int) -> Copy | None:
        return self._copies.get(vmid)

    def times(self) -> dict[int, int]:
        return {vmid: copy.time for vmid, copy in self._copies.copy().items()}

    def install(self, vmid: int, copy: Copy, storages: Storages) -> None:
        """Apply the received data to a copy, and remove the copies of disks that the guest no longer has."""
        old = self._copies.get(vmid)
        self._save(vmid, copy)
        self.finish(vmid, storages)
        for name in old.sizes.keys() - copy.sizes.keys() if old else ():
            self._volumes.remove(storages.volume(name).variant("copy"))

    def finish(self, vmid: int, storages: Storages) -> None:
        """Apply received data to a copy, if its record has a pending step."""
        copy = self._copies.get(vmid)
        if copy is None or not copy.step:
            return
        for volume in map(storages.volume, copy.sizes):
            if copy.step == "merge":
                self._merge(vmid, volume)
            elif self._volumes.exists(volume.variant("new")):
                self._volumes.remove(volume.variant("copy"))
                self._volumes.rename(volume.variant("new"), volume.variant("copy"))
            else:
                self._volumes.activate(volume.variant("copy"))  # fails if the storage is not available yet
        self._save(vmid, copy._replace(step=""))

    def discard_new(self, vmid: int, volumes: Iterable[Volume], storages: Storages) -> None:
        """Remove the data of an update that was not completed."""
        self.finish(vmid, storages)
        for volume in volumes:
            self._volumes.remove(self._volumes.scratch(volume, "delta"))
            self._volumes.remove(volume.variant("new"))

    def demote(self, vmid: int, copy: Copy, storages: Storages) -> None:
        """Keep the disks of a guest that has migrated away, as a copy."""
        volumes = [storages.volume(name) for name in copy.sizes]
        self.discard_new(vmid, volumes, storages)
        for volume in volumes:
            self._volumes.rename(volume, volume.variant("new"))
        self.install(vmid, copy._replace(step="replace"), storages)

    def promote(self, vmid: int, storages: Storages) -> None:
        """Turn a copy into the guest's disks. Can be repeated after a crash."""
        self.finish(vmid, storages)
        for volume in map(storages.volume, self._copies[vmid].sizes if vmid in self._copies else ()):
            if self._volumes.exists(volume.variant("copy")):
                self._volumes.rename(volume.variant("copy"), volume)
            self._volumes.activate(volume)
        self._forget(vmid)

    def remove(self, vmid: int, storages: Storages) -> None:
        """Remove a guest's copy, if there is one."""
        if (copy := self._copies.get(vmid)) is not None:
            volumes = [storages.volume(name) for name in copy.sizes]
            self._forget(vmid)  # first, so that no incomplete copy is ever used
            self.discard_new(vmid, volumes, storages)
            for volume in volumes:
                self._volumes.remove(volume.variant("copy"))

    def make_room(self, volume: Volume) -> str:
        """Rename a volume that remains from the guest's last time on this node. Return a warning, or "" if none exists.

        The volume is not overwritten, because it may contain data that no other node has.
        """
        if not self._volumes.exists(volume):
            return ""
        aside = volume.variant(f"left-{time.strftime('%Y%m%d-%H%M%S')}")
        self._volumes.rename(volume, aside)
        return f"an older {volume} was in the way; remove it when you no longer need it: {self._volumes.path(aside)}"

    def can_merge(self, volume: Volume) -> bool:
        """Return True if a volume has a copy to which changed blocks can be applied. Otherwise, it must be replaced."""
        copy = volume.variant("copy")
        if not self._volumes.exists(copy):
            return False
        with self._volumes.pin(copy) as pinned:
            return volume.storage.kind != "dir" or is_private(pinned)

    def _merge(self, vmid: int, volume: Volume) -> None:
        copy, delta = volume.variant("copy"), self._volumes.scratch(volume, "delta")
        self._volumes.activate(copy)  # first: if the storage is missing, the delta only seems to be gone
        if not self._volumes.exists(delta):
            return
        is_device = volume.storage.kind != "dir"
        with self._volumes.pin(copy) as base_path, self._volumes.pin(delta) as delta_path:
            if not is_device and not (is_private(base_path) and is_private(delta_path)):
                text = f"another user or host can change {self._volumes.path(copy)} or its changed blocks"
                raise ConfigRefused(text, "make them root's alone, with chown and chmod")
            merge_image(self._launcher, f"{vmid}-merge", delta_path, ImageFile(base_path, volume.format))
        self._volumes.remove(delta)

    def _save(self, vmid: int, copy: Copy) -> None:
        write_record(self._paths.record(vmid, _KIND), copy, durable=True)
        self._copies[vmid] = copy

    def _forget(self, vmid: int) -> None:
        remove_record(self._paths.record(vmid, _KIND))
        self._copies.pop(vmid, None)
