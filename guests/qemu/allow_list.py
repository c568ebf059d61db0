"""Stores this host's allow list: the locations in which root permits guest volumes.

Unprivileged users can change storage.cfg, so a storage works only if its location is in this list. The file has one
location per line: a directory path without symbolic links, `lvm:GROUP` or `zfs:DATASET`.
"""

from __future__ import annotations

import os
import pwd
import re
import shlex
from collections.abc import Iterable
from pathlib import Path, PurePath

from clusterd.client import ConfigRefused
from clusterd.config.storage_file import LOCAL_DIRECTORY
from clusterd.host.allow_list import read_list, write_list
from guests.config.storage import Storage

_COMMENT = "The places in which guests may have volumes on this host. See: clusterctl storage --help"
_LOCATION = re.compile(r"/[ -~]*|lvm:\w[\w.+-]*|zfs:\w[\w.+-]*(/\w[\w.+-]*)*", re.ASCII)
_STANDARD = re.compile(
    r"/($|(bin|boot|dev|efi|etc|home|lib(32|64|x32)?|lost\+found|nix|opt|proc|root|run|sbin|snap|sys|tmp|usr|var)(/|$))"
)
"""The directories that belong to the system and its users. Others, such as /srv, /mnt or /tank, are for data."""
_FOR_DATA = re.compile(r"/(home/[^/]+/|opt/[^/]+($|/)|var/lib/(vz|libvirt/images)($|/))")
"""The locations within them where volumes are usual."""


def resolve_location(text: str) -> str:
    """Normalize a storage location to the form used in the allow list.

    This call blocks. Raises ConfigRefused if the location is invalid.
    """
    location = text
    if text.startswith("/") and _LOCATION.fullmatch(text):
        location = os.path.realpath(text)

    # The target of a symbolic link must be valid too.
    if not _LOCATION.fullmatch(location):
        raise ConfigRefused(f"{text[:80]!r} is neither an absolute path, nor lvm:GROUP, nor zfs:DATASET")
    return location


def location_of(storage: Storage) -> str:
    """Return a storage's location in the form used in the allow list.

    This call blocks. Raises ConfigRefused if the location is invalid.
    """
    prefix = {"dir": "", "zfspool": "zfs:"}.get(storage.kind, "lvm:")
    return resolve_location(prefix + storage.location)


def is_dangerous(location: str) -> bool:
    """Return True for a directory of the system or of root, and for any path that contains a hidden directory.

    Volumes are unsafe there: either the host's own programs read files from such a directory, or any user can write
    to it.
    """
    path = PurePath(location)
    root_home = pwd.getpwuid(0).pw_dir

    is_standard = bool(_STANDARD.match(location)) and not _FOR_DATA.match(location)
    is_in_root_home = root_home != "/" and path.is_relative_to(root_home)
    is_hidden = any(part[0] == "." for part in path.parts)
    return is_standard or is_in_root_home or is_hidden


def advise(location: str) -> str:
    """Return a hint for a storage location that is not in the allow list."""
    if is_dangerous(location):
        return "that is a system directory: choose another one in storage.cfg"
    return f"clusterctl storage allow {shlex.quote(location)}"


def read_allowed(path: Path) -> list[str]:
    """Return the locations in the allow list, or only the default location if the file is missing.

    Raises ConfigRefused if other users can modify the file or its directory. Raises OSError if it cannot be read.
    """
    trusted_owners = (0, os.geteuid())
    lines = read_list(path, "storage", trusted_owners)
    if lines is None:
        return [resolve_location(LOCAL_DIRECTORY)]
    return [line for line in lines if _LOCATION.fullmatch(line)]


def write_allowed(path: Path, locations: Iterable[str]) -> None:
    """Replace the allow list file, and flush it to disk. Raises OSError."""
    write_list(path, _COMMENT, locations)
