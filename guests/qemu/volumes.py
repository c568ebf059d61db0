"""Creates, opens, renames and removes volumes on this host. All functions block: run them in threads.

Every access goes through `check_allowed`, and every access to a file through `_pin_directory`.
"""

from __future__ import annotations

import errno
import os
import shutil
import struct
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from clusterd.client import ClientError, ConfigRefused, Conflict, Failed
from clusterd.host import kernel
from clusterd.host.pinning import name_of, pin
from guests.config.storage import Storage, Volume
from guests.qemu import allow_list
from guests.qemu.folders import pin_file, pin_folder
from guests.qemu.paths import HostPaths, sync_path
from guests.qemu.programs import run_program

_QCOW2 = struct.Struct("!4sIQ44xI8xQ")  # magic, version, backing file, snapshots, incompatible features
_EXTERNAL_DATA = 1 << 2
_MAX_METADATA_PERCENT = 95.0  # of a thin pool
_PERCENT_STEP = 0.01  # LVM rounds to this, which is a GiB in a pool of 10 TiB
_STATE = Storage("state", "dir", "")  # the service's own directory, which no storage.cfg can name


class Unavailable(Failed):
    """A storage, a volume or a bridge is missing. This may be temporary if the host has just booted."""


class Image(NamedTuple):
    """An open volume.

    descriptors: a read-only descriptor, followed by a read-write one if the image is writable. QEMU needs both.
    is_device:   True if the volume is a block device.
    direct:      True if the descriptors bypass the host's cache.
    window:      the number of bytes at its start that QEMU uses; 0 for all.
    base:        the read-only image of a template, which provides the blocks that a linked clone has not written.
    locks:       False for a read-only image that the QEMUs of other VMs may have open. Any of them could hold a
                 conflicting file lock, so QEMU must not use locks on it.
    """

    descriptors: tuple[int, ...]
    format: str
    is_device: bool
    direct: bool
    window: int = 0
    base: Image | None = None
    locks: bool = True

    @property
    def all_descriptors(self) -> tuple[int, ...]:
        return self.descriptors + (self.base.descriptors if self.base else ())

    def close(self) -> None:
        for descriptor in self.all_descriptors:
            os.close(descriptor)


