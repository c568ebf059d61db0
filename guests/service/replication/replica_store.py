"""Stores this node's replicas of other nodes' local disks. Methods that access volumes are blocking.

A replica always holds all of a guest's disks as of one moment, even if a node fails during an update. An update has
three stages:
1. The new data is written to `VOLUME.new` (a full disk) or `VOLUME.delta` (changed blocks).
2. Once all data is on disk, the Replica record is saved with a pending step: `replace` or `merge`.
3. That step applies the data to `VOLUME.copy`. It is idempotent, and is always completed before the replica is used.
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


class Replica(NamedTuple):
    """The on-disk record of this node's replica of a guest's disks.

    generation: a random ID for this version of the replica. The source node tracks later changes under this ID.
    time:       Unix time at which the guest's disks had this content.
    identity:   the guest's UUID, which distinguishes it from an earlier guest with the same ID.
    sizes:      volume -> bytes.
    step:       how to apply the received data: `replace` or `merge`; "" once it has been applied.
    """

    generation: str
    time: int
    identity: str
    sizes: dict[str, int]
    step: Literal["replace", "merge", ""] = ""


class ReplicaStore:
    """Manages this host's replicas of other nodes' guest disks. Any method may raise ClientError or OSError."""

    def __init__(self, paths: HostPaths, volumes: Volumes) -> None:
        self._paths = paths
        self._volumes = volumes
        self._launcher = Launcher(paths, volumes, lambda: None)
        self._replicas: dict[int, Replica] = {}
        for vmid in paths.recorded(_KIND):
            if record := read_record(paths.record(vmid, _KIND)):
                self._replicas[vmid] = Replica(*record)

    def get(self, vmid: int) -> Replica | None:
        return self._replicas.get(vmid)

    def times(self) -> dict[int, int]:
        """Return guest ID -> the Unix time of its replica's content."""
        replicas = self._replicas.copy()  # another thread may change the dict
        return {vmid: replica.time for vmid, replica in replicas.items()}

    def install(self, vmid: int, replica: Replica, storages: Storages) -> None:
        """Apply the received data to this node's replica of a guest's disks.

        Also remove the replicas of disks that the guest no longer has.
        """
        old = self._replicas.get(vmid)
        self._save(vmid, replica)
        self.finish(vmid, storages)

        if old is not None:
            for name in old.sizes.keys() - replica.sizes.keys():
                self._volumes.remove(storages.volume(name).variant("copy"))

    def finish(self, vmid: int, storages: Storages) -> None:
        """Complete a pending update of this node's replica of a guest's disks, if there is one."""
        replica = self._replicas.get(vmid)
        if replica is None or not replica.step:
            return

        for name in replica.sizes:
            volume = storages.volume(name)
            if replica.step == "merge":
                self._merge(vmid, volume)
            elif self._volumes.exists(volume.variant("new")):
                self._volumes.remove(volume.variant("copy"))
                self._volumes.rename(volume.variant("new"), volume.variant("copy"))
            else:
                self._volumes.activate(volume.variant("copy"))  # fails if the storage is not available yet
        self._save(vmid, replica._replace(step=""))

    def discard_new(self, vmid: int, volumes: Iterable[Volume], storages: Storages) -> None:
        """Remove the temporary volumes that an incomplete update of a guest's replica has left behind."""
        self.finish(vmid, storages)
        for volume in volumes:
            self._volumes.remove(self._volumes.scratch(volume, "delta"))
            self._volumes.remove(volume.variant("new"))

    def demote(self, vmid: int, replica: Replica, storages: Storages) -> None:
        """Keep a guest's old disks as this node's replica, after the guest has migrated to another node."""
        volumes = [storages.volume(name) for name in replica.sizes]
        self.discard_new(vmid, volumes, storages)
        for volume in volumes:
            self._volumes.rename(volume, volume.variant("new"))
        self.install(vmid, replica._replace(step="replace"), storages)

    def promote(self, vmid: int, storages: Storages) -> None:
        """Turn this node's replica of a guest's disks into the disks that the guest uses.

        It is safe to repeat this after a crash.
        """
        self.finish(vmid, storages)
        if (replica := self._replicas.get(vmid)) is not None:
            for name in replica.sizes:
                volume = storages.volume(name)
                if self._volumes.exists(volume.variant("copy")):
                    self._volumes.rename(volume.variant("copy"), volume)
                self._volumes.activate(volume)
        self._forget(vmid)

    def remove(self, vmid: int, storages: Storages) -> None:
        """Remove this node's replica of a guest's disks, if there is one."""
        replica = self._replicas.get(vmid)
        if replica is None:
            return

        volumes = [storages.volume(name) for name in replica.sizes]
        self._forget(vmid)  # first, so that no incomplete replica is ever used
        self.discard_new(vmid, volumes, storages)
        for volume in volumes:
            self._volumes.remove(volume.variant("copy"))

    def move_aside(self, volume: Volume) -> str:
        """Rename a volume left over from when the guest was last on this node, and return a warning about it.

        Return "" if there is no such volume. It is not overwritten, because it may contain data that no other node has.
        """
        if not self._volumes.exists(volume):
            return ""
        aside = volume.variant(f"left-{time.strftime('%Y%m%d-%H%M%S')}")
        self._volumes.rename(volume, aside)
        return f"an older {volume} was in the way; remove it when you no longer need it: {self._volumes.path(aside)}"

    def can_merge(self, volume: Volume) -> bool:
        """Return True if a volume's replica can be updated with changed blocks, False if it needs a full transfer."""
        replica = volume.variant("copy")
        if not self._volumes.exists(replica):
            return False
        with self._volumes.pin(replica) as pinned:
            return volume.storage.kind != "dir" or is_private(pinned)

    def _merge(self, vmid: int, volume: Volume) -> None:
        """Write the received changed blocks into a volume's replica, unless that has been done already."""
        replica = volume.variant("copy")
        delta = self._volumes.scratch(volume, "delta")
        self._volumes.activate(replica)  # first: if the storage is missing, the delta only seems to be gone
        if not self._volumes.exists(delta):
            return

        is_file = volume.storage.kind == "dir"
        with self._volumes.pin(replica) as base_path, self._volumes.pin(delta) as delta_path:
            if is_file and not (is_private(base_path) and is_private(delta_path)):
                text = f"another user or host can change {self._volumes.path(replica)} or its changed blocks"
                raise ConfigRefused(text, "make them writable only by root, with chown and chmod")
            merge_image(self._launcher, f"{vmid}-merge", delta_path, ImageFile(base_path, volume.format))
        self._volumes.remove(delta)

    def _save(self, vmid: int, replica: Replica) -> None:
        write_record(self._paths.record(vmid, _KIND), replica, durable=True)
        self._replicas[vmid] = replica

    def _forget(self, vmid: int) -> None:
        remove_record(self._paths.record(vmid, _KIND))
        self._replicas.pop(vmid, None)
