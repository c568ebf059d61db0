"""Stores this host's allow list: the locations ("places") in which root permits guest volumes.

Unprivileged users can change storage.cfg, so a storage works only if its location is in this list. The file has one
location per line: a directory path without symbolic links, `lvm:GROUP` or `zfs:DATASET`.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterable
from pathlib import Path, PurePath

from clusterd.client import ConfigRefused
from clusterd.config.storage_file import LOCAL_DIRECTORY
from guests.config.storage import Storage
from guests.qemu.paths import sync_path

_HEADER = "# The places in which guests may have volumes on this host. See: clusterctl storage --help\n"
_PLACE = re.compile(r"/[ -~]*|lvm:\w[\w.+-]*|zfs:\w[\w.+-]*(/\w[\w.+-]*)*", re.ASCII)
_SYSTEM = re.compile(
    r"/(var(/lib)?)?$|/(bin|boot|dev|efi|etc|lib(32|64|x32)?|proc|run|sbin|sys|tmp|usr|var/(spool|tmp))(/|$)"
    r"|/var/lib/(clusterd[\w-]*|confexts|dpkg|extensions|machines|portables|systemd)(/|$)"
)


def resolve_place(text: str) -> str:
    """Normalize a storage location to the form used in the allow list.

    This call blocks. Raises ConfigRefused if the location is invalid.
    """
    place = os.path.realpath(text) if text.startswith("/") and _PLACE.fullmatch(text) else text
    if not _PLACE.fullmatch(place):
        raise ConfigRefused(f"{text[:80]!r} is neither an absolute path, nor lvm:GROUP, nor zfs:DATASET")
    return place


def place_of(storage: Storage) -> str:
    """Return a storage's location in the form used in the allow list.

    This call blocks. Raises ConfigRefused if the location is invalid.
    """
    prefix = {"dir": "", "zfspool": "zfs:"}.get(storage.kind, "lvm:")
    return resolve_place(prefix + storage.location)


def is_dangerous(place: str) -> bool:
    """Return True for a system directory such as /etc or /tmp, and for any path that contains a hidden directory.

    Volumes are unsafe there: either the host's own programs read files from such a directory, or any user can write
    to it.
    """
    return bool(_SYSTEM.match(place)) or any(part.startswith(".") for part in PurePath(place).parts)


def advise(place: str) -> str:
    """Return a hint for a storage location that is not in the allow list."""
    if is_dangerous(place):
        return "that is a directory of the system: choose another one in storage.cfg"
    return f"clusterctl storage allow {shlex.quote(place)}"


def read_allowed(path: Path) -> list[str]:
    """Return the locations in the allow list, or only the default location if the file is missing.

    Raises ConfigRefused if other users can modify the file or its directory. Raises OSError if it cannot be read.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except FileNotFoundError:
        return [resolve_place(LOCAL_DIRECTORY)]
    with open(descriptor, errors="replace") as file:  # noqa: PTH123
        for name, found in ((path, os.fstat(descriptor)), (path.parent, path.parent.stat())):
            if found.st_uid not in (0, os.geteuid()) or found.st_mode & 0o022:
                text = f"no storage is allowed, because other users than root can change {name}"
                raise ConfigRefused(text, f"check {path}, then run: chown root {name} && chmod go-w {name}")
        return [line for line in file.read().splitlines() if _PLACE.fullmatch(line)]


def write_allowed(path: Path, places: Iterable[str]) -> None:
    """Replace the allow list file, and flush it to disk. Raises OSError."""
    fresh = path.with_name(f".{path.name}.{os.getpid()}")
    fresh.touch(0o600)
    fresh.write_text(_HEADER + "".join(f"{place}\n" for place in dict.fromkeys(places)))
    fresh.chmod(0o644)
    sync_path(fresh)
    fresh.replace(path)
    sync_path(path.parent)