class Volumes:
    """Manages the volumes on this host. Any method may raise Failed or OSError."""

    def __init__(self, paths: HostPaths) -> None:
        self._paths = paths

    def path(self, volume: Volume) -> Path:
        """Return a volume's path, for use in messages only. Never open it, because it may contain symbolic links."""
        storage = volume.storage
        if storage.kind == "dir":
            return self._directory(storage) / _inner_path(volume)
        return _device_path(volume)

    def scratch(self, volume: Volume, suffix: str) -> Volume:
        """Return a Volume for a temporary qcow2 image that holds the changed blocks of `volume`.

        The image itself is not created.
        """
        if volume.storage.kind == "dir":
            return replace(volume.variant(suffix), format="qcow2", window=0)
        return Volume(_STATE, f"{volume.storage.name}.{volume.name}.{suffix}", volume.owner, "qcow2")

    def check_allowed(self, storage: Storage) -> str:
        """Return a storage's location. Raises ConfigRefused unless it is in this host's allow list."""
        if storage is _STATE:
            return os.path.realpath(self._paths.state)

        # A lab has no allow list.
        if self._paths.allowed is None:
            if storage.kind == "dir":
                return os.path.realpath(self._directory(storage))
            return storage.location

        if storage.kind == "dir":
            storage = replace(storage, location=str(self._directory(storage)))
        location = allow_list.location_of(storage)
        if location not in allow_list.read_allowed(self._paths.allowed):
            host = os.uname().nodename
            text = f"storage {storage.name}: root has not allowed {location} on {host}"
            raise ConfigRefused(text, f"on {host}: {allow_list.advise(location)}")
        return location

    def check_storage(self, storage: Storage) -> None:
        """Raise ConfigRefused if a storage is not allowed, and Unavailable if it cannot be used now."""
        self.check_allowed(storage)
        if storage.kind != "dir":
            self._list_devices(storage)
        elif storage.mount and not os.path.ismount(storage.mount):
            raise Unavailable(f"storage {storage.name}: nothing is mounted at {storage.mount}", "add it to /etc/fstab")
        elif storage.shared and not self._directory(storage).is_dir():
            raise Unavailable(f"storage {storage.name}: the directory {storage.location} does not exist")

    def check_writable(self, storage: Storage) -> None:
        """Do the same as `check_storage`, and raise Unavailable if the file system of a directory is read-only."""
        self.check_storage(storage)
        with suppress(FileNotFoundError):  # it is created with its first volume
            location = self.check_allowed(storage)
            if os.statvfs(location).f_flag & os.ST_RDONLY:
                raise Unavailable(f"storage {storage.name} is read-only")

    def exists(self, volume: Volume) -> bool:
        if volume.storage.kind != "dir":
            return volume.name in self._list_devices(volume.storage)
        self.check_storage(volume.storage)
        with suppress(FileNotFoundError):
            return bool(self.stat(volume))
        return False

    def stat(self, volume: Volume) -> os.stat_result:
        """Return the `lstat` result of a file-based volume."""
        with self._pin_directory(volume) as path:
            return path.lstat()

    def free_space(self, volume: Volume) -> int:
        """Return the free bytes of a volume's file system. The volume's directory must exist."""
        with self._pin_directory(volume) as path:
            return shutil.disk_usage(path.parent).free

    def free_pool_space(self, storage: Storage) -> int | None:
        """Return the free bytes of a ZFS dataset or a thin pool. Return None for `lvm`, which allocates in advance."""
        self.check_allowed(storage)
        try:
            if storage.kind == "zfspool":
                return int(run_program("zfs", "get", "-Hp", "-o", "value", "available", storage.location))
            if storage.kind == "lvmthin":
                return _read_free_thin_space(storage)
        except ValueError:
            raise Failed(f"storage {storage.name} does not report its free space") from None
        return None

    def create(self, volume: Volume, size: int, base: Volume | None = None, held: ExitStack | None = None) -> Volume:
        """Create a volume of `size` bytes, and return it. Raises Conflict if it exists.

        base: a file or a thin volume on the same storage, whose content the new volume shares. Without a base, the new
              volume is empty.
        held: keeps a new file pinned, so that its inode number neither changes nor is reused. The returned volume
              then has an `identity`, which is valid until `held` is closed. Close it before removing the volume.
        """
        storage = volume.storage
        name = volume.name
        if self.exists(volume):
            raise Conflict(f"the volume {volume} already exists", f"check and remove {self.path(volume)}")

        if storage.kind == "dir":
            with self._pin_directory(volume, create=True) as path:
                backing = ["-u", "-b", f"../{base.name}", "-F", base.format] if base else []
                identity = _create_image(path, volume.format, size, backing, held)
            return replace(volume, identity=identity)

        if base is not None:
            run_program("lvm", "lvcreate", "-y", "-n", name, "-s", f"{storage.location}/{base.name}")
        elif storage.kind == "zfspool":
            run_program("zfs", "create", "-s", "-V", size, f"{storage.location}/{name}")
        elif storage.kind == "lvmthin":
            pool = f"{storage.location}/{storage.pool}"
            run_program("lvm", "lvcreate", "-y", "-n", name, "-V", f"{size}b", "-T", pool)
        else:
            run_program("lvm", "lvcreate", "-y", "-n", name, "-L", f"{size}b", storage.location)
        return volume

    def grow(self, volume: Volume, size: int) -> int:
        """Enlarge a raw volume to at least `size` bytes, and return its size. Only QEMU can enlarge a qcow2 image."""
        storage = volume.storage
        if volume.format != "raw":
            return size

        with self.pin(volume) as pinned, pinned.open("r+b") as file:
            if file.seek(0, os.SEEK_END) >= size:
                pass  # an earlier attempt was interrupted
            elif storage.kind == "dir":
                file.truncate(size)
                os.fsync(file.fileno())
            elif storage.kind == "zfspool":
                run_program("zfs", "set", f"volsize={size}", f"{storage.location}/{volume.name}")
            else:
                run_program("lvm", "lvextend", "-L", f"{size}b", f"{storage.location}/{volume.name}")
            return file.seek(0, os.SEEK_END)

    def overwrite(self, volume: Volume, content: bytes) -> None:
        """Write to the start of a raw volume, and wait until that is on disk."""
        with self.pin(volume) as pinned, pinned.open("r+b") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())

    def remove(self, volume: Volume) -> None:
        """Remove a volume, if it exists."""
        storage = volume.storage
        if not self.exists(volume):
            return

        if storage.kind == "dir":
            with self._pin_directory(volume) as path:
                path.unlink()
                sync_path(path.parent)
            if storage is not _STATE:
                folder = Path(self.check_allowed(storage), _inner_path(volume)).parent
                with suppress(OSError), pin_folder(folder.parent) as parent:  # fails if the guest has other volumes
                    (parent / folder.name).rmdir()
        elif storage.kind == "zfspool":
            run_program("zfs", "destroy", f"{storage.location}/{volume.name}")
        else:
            run_program("lvm", "lvremove", "-y", f"{storage.location}/{volume.name}")

    def rename(self, volume: Volume, to: Volume) -> None:
        """Rename a volume within its storage. Raises Conflict if the new name is taken."""
        storage = volume.storage
        if self.exists(to):
            raise Conflict(f"the volume {to} already exists", f"check and remove {self.path(to)}")

        if storage.kind == "dir":
            with self._pin_directory(volume) as path, self._pin_directory(to, create=True) as target:
                path.rename(target)
                sync_path(target.parent)
                if volume.owner != to.owner:
                    sync_path(path.parent)
        elif storage.kind == "zfspool":
            run_program("zfs", "rename", f"{storage.location}/{volume.name}", f"{storage.location}/{to.name}")
        else:
            run_program("lvm", "lvrename", storage.location, volume.name, to.name)

    def activate(self, volume: Volume) -> Path:
        """Make a volume accessible and return its `path`. Raises Unavailable if it does not exist."""
        storage = volume.storage
        if not self.exists(volume):
            raise Unavailable(f"the volume {volume} does not exist", f"expected at {self.path(volume)}")

        if storage.kind == "zfspool":
            run_program("udevadm", "settle")  # udev creates the path of a new volume
        elif storage.kind != "dir":
            run_program("lvm", "lvchange", "-ay", "-K", f"{storage.location}/{volume.name}")
            if storage.shared:  # another node may have resized it
                run_program("lvm", "lvchange", "--refresh", f"{storage.location}/{volume.name}")
        return self.path(volume)

    @contextmanager
    def pin(self, volume: Volume) -> Iterator[Path]:
        """Open a volume, and yield a path that keeps referring to the opened file even if the volume is replaced.

        Child processes can use the path too. Raises ConfigRefused if the image has an external data file, or has a
        backing file without being a linked clone. This check is not sufficient for a qcow2 image that other users can
        modify (see `is_private`): they could add such a reference afterwards.

        Raises Failed if the volume has an `identity`, and another file has taken its place.
        """
        self.activate(volume)
        is_device = volume.storage.kind != "dir"
        with self._pin_directory(volume) as path, pin_file(path, device=is_device) as pinned:
            if volume.identity and volume.identity != _identify_file(pinned):
                text = f"another program has replaced the new file {self.path(volume)}"
                raise Failed(text, f"check who can write to the storage {volume.storage.name}")

            header = read_header(pinned) if volume.format == "qcow2" else Header()
            if header.has_data_file or (header.has_backing and not volume.base):
                text = f"the volume {volume} refers to another file"
                raise ConfigRefused(text, "if you trust it, merge both with `qemu-img convert`")
            yield pinned

    def sync(self, volume: Volume) -> None:
        """Wait until a volume is on disk."""
        with self.pin(volume) as pinned:
            sync_path(pinned)

    def open(self, volume: Volume, *, direct: bool, read_only: bool = False, locks: bool = True) -> Image:
        """Open a volume for QEMU. See `pin` and Image.

        The base of a linked clone follows from the volume's name, never from its header. A clone that has been copied
        to another node is complete, and has no backing file.
        """
        flags = os.O_CLOEXEC
        if direct:
            flags |= os.O_DIRECT

        descriptors: list[int] = []
        base = None
        with self.pin(volume) as pinned:
            try:
                descriptors.append(os.open(pinned, flags | os.O_RDONLY))
                if not read_only:
                    descriptors.append(os.open(pinned, flags | os.O_RDWR))
                if volume.base and read_header(pinned).has_backing:
                    base = self.open(volume.parent, direct=direct, read_only=True)
            except (ClientError, OSError) as error:
                for descriptor in descriptors:
                    os.close(descriptor)
                if isinstance(error, OSError) and error.errno == errno.EINVAL and direct:
                    text = f"the file system of {self.path(volume)} does not support cache=none"
                    raise Failed(text, "add cache=writeback to the disk's line") from None
                raise

        is_device = volume.storage.kind != "dir"
        return Image(tuple(descriptors), volume.format, is_device, direct, volume.window, base, locks)

    def identify(self, volume: Volume) -> str:
        """Return an ID for a volume, or "" if the volume does not exist.

        Two hosts get the same ID only if they access the same volume.
        """
        if volume.storage.kind == "zfspool" or not self.exists(volume):  # no two hosts can import a pool
            return ""
        if volume.storage.kind == "dir":
            return str(self.stat(volume).st_ino)
        logical_volume = f"{volume.storage.location}/{volume.name}"
        return run_program("lvm", "lvs", "--noheadings", "-o", "lv_uuid", logical_volume).strip()

    def has_snapshots(self, volume: Volume) -> bool:
        """Return True if a volume has snapshots. Copying the volume would lose them."""
        if volume.storage.kind == "zfspool":
            self.check_allowed(volume.storage)
            dataset = f"{volume.storage.location}/{volume.name}"
            snapshots = run_program("zfs", "list", "-H", "-t", "snapshot", "-o", "name", dataset)
            return bool(snapshots.strip())

        if volume.format != "qcow2":
            return False
        with self.pin(volume) as pinned:
            return bool(read_header(pinned).snapshots)

    def is_linked(self, volume: Volume) -> bool:
        """Return True if a volume needs the volume of a template. See `open`."""
        if not volume.base:
            return False
        with self.pin(volume) as pinned:
            return read_header(pinned).has_backing

    def pin_folder(self, storage: Storage, name: str, *, create: bool = False) -> AbstractContextManager[Path]:
        """Open a directory inside a storage. See `pin_folder` in folders.py."""
        return pin_folder(Path(self.check_allowed(storage), name), create=create)

    @contextmanager
    def _pin_directory(self, volume: Volume, *, create: bool = False) -> Iterator[Path]:
        """Open a volume's directory with `pin_folder`, and yield the volume's path inside it.

        create: create the directory if it is missing.
        """
        location = self.check_allowed(volume.storage)
        if volume.storage.kind != "dir":
            yield _device_path(volume)
            return

        path = Path(location, _inner_path(volume))
        with pin_folder(path.parent, create=create) as folder:
            yield folder / path.name

    def _directory(self, storage: Storage) -> Path:
        """Return a storage's directory. In a lab, each node has a separate directory for each local storage."""
        if storage is _STATE:
            return self._paths.state
        lab = self._paths.lab
        if lab and not storage.shared:
            return lab / "guests/storage" / storage.name
        return Path(storage.location)

    def _list_devices(self, storage: Storage) -> list[str]:
        """Return the names of the volumes on a ZFS or LVM storage. Raises Unavailable if they cannot be listed."""
        self.check_allowed(storage)
        try:
            if storage.kind == "zfspool":
                listed = run_program("zfs", "list", "-H", "-d", "1", "-o", "name", "-t", "volume", storage.location)
                return [name.rpartition("/")[2] for name in listed.splitlines()]
            return run_program("lvm", "lvs", "--noheadings", "-o", "lv_name", storage.location).split()
        except Failed as error:
            raise Unavailable(f"storage {storage.name}: {error.message}", error.hint) from None


