"""Stores the list of the places in which root allows guests' volumes on this host.

Unprivileged users can change storage.cfg, so a storage works only if its place is in this list. The file has one place
per line: a directory whose path contains no link, `lvm:GROUP` or `zfs:DATASET`.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterable
from pathlib import Path, PurePath

from clusterd.client import ConfigRefused
from guests.config.storage import LOCAL_DIRECTORY, Storage
from guests.qemu.paths import sync_path

_HEADER = "# The places in which guests may have volumes on this host. See: clusterctl storage --help\n"
_PLACE = re.compile(r"/[ -~]*|lvm:\w[\w.+-]*|zfs:\w[\w.+-]*(/\w[\w.+-]*)*", re.ASCII)
_SYSTEM = re.compile(
    r"/(var(/lib)?)?$|/(bin|boot|dev|efi|etc|lib(32|64|x32)?|proc|run|sbin|sys|tmp|usr|var/(spool|tmp))(/|$)"
    r"|/var/lib/(clusterd[\w-]*|confexts|dpkg|extensions|machines|portables|systemd)(/|$)"
)


def resolve_place(text: str) -> str:
    """Return a place in the form in which the file lists it. Blocks. Raises ConfigRefused if it is invalid."""
    place = os.path.realpath(text) if text.startswith("/") and _PLACE.fullmatch(text) else text
    if not _PLACE.fullmatch(place):
        raise ConfigRefused(f"{text[:80]!r} is neither an absolute path, nor lvm:GROUP, nor zfs:DATASET")
    return place


def place_of(storage: Storage) -> str:
    """Return the entry that a storage needs in the list. Blocks. Raises ConfigRefused if it is invalid."""
    prefix = {"dir": "", "zfspool": "zfs:"}.get(storage.kind, "lvm:")
    return resolve_place(prefix + storage.location)


def is_dangerous(place: str) -> bool:
    """Return True for a directory in which the host's own programs look for files, or that everyone can change."""
    return bool(_SYSTEM.match(place)) or any(part.startswith(".") for part in PurePath(place).parts)


def advise(place: str) -> str:
    """Return a hint for a place that is not allowed."""
    if is_dangerous(place):
        return "that is a directory of the system: choose another one in storage.cfg"
    return f"clusterctl storage allow {shlex.quote(place)}"


def read_allowed(path: Path) -> list[str]:
    """Return the allowed places; without a file, only the default one. Raises ConfigRefused and OSError."""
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
    """Replace the file, and wait until it is on disk. Raises OSError."""
    fresh = path.with_name(f".{path.name}.{os.getpid()}")
    fresh.touch(0o600)
    fresh.write_text(_HEADER + "".join(f"{place}\n" for place in dict.fromkeys(places)))
    fresh.chmod(0o644)
    sync_path(fresh)
    fresh.replace(path)
    sync_path(path.parent)
