"""Stores, checks and removes the backups of guests on a directory storage. All functions block.

A backup is the directory `dump/vm-ID-TIME`. It has a qcow2 image for each disk, `guest.conf`, `backup.json`, and the
file `SHA256SUMS` for `sha256sum -c`. It is written under another name, and renamed once all of it is on disk.

Others may be able to write to the storage, so nothing in a backup is trusted.
"""

from __future__ import annotations

import calendar
import hashlib
import json
import os
import re
import stat
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import NamedTuple

from pydantic import TypeAdapter

from clusterd.client import ConfigRefused, Conflict, Failed, NotFound
from clusterd.text import format_size
from guests.config.storage import Storage, Volume
from guests.qemu.folders import pin_file
from guests.qemu.limits import largest_file
from guests.qemu.paths import sync_path
from guests.qemu.volumes import Volumes

CONFIGURATION, _MANIFEST, _SUMS = "guest.conf", "backup.json", "SHA256SUMS"
_FOLDER, _PARTIAL, _TIME = "dump", ".partial", "%Y%m%dT%H%M%SZ"
_NAME = re.compile(r"vm-([1-9]\d{0,9})-(\d{8}T\d{6}Z)", re.ASCII)
_MAX_TEXT, _PIECE = 256 << 10, 1 << 20  # bytes
_MAX_CONFIGURATION = 2 << 20  # bytes; more than a file of the cluster can have
_Report = Callable[[str], None]
"""A function that regularly receives a text about the progress. It raises an error to abort."""


class Manifest(NamedTuple):
    """The content of `backup.json`.

    uuid:      the guest's UUID, which distinguishes it from others that had the same ID.
    scheduled: True if the retention rules may remove it.
    frozen:    True if the guest was off, or its file systems were frozen.
    files:     the size of each image file in bytes, by the key of its disk.
    """

    name: str
    uuid: str
    scheduled: bool
    frozen: bool
    files: dict[str, int]


class Backup(NamedTuple):
    """The name of a backup. time: the Unix time at which it began."""

    storage: Storage
    vmid: int
    time: int

    @property
    def name(self) -> str:
        return f"vm-{self.vmid}-{time.strftime(_TIME, time.gmtime(self.time))}"

    def __str__(self) -> str:
        return f"{self.storage.name}:backup/{self.name}"

    def volume(self, key: str, *, partial: bool = False) -> Volume:
        """Return the image of a disk. partial: while the backup is being written."""
        return Volume(self.storage, f"{_FOLDER}/{self.name}{_PARTIAL * partial}/{key}.qcow2", 0, "qcow2")


def parse_backup(storage: Storage, name: str) -> Backup | None:
    with suppress(ValueError):
        if found := _NAME.fullmatch(name):
            return Backup(storage, int(found[1]), calendar.timegm(time.strptime(found[2], _TIME)))
    return None