def _inner_path(volume: Volume) -> Path:
    """Return the path of a volume's file, relative to its storage's directory."""
    if volume.storage is _STATE or volume.name.startswith(("dump/", "import/")):
        return Path(volume.name)
    return Path("images" if volume.owner else "template", volume.name)


def _device_path(volume: Volume) -> Path:
    devices = "/dev/zvol" if volume.storage.kind == "zfspool" else "/dev"
    return Path(devices, volume.storage.location, volume.name)


def _read_free_thin_space(storage: Storage) -> int:
    """Return the free bytes of a thin pool; 0 if it is running out of space for metadata. Raises ValueError."""
    columns = ("--noheadings", "--nosuffix", "--units", "b", "-o", "lv_size,data_percent,metadata_percent")
    listed = run_program("lvm", "lvs", *columns, f"{storage.location}/{storage.pool}")
    size, data_percent, metadata_percent = map(float, listed.replace(",", ".").split())  # in any locale
    if metadata_percent >= _MAX_METADATA_PERCENT:
        return 0
    free_percent = max(0.0, 100 - data_percent - _PERCENT_STEP)
    return int(size * free_percent / 100)


def _identify_file(pinned: Path) -> tuple[int, int]:
    """Return a file's device and inode number. Its owner would say nothing on NFS with root squashing, or on CIFS."""
    status = pinned.stat()
    return status.st_dev, status.st_ino


