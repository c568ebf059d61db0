"""Creates, opens, renames and removes volumes on this host. All functions block: run them in threads."""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from clusterd.client import ConfigRefused, Conflict, Failed
from guests.config.storage import Storage, Volume
from guests.qemu.places import Places, sync_path
from guests.qemu.programs import run_program

_QCOW2 = struct.Struct("!4sIQ44xI8xQ")  # magic, version, backing file, snapshots, incompatible features
_EXTERNAL_DATA = 1 << 2


class Unavailable(Failed):
    """A storage, a volume or a bridge is missing now. After a boot, it may only be late."""


class Image(NamedTuple):
    """An open volume.

    descriptors: for reading, and for writing unless the image is read-only. QEMU needs both.
    is_device:   it is a block device.
    direct:      the descriptors bypass the host's cache.
    """

    descriptors: tuple[int, ...]
    format: str
    is_device: bool
    direct: bool

    def close(self) -> None:
        for descriptor in self.descriptors:
            os.close(descriptor)


class Volumes:
    """The volumes of this host. All methods raise Failed and OSError."""

    def __init__(self, places: Places) -> None:
        self._places = places

    def path(self, volume: Volume) -> Path:
        storage = volume.storage
        if storage.kind == "dir":
            return self._directory(storage) / ("images" if volume.owner else "template") / volume.name
        return Path("/dev/zvol" if storage.kind == "zfspool" else "/dev", storage.place, volume.name)

    def scratch(self, volume: Volume, suffix: str) -> Path:
        """Return the path for a temporary file with a part of a volume's data."""
        if volume.storage.kind == "dir":
            return self.path(volume.variant(suffix))
        return self._places.state / f"{volume.storage.name}.{volume.name}.{suffix}"

    def check_storage(self, storage: Storage) -> None:
        """Raise Unavailable if a storage cannot be used now."""
        if storage.kind != "dir":
            self._list_devices(storage)
        elif storage.mount and not os.path.ismount(storage.mount):
            raise Unavailable(f"storage {storage.name}: nothing is mounted at {storage.mount}", "add it to /etc/fstab")
        elif storage.shared and not self._directory(storage).is_dir():
            raise Unavailable(f"storage {storage.name}: the directory {storage.place} does not exist")

    def exists(self, volume: Volume) -> bool:
        if volume.storage.kind != "dir":
            return volume.name in self._list_devices(volume.storage)
        self.check_storage(volume.storage)
        return os.path.lexists(self.path(volume))

    def create(self, volume: Volume, size: int) -> None:
        """Create an empty volume of `size` bytes. Raises Conflict if it exists."""
        storage, name = volume.storage, volume.name
        if self.exists(volume):
            raise Conflict(f"the volume {volume} exists already", f"check and remove {self.path(volume)}")
        if storage.kind == "dir":
            self.path(volume).parent.mkdir(parents=True, exist_ok=True)
            create_image(self.path(volume), volume.format, size)
            sync_path(self.path(volume).parent.parent)
        elif storage.kind == "zfspool":
            run_program("zfs", "create", "-s", "-V", size, f"{storage.place}/{name}")
        elif storage.kind == "lvmthin":
            run_program("lvm", "lvcreate", "-y", "-n", name, "-V", f"{size}b", "-T", f"{storage.place}/{storage.pool}")
        else:
            run_program("lvm", "lvcreate", "-y", "-n", name, "-L", f"{size}b", storage.place)

    def remove(self, volume: Volume) -> None:
        """Remove a volume, if it exists."""
        storage = volume.storage
        if not self.exists(volume):
            return
        if storage.kind == "dir":
            self.path(volume).unlink()
            with suppress(OSError):  # the guest has other volumes
                self.path(volume).parent.rmdir()
        elif storage.kind == "zfspool":
            run_program("zfs", "destroy", f"{storage.place}/{volume.name}")
        else:
            run_program("lvm", "lvremove", "-y", f"{storage.place}/{volume.name}")

    def rename(self, volume: Volume, to: Volume) -> None:
        """Rename a volume within its storage. Raises Conflict if the new name exists."""
        storage = volume.storage
        if self.exists(to):
            raise Conflict(f"the volume {to} exists already", f"check and remove {self.path(to)}")
        if storage.kind == "dir":
            self.path(volume).rename(self.path(to))
            sync_path(self.path(to).parent)
        elif storage.kind == "zfspool":
            run_program("zfs", "rename", f"{storage.place}/{volume.name}", f"{storage.place}/{to.name}")
        else:
            run_program("lvm", "lvrename", storage.place, volume.name, to.name)

    def activate(self, volume: Volume) -> Path:
        """Make a volume accessible and return its path. Raises Unavailable if it does not exist."""
        storage = volume.storage
        if not self.exists(volume):
            raise Unavailable(f"the volume {volume} does not exist", f"expected at {self.path(volume)}")
        if storage.kind == "zfspool":
            run_program("udevadm", "settle")  # udev creates the path of a new volume
        elif storage.kind != "dir":
            run_program("lvm", "lvchange", "-ay", "-K", f"{storage.place}/{volume.name}")
            if storage.shared:  # another node may have resized it
                run_program("lvm", "lvchange", "--refresh", f"{storage.place}/{volume.name}")
        return self.path(volume)

    def open(self, volume: Volume, *, direct: bool, read_only: bool = False) -> Image:
        """Open a volume for QEMU. Raises ConfigRefused for an image that needs another file."""
        path = self.activate(volume)
        if volume.format == "qcow2" and _read_header(path).needs_other_file:
            raise ConfigRefused(f"the volume {volume} refers to another file", "merge both with `qemu-img convert`")
        return open_image(path, volume.format, direct=direct, read_only=read_only, device=volume.storage.kind != "dir")

    def identify(self, volume: Volume) -> str:
        """Return a name that is the same on two hosts if they see the same volume; "" if it does not exist."""
        if volume.storage.kind == "zfspool" or not self.exists(volume):  # no two hosts can import a pool
            return ""
        if volume.storage.kind == "dir":
            return str(self.path(volume).lstat().st_ino)
        return run_program(
            "lvm", "lvs", "--noheadings", "-o", "lv_uuid", f"{volume.storage.place}/{volume.name}"
        ).strip()

    def has_snapshots(self, volume: Volume) -> bool:
        """Return True if a volume has snapshots, which a copy of its content would lack."""
        if volume.storage.kind == "zfspool":
            dataset = f"{volume.storage.place}/{volume.name}"
            return bool(run_program("zfs", "list", "-H", "-t", "snapshot", "-o", "name", dataset).strip())
        return volume.format == "qcow2" and bool(_read_header(self.activate(volume)).snapshots)

    def _directory(self, storage: Storage) -> Path:
        """Return a storage's directory. Each node of a lab has its own below the lab, unless the storage is shared."""
        lab = self._places.lab
        return lab / "guests/storage" / storage.name if lab and not storage.shared else Path(storage.place)

    def _list_devices(self, storage: Storage) -> list[str]:
        try:
            if storage.kind == "zfspool":
                listed = run_program("zfs", "list", "-H", "-d", "1", "-o", "name", "-t", "volume", storage.place)
                return [name.rpartition("/")[2] for name in listed.splitlines()]
            return run_program("lvm", "lvs", "--noheadings", "-o", "lv_name", storage.place).split()
        except Failed as error:
            raise Unavailable(f"storage {storage.name}: {error.message}", error.hint) from None