class Archive:
    """The backups on one storage. Any method may raise ClientError or OSError."""

    def __init__(self, volumes: Volumes, storage: Storage) -> None:
        if storage.kind != "dir":
            raise ConfigRefused(f"storage {storage.name} cannot hold backups", "choose a directory, such as local")
        self._volumes, self._storage = volumes, storage

    def list_backups(self) -> list[Backup]:
        """Return all backups, oldest first, without reading them."""
        found = (parse_backup(self._storage, name) for name in self._list_names())
        return sorted(filter(None, found), key=lambda one: one.time)

    def seal(self, backup: Backup, text: str, manifest: Manifest, images: Mapping[str, Volume], report: _Report) -> int:
        """Complete a backup whose images have been written, and return its size in bytes.

        images: disk key -> the image as it was created, with the disk's size as its `window`.
        """
        files = {key: self._measure_written(image) for key, image in images.items()}
        texts = {
            _MANIFEST: json.dumps(manifest._replace(files=files)._asdict(), indent=2) + "\n",
            CONFIGURATION: text,
        }
        contents = {name: content.encode() for name, content in texts.items()}
        pins = {key: self._volumes.pin(image) for key, image in images.items()}
        contents[_SUMS] = "".join(_compute_sums(contents, pins, files, report)).encode()

        with self._volumes.pin_folder(self._storage, f"{_FOLDER}/{backup.name}{_PARTIAL}", create=True) as folder:
            for name, content in contents.items():
                _write(folder / name, content)
            sync_path(folder)

        for image in images.values():
            self._volumes.sync(image)  # this also fails if it has been replaced in the meantime
        with self._volumes.pin_folder(self._storage, _FOLDER) as folder:
            if os.path.lexists(folder / backup.name):
                raise Conflict(f"the backup {backup} already exists", "run the command again")
            (folder / f"{backup.name}{_PARTIAL}").rename(folder / backup.name)
            sync_path(folder)
        return sum(files.values())

    def _measure_written(self, image: Volume) -> int:
        """Return the size of a new image's file. Raises Failed if it is far larger than its disk could make it."""
        with self._volumes.pin(image) as pinned:
            size = pinned.stat().st_size
        if size > 2 * largest_file(image.window):
            text = f"another program has enlarged the new file {self._volumes.path(image)} to {format_size(size)}"
            raise Failed(text, f"check who can write to the storage {self._storage.name}")
        return size

    def describe(self, backup: Backup) -> Manifest | None:
        """Return a backup's manifest, or None if that is damaged, or an image is missing or has another size."""
        with suppress(OSError, ValueError, ConfigRefused), self._pin(backup) as folder:
            manifest = TypeAdapter(Manifest).validate_json(_read(folder / _MANIFEST).decode(errors="replace"))
            sizes = {key: (folder / f"{key}.qcow2").lstat().st_size for key in manifest.files if key.isalnum()}
            return manifest if sizes == manifest.files else None
        return None

    def verify(self, backup: Backup, report: _Report) -> tuple[Manifest, str]:
        """Read a whole backup, and return its manifest and the guest's file. Raises Failed if it is damaged."""
        hint = f"choose another one from `clusterctl guest backups {backup.vmid}`"
        if backup.name not in self._list_names():
            raise NotFound(f"there is no backup {backup}", hint)
        if (manifest := self.describe(backup)) is None:
            raise Failed(f"the backup {backup} is incomplete or damaged", hint)
        with self._pin(backup) as folder:
            contents = {
                _MANIFEST: _read(folder / _MANIFEST),
                CONFIGURATION: _read(folder / CONFIGURATION, _MAX_CONFIGURATION),
            }
            listed = _read(folder / _SUMS).decode(errors="replace").splitlines()
            pins = {key: pin_file(folder / f"{key}.qcow2") for key in manifest.files}
            for line in _compute_sums(contents, pins, manifest.files, report):
                if line.rstrip() not in listed:
                    raise Failed(f"the backup {backup} is damaged: {line.split()[1]} has a wrong checksum", hint)
        return manifest, contents[CONFIGURATION].decode(errors="replace")

    def remove(self, backup: Backup) -> None:
        with self._volumes.pin_folder(self._storage, _FOLDER) as folder:
            (folder / backup.name).rename(folder / f"{backup.name}{_PARTIAL}")  # it must never be seen half removed
        self._discard(f"{backup.name}{_PARTIAL}")

    def list_interrupted(self) -> set[int]:
        """Return the IDs of the guests that have a partial backup."""
        names = (name.removesuffix(_PARTIAL) for name in self._list_names() if name.endswith(_PARTIAL))
        return {found.vmid for name in names if (found := parse_backup(self._storage, name))}

    def discard_partial(self, vmid: int) -> None:
        """Remove what interrupted backups of a guest have left."""
        for name in self._list_names():
            if name.startswith(f"vm-{vmid}-") and name.endswith(_PARTIAL):
                self._discard(name)

    def _discard(self, name: str) -> None:
        """Remove the files in a backup's directory. Subdirectories stay: they are not ours, and may have any depth."""
        with self._volumes.pin_folder(self._storage, f"{_FOLDER}/{name}") as folder:
            for path in folder.iterdir():
                if not stat.S_ISDIR(path.lstat().st_mode):
                    path.unlink()
        with suppress(OSError), self._volumes.pin_folder(self._storage, _FOLDER) as folder:
            (folder / name).rmdir()

    def _pin(self, backup: Backup) -> AbstractContextManager[Path]:
        return self._volumes.pin_folder(self._storage, f"{_FOLDER}/{backup.name}")

    def _list_names(self) -> list[str]:
        self._volumes.check_storage(self._storage)
        with suppress(FileNotFoundError), self._volumes.pin_folder(self._storage, _FOLDER) as folder:
            return [path.name for path in folder.iterdir()]
        return []


def _compute_sums(
    contents: Mapping[str, bytes],
    images: Mapping[str, AbstractContextManager[Path]],
    sizes: Mapping[str, int],
    report: _Report,
) -> Iterator[str]:
    """Yield the lines of SHA256SUMS.

    contents: the name of a small file -> its content.
    images:   disk key -> what pins its image.
    sizes:    disk key -> the size of its image in bytes. Nothing beyond it is read, even if the file grows.
    """
    for name, content in contents.items():
        yield f"{hashlib.sha256(content).hexdigest()}  {name}\n"

    total = format_size(sum(sizes.values()))
    done = 0
    for key, image in images.items():
        digest = hashlib.sha256()
        end = done + sizes[key]
        with image as pinned, pinned.open("rb") as file:
            while piece := file.read(min(_PIECE, end - done)):
                digest.update(piece)
                done += len(piece)
                report(f"{format_size(done)} of {total}")
        yield f"{digest.hexdigest()}  {key}.qcow2\n"


def _read(path: Path, limit: int = _MAX_TEXT) -> bytes:
    with pin_file(path) as pinned, pinned.open("rb") as file:
        return file.read(limit)


def _write(path: Path, content: bytes) -> None:
    """Create a file that only its owner can read, because a VM's configuration may have a password."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)  # this follows no link
    with os.fdopen(descriptor, "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
