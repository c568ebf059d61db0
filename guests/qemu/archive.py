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
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import NamedTuple

from pydantic import TypeAdapter

from clusterd.client import ConfigRefused, Conflict, Failed, NotFound
from guests.config.storage import Storage, Volume
from guests.qemu.folders import pin_file
from guests.qemu.paths import sync_path
from guests.qemu.volumes import Volumes

CONFIGURATION, _MANIFEST, _SUMS = "guest.conf", "backup.json", "SHA256SUMS"
_FOLDER, _PARTIAL, _TIME = "dump", ".partial", "%Y%m%dT%H%M%SZ"
_NAME = re.compile(r"vm-([1-9]\d{0,9})-(\d{8}T\d{6}Z)", re.ASCII)
_MAX_TEXT, _PIECE = 256 << 10, 1 << 20  # bytes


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

    def seal(self, backup: Backup, text: str, manifest: Manifest, check: Callable[[], None]) -> int:
        """Complete a backup whose images have been written, and return its size in bytes.

        check: raises an error to abort.
        """
        with self._volumes.pin_folder(self._storage, f"{_FOLDER}/{backup.name}{_PARTIAL}", create=True) as folder:
            files = {key: (folder / f"{key}.qcow2").lstat().st_size for key in manifest.files}
            _write(folder / CONFIGURATION, text)
            _write(folder / _MANIFEST, json.dumps(manifest._replace(files=files)._asdict(), indent=2) + "\n")
            _write(folder / _SUMS, _compute_sums(folder, files, check, sync=True))
            sync_path(folder)
        with self._volumes.pin_folder(self._storage, _FOLDER) as folder:
            if os.path.lexists(folder / backup.name):
                raise Conflict(f"the backup {backup} already exists", "run the command again")
            (folder / f"{backup.name}{_PARTIAL}").rename(folder / backup.name)
            sync_path(folder)
        return sum(files.values())

    def describe(self, backup: Backup) -> Manifest | None:
        """Return a backup's manifest, or None if that is damaged, or an image is missing or has another size."""
        with suppress(OSError, ValueError, ConfigRefused), self._pin(backup) as folder:
            manifest = TypeAdapter(Manifest).validate_json(_read(folder / _MANIFEST))
            sizes = {key: (folder / f"{key}.qcow2").lstat().st_size for key in manifest.files if key.isalnum()}
            return manifest if sizes == manifest.files else None
        return None

    def verify(self, backup: Backup, check: Callable[[], None]) -> tuple[Manifest, str]:
        """Read a whole backup, and return its manifest and the guest's file. Raises Failed if it is damaged."""
        hint = f"choose another one from `clusterctl guest backups {backup.vmid}`"
        if backup.name not in self._list_names():
            raise NotFound(f"there is no backup {backup}", hint)
        if (manifest := self.describe(backup)) is None:
            raise Failed(f"the backup {backup} is incomplete or damaged", hint)
        with self._pin(backup) as folder:
            text, listed = _read(folder / CONFIGURATION), _read(folder / _SUMS).splitlines()
            if wrong := [one for one in _compute_sums(folder, manifest.files, check).splitlines() if one not in listed]:
                raise Failed(f"the backup {backup} is damaged: {wrong[0].split()[1]} has a wrong checksum", hint)
        return manifest, text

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


def _compute_sums(folder: Path, keys: Iterable[str], check: Callable[[], None], *, sync: bool = False) -> str:
    lines = []
    for name in (_MANIFEST, CONFIGURATION, *(f"{key}.qcow2" for key in keys)):
        digest = hashlib.sha256()
        with pin_file(folder / name) as pinned, pinned.open("rb") as file:
            if sync:
                os.fsync(file.fileno())
            while piece := file.read(_PIECE):
                check()
                digest.update(piece)
        lines.append(f"{digest.hexdigest()}  {name}\n")
    return "".join(lines)


def _read(path: Path) -> str:
    with pin_file(path) as pinned, pinned.open(errors="replace") as file:
        return file.read(_MAX_TEXT)


def _write(path: Path, text: str) -> None:
    """Create a file that only its owner can read, because a VM's configuration may have a password."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)  # this follows no link
    with os.fdopen(descriptor, "w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