def _create_image(
    path: Path, image_format: str, size: int, options: list[str], held: ExitStack | None
) -> tuple[int, int] | None:
    """Create an empty image that only this user can read, and flush it to disk. Return its identity if it is `held`.

    qemu-img rereads the header of a qcow2 image that it has just created. Anyone who can write to the storage could
    swap in a malicious header before then. A qcow2 image is therefore built in memory, and then copied to `path`.
    """
    with (
        open(kernel.create_memory_file("image"), "rb") as in_memory,  # noqa: PTH123
        open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600), "wb") as file,  # noqa: PTH123
    ):
        try:
            # qemu-img creates a raw image in place. The file in memory then stays empty, and nothing is copied.
            target = file if image_format == "raw" else in_memory
            run_program("qemu-img", "create", "-q", "-f", image_format, *options, "--", name_of(target.fileno()), size)
            shutil.copyfileobj(in_memory, file)
            file.flush()
        except (Failed, OSError):
            path.unlink(missing_ok=True)
            raise
        os.fsync(file.fileno())

        identity = None
        if held is not None:
            pinned = held.enter_context(pin(name_of(file.fileno()), follow=True))
            identity = _identify_file(pinned)
    sync_path(path.parent)
    return identity


class Header(NamedTuple):
    """The relevant fields of a qcow2 header."""

    has_backing: bool = False
    has_data_file: bool = False
    snapshots: int = 0

    @property
    def needs_other_file(self) -> bool:
        return self.has_backing or self.has_data_file


def read_header(path: Path) -> Header:
    """Return an image's qcow2 header, or an empty Header for other formats.

    Source: QEMU's docs/interop/qcow2, "Header".
    """
    with path.open("rb") as file:
        start = file.read(_QCOW2.size).ljust(_QCOW2.size, b"\0")

    magic, version, backing_offset, snapshots, features = _QCOW2.unpack(start)
    if magic != b"QFI\xfb":
        return Header()

    has_data_file = version > 2 and bool(features & _EXTERNAL_DATA)  # version 2 has no feature bits
    return Header(has_backing=bool(backing_offset), has_data_file=has_data_file, snapshots=snapshots)
