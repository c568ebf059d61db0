"""Parses storage.cfg, and finds the storage of a volume. Source: pvesm(1) of Proxmox VE."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace

from clusterd.client import ConfigRefused
from clusterd.config.section_file import Section
from clusterd.config.storage_file import MOUNTED, NAME, is_for, read_sections, with_path
from clusterd.paths import STORAGES
from guests.config.devices import TPM_DISK, Disk
from guests.config.syntax import parse_flag, require_match

_FILE = re.compile(r"([1-9]\d{0,9})/\w[\w.-]{0,200}\.(raw|qcow2)|iso/\w[\w.+-]{0,200}\.(?:iso|img)", re.ASCII)
_IMPORT = re.compile(r"import/\w[\w.+-]{0,200}", re.ASCII)
_LINKED = re.compile(r"(\d+/[^/]+)/(\d+/[^/]+\.qcow2)", re.ASCII)
_DEVICE = re.compile(r"(?:vm|base)-([1-9]\d{0,9})-[\w-]{1,80}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Storage:
    """A storage for disks, as configured in storage.cfg.

    kind:     dir, lvm, lvmthin or zfspool. Mounted file systems count as dir.
    location: the directory, the volume group or the dataset.
    pool:     the name of the thin pool if the kind is lvmthin; otherwise "".
    shared:   True if all nodes see the same volumes.
    mount:    the mount point that must be mounted before the storage is used, or "" if there is none.
    """

    name: str
    kind: str
    location: str
    pool: str = ""
    shared: bool = False
    mount: str = ""


@dataclass(frozen=True, slots=True)
class Volume:
    """A disk image or a block device.

    name:     its name in the storage, such as `100/vm-100-disk-0.qcow2` or `vm-100-disk-0`.
    owner:    the ID of the guest for which it was created; 0 for an ISO image.
    format:   raw or qcow2.
    base:     the name of the template's volume, if this one was created as its linked clone; otherwise "".
    window:   the number of bytes at its start that a guest sees; 0 for all.
    identity: the device and inode number of a file that is being filled. No other file is accepted in its place.
    """

    storage: Storage
    name: str
    owner: int
    format: str
    base: str = ""
    window: int = 0
    identity: tuple[int, int] | None = field(default=None, compare=False)

    def __str__(self) -> str:
        return f"{self.storage.name}:{self.base}/{self.name}" if self.base else f"{self.storage.name}:{self.name}"

    @property
    def parent(self) -> Volume:
        """The template's volume of a linked clone."""
        return Volume(self.storage, self.base, int(self.base.partition("/")[0]), self.base.rpartition(".")[2])

    def variant(self, suffix: str) -> Volume:
        """Return this volume with a suffix added to its name. Guest configurations cannot refer to such names."""
        return replace(self, name=f"{self.name}.{suffix}", base="", identity=None)