def create_image(path: Path, image_format: str, size: int) -> None:
    """Create an empty image that only this user can read, and wait until it is on disk."""
    os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
    try:
        with pin_image(path, image_format) as name:
            run_program("qemu-img", "create", "-q", "-f", image_format, name, size)
    except Failed:
        path.unlink(missing_ok=True)
        raise
    sync_path(path)
    sync_path(path.parent)


def open_image(path: Path, image_format: str, *, direct: bool, read_only: bool = False, device: bool = False) -> Image:
    """Open a file or a block device. A file must not be a symbolic link, which could lead to any file of the host."""
    flags = os.O_CLOEXEC | (os.O_DIRECT if direct else 0) | (0 if device else os.O_NOFOLLOW)
    modes = (os.O_RDONLY,) if read_only else (os.O_RDONLY, os.O_RDWR)
    opened: list[int] = []
    try:
        opened.extend(os.open(path, flags | mode) for mode in modes)
    except OSError as error:
        Image(tuple(opened), image_format, device, direct).close()
        if error.errno == errno.EINVAL and direct:
            text = f"the file system of {path} does not support cache=none"
            raise Failed(text, "add cache=writeback to the disk's line") from None
        raise
    return Image(tuple(opened), image_format, device, direct)


@contextmanager
def pin_image(path: Path, image_format: str, *, device: bool = False, own: bool = False) -> Iterator[str]:
    """Yield a name under which qemu-img, which has this user's rights, reaches this image and no other file.

    own: refuse a file that another user could change meanwhile. Raises ConfigRefused and OSError.
    """
    image = open_image(path, image_format, direct=False, read_only=True, device=device)
    try:
        stat, name = os.fstat(image.descriptors[0]), f"/proc/{os.getpid()}/fd/{image.descriptors[0]}"
        if own and not device and (stat.st_uid != os.geteuid() or stat.st_mode & 0o022):
            raise ConfigRefused(f"another user can change {path}", "make it root's alone, with chown and chmod")
        if image_format == "qcow2" and _read_header(Path(name)).needs_other_file:
            raise ConfigRefused(f"{path} refers to another file")
        yield name
    finally:
        image.close()


class _Header(NamedTuple):
    """The facts of a qcow2 image. needs_other_file: it has a backing file, or keeps its data in another file."""

    needs_other_file: bool = False
    snapshots: int = 0


def _read_header(path: Path) -> _Header:
    """Source: QEMU's docs/interop/qcow2, "Header"."""
    with path.open("rb") as file:
        magic, version, backing, snapshots, features = _QCOW2.unpack(file.read(_QCOW2.size).ljust(_QCOW2.size, b"\0"))
    if magic != b"QFI\xfb":
        return _Header()
    return _Header(bool(backing or (version > 2 and features & _EXTERNAL_DATA)), snapshots)