class Storages:
    """The storages that one node can use. Each section of storage.cfg is interpreted only when a guest needs it."""

    def __init__(self, text: str, node: str) -> None:
        self._sections = read_sections(text)
        self._node = node

    def usable(self) -> list[Storage]:
        """Return all storages for which `find` succeeds."""
        found = []
        for name in self._sections:
            with suppress(ConfigRefused):
                found.append(self.find(name))
        return found

    def find(self, name: str) -> Storage:
        """Return the named storage. Raises ConfigRefused if it does not exist or this node cannot use it."""
        section = self._sections.get(name)
        try:
            if section is None:
                raise ValueError(f"there is no such storage; there are {', '.join(self._sections)}")
            if parse_flag(section.values.get("disable", "0")):
                raise ValueError("it is disabled")
            if not is_for(section, self._node):
                raise ValueError(f"its list of nodes does not include {self._node}")
            return _parse_storage(section)
        except ValueError as error:
            raise ConfigRefused(f"{STORAGES}: {name[:80]}: {error}") from None

    def volume(self, text: str) -> Volume:
        """Return the volume `STORAGE:NAME`. Raises ConfigRefused."""
        storage_name, _, name = text.partition(":")
        storage = self.find(storage_name)
        base = ""
        if storage.kind == "dir" and (linked := _LINKED.fullmatch(name)):
            base, name = linked.groups()

        if storage.kind == "dir" and (found := _FILE.fullmatch(name)) and _FILE.fullmatch(base or name):
            return Volume(storage, name, int(found[1] or 0), found[2] or "raw", base)
        if storage.kind != "dir" and (found := _DEVICE.fullmatch(name)):
            return Volume(storage, name, int(found[1]), "raw")

        reason = "formats other than raw and qcow2, and linked clones on ZFS, are not supported"
        if storage.kind == "dir" and (found := _DEVICE.fullmatch(name)):  # guides assume a storage of LVM
            reason = f"a file has a name such as {storage_name}:{found[1]}/{name}.raw"
        raise ConfigRefused(f"the volume {text[:120]} cannot be used: {reason}")

    def importable(self, text: str) -> Volume:
        """Return the volume that `import-from` names: also a file in a storage's `import`. Raises ConfigRefused."""
        storage_name, _, name = text.partition(":")
        if not name:
            raise ConfigRefused("import-from must name a volume here", "put the image into a storage's folder `import`")
        storage = self.find(storage_name)
        if storage.kind == "dir" and _IMPORT.fullmatch(name):
            return Volume(storage, name, 0, "raw")
        return self.volume(text)

    def volumes(self, disks: Iterable[Disk]) -> dict[str, Volume]:
        """Return disk key -> volume, skipping empty drives.

        Raises ConfigRefused if a disk's volume cannot be used. The message names that disk.
        """
        volumes = {}
        for disk in disks:
            if not disk.volume:
                continue
            try:
                volume = replace(self.volume(disk.volume), window=disk.window)
                if disk.key == TPM_DISK and volume.format != "raw":
                    raise ConfigRefused(f"the volume {volume} must have the format raw")
            except ConfigRefused as error:
                raise ConfigRefused(f"{disk.key}: {error.message}") from None
            volumes[disk.key] = volume
        return volumes

    def local_volumes(self, disks: Iterable[Disk]) -> dict[str, Volume]:
        """Return the volumes that must be copied if their guest is to run on another node. See `volumes`."""
        found = self.volumes(disks)
        return {key: volume for key, volume in found.items() if volume.owner and not volume.storage.shared}

    def incoming_volumes(self, vmid: int, disks: Iterable[Disk]) -> dict[str, Volume]:
        """Return an incoming guest's local volumes. Raises ConfigRefused if one belongs to a different guest."""
        found = self.local_volumes(disks)
        for key, volume in found.items():
            if volume.owner != vmid:
                raise ConfigRefused(f"{key}: the local volume {volume} belongs to another guest")
        return found

    def new_volume(self, storage_name: str, vmid: int, number: int, image_format: str = "qcow2") -> Volume:
        """Return the Volume for a guest's new disk, named as in Proxmox VE: for example, `vm-100-disk-0`.

        image_format: applies only to a file. Raises ConfigRefused if the storage cannot be used.
        """
        name = f"vm-{vmid}-disk-{number}"
        in_directory = self.find(storage_name).kind == "dir"
        return self.volume(f"{storage_name}:{vmid}/{name}.{image_format}" if in_directory else f"{storage_name}:{name}")


def _parse_storage(section: Section) -> Storage:
    kind, name, values = with_path(section)

    def read(key: str, pattern: str) -> str:
        if not values.get(key):
            raise ValueError(f"the key {key} is missing")
        return require_match(pattern, values[key])

    require_match(NAME, name)
    shared = parse_flag(values.get("shared", "0"))
    if "content-dirs" in values:
        raise ValueError("the key content-dirs is not supported")
    if kind in MOUNTED:
        path = read("path", "/[ -~]*")
        return Storage(name, "dir", path, shared=True, mount=path)
    if kind == "dir":
        path = read("path", "/[ -~]*")
        mount = values.get("is_mountpoint", "0")
        if not mount.startswith("/"):
            mount = path if parse_flag(mount) else ""
        return Storage(name, kind, path, shared=shared, mount=mount)
    if kind == "lvm":
        return Storage(name, kind, read("vgname", NAME), shared=shared)
    if kind == "lvmthin":
        return Storage(name, kind, read("vgname", NAME), pool=read("thinpool", NAME))
    if kind == "zfspool":
        return Storage(name, kind, read("pool", f"{NAME}(/{NAME})*"))
    raise ValueError(f"the type {kind} is not supported")
