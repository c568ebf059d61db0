"""Edits this host's allow list: the locations in which root permits guest volumes (guests/qemu/allow_list.py)."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypedDict

from clusterd.client import Client, ClientError, ConfigRefused, Denied, UsageError
from clusterd.host.deadlines import call_within
from clusterd.paths import STORAGES
from clusterd.text import printable
from guests.config.storage import Storage, Storages
from guests.qemu import allow_list, paths

_TIMEOUT = 5.0  # seconds to examine a directory, whose file server may be down
_MAX_SHOWN = 10  # storages that a join names
_MAX_LOCATION = 255  # characters
_MAX_LINKS = 5  # symbolic links that are reported for one storage


class StorageRow(TypedDict):
    """A location for volumes.

    name:  the storage that uses the location, or None if it is allowed but unused.
    place: the location, in the form used in the allow list.
    """

    name: str | None
    place: str
    allowed: bool


class LocationChanged(TypedDict):
    """A change of the allow list.

    place:   the location that was allowed or withdrawn.
    allowed: all locations in the list afterwards.
    changed: one sentence that describes the change; empty if nothing has changed.
    """

    place: str
    allowed: list[str]
    dry_run: bool
    changed: list[str]


def list_storages(client: Client, *, is_host: bool) -> list[StorageRow]:
    """Return this node's storages, followed by the allowed locations that no storage uses.

    is_host: False for a node in a lab, where all storages are allowed.
    """
    files = client.files([STORAGES])["files"]
    text = b"".join(file["data"] for file in files).decode(errors="replace")
    allowed = allow_list.read_allowed(paths.ALLOWED) if is_host else []
    this_node = client.status()["node"]["name"]

    rows: list[StorageRow] = []
    for storage in Storages(text, this_node).usable():
        location = _find_location(storage)
        rows.append({"name": storage.name, "place": location, "allowed": not is_host or location in allowed})

    used = {row["place"] for row in rows}
    unused = [StorageRow(name=None, place=location, allowed=True) for location in allowed if location not in used]
    return rows + unused


def allow(given: str, *, dry_run: bool) -> LocationChanged:
    """Add a location to this host's allow list for guest volumes. Raises UsageError if it is a system directory.

    given: a directory, `lvm:GROUP` or `zfs:DATASET`.
    """
    location = _resolve(given)
    allowed = allow_list.read_allowed(paths.ALLOWED)
    if location in allowed:
        return _save(location, allowed, allowed, "allowed", dry_run)

    if allow_list.is_dangerous(location):
        text = f"{location} is a system directory, where volumes could give others control of this host"
        raise UsageError(text, "choose a dedicated directory, such as /srv/guests")
    return _save(location, allowed, [*allowed, location], "allowed", dry_run)


def withdraw(given: str, *, dry_run: bool) -> LocationChanged:
    """Remove a location from the allow list. The volumes in that location are not deleted."""
    location = _resolve(given)
    allowed = allow_list.read_allowed(paths.ALLOWED)

    # A listed directory may have become a symbolic link, which resolves to another location.
    if given in allowed:
        location = given
    remaining = [other for other in allowed if other != location]
    return _save(location, allowed, remaining, "withdrawn", dry_run)


def _require_root() -> None:
    if os.geteuid() != 0:
        raise Denied("only root can do this", "run the command with sudo")


def _resolve(given: str) -> str:
    """Normalize a storage location to the form used in the allow list. Raises Denied unless the user is root."""
    _require_root()
    try:
        return call_within(_TIMEOUT, partial(allow_list.resolve_location, given), "the location is not responding")
    except ConfigRefused as error:
        raise UsageError(error.message, "`clusterctl storage list` shows the location of each storage") from None


def _save(location: str, before: list[str], after: list[str], outcome: str, dry_run: bool) -> LocationChanged:
    """Write the allow list if it has changed, unless this is a dry run. outcome: `allowed` or `withdrawn`."""
    sentences = []
    if after != before:
        verb = "would be" if dry_run else "is"
        sentences.append(f"{location} {verb} {outcome} on this host")
        if not dry_run:
            allow_list.write_allowed(paths.ALLOWED, after)
    return {"place": location, "allowed": after, "dry_run": dry_run, "changed": sentences}


def _find_location(storage: Storage) -> str:
    """Return a storage's location in the form used in the allow list.

    If the symbolic links in its path cannot be resolved, return the unresolved path.
    """
    with suppress(ClientError):
        return call_within(_TIMEOUT, partial(allow_list.location_of, storage), "")
    return os.path.normpath("/" + storage.location.lstrip("/"))


def allow_configured(
    read: Callable[[], tuple[str, str]], report: Callable[[str], None], warn: Callable[[str], None], only_first: bool
) -> None:
    """Add the storages in storage.cfg to this host's allow list. See clusterd/admin/processes/storages.py.

    read:       returns the text of storage.cfg and this node's name.
    only_first: True to do nothing if this host already has an allow list.
    """
    if only_first and os.path.lexists(paths.ALLOWED):
        return

    allowed = allow_list.read_allowed(paths.ALLOWED)
    text, this_node = read()
    sentences = []
    for storage in Storages(text, this_node).usable():
        location = _find_location(storage)
        if location not in allowed:
            if allow_list.is_dangerous(location):
                warn(f"storage {storage.name} is not allowed for guests: {location} is a system directory")
                continue
            allowed.append(location)
            sentences.append(f"allowed {location} for guests on this host (storage {storage.name})")
        if storage.kind == "dir":
            _warn_of_links(location, warn)

    # A location is reported as allowed only after the list has been written.
    allow_list.write_allowed(paths.ALLOWED, allowed)
    for sentence in sentences:
        report(sentence)


def _warn_of_links(location: str, warn: Callable[[str], None]) -> None:
    with suppress(ClientError):  # the location is not responding
        for link in call_within(_TIMEOUT, partial(find_links, location), ""):
            warn(f"guests cannot use {link}, because it is a symbolic link: replace it with a bind mount")


def create_list() -> None:
    """Create this host's allow list if it is missing, with only the default location. Raises OSError."""
    if not os.path.lexists(paths.ALLOWED):
        allow_list.write_allowed(paths.ALLOWED, allow_list.read_allowed(paths.ALLOWED))


def show_unallowed(text: str, node: str, warn: Callable[[str], None]) -> None:
    """Warn of each storage that this host does not allow, with the command that allows it.

    text: the content of storage.cfg.
    node: this node's name.
    """
    allowed = allow_list.read_allowed(paths.ALLOWED)

    # Each location can take `_TIMEOUT` to examine, so stop when there are more than can be shown.
    unallowed = []
    for storage in Storages(text, node).usable():
        location = _find_location(storage)
        if location not in allowed:
            unallowed.append((storage.name, location))
        if len(unallowed) > _MAX_SHOWN:
            break

    for name, location in unallowed[:_MAX_SHOWN]:
        if allow_list.is_dangerous(location) or len(location) > _MAX_LOCATION:
            advice = f"this host cannot allow its location, {location[:_MAX_LOCATION]}"
        else:
            advice = f"to let guests on this host use it, run: {allow_list.advise(location)}"
        warn(printable(f"the cluster has the storage {name[:_MAX_LOCATION]}; {advice}"))
    if len(unallowed) > _MAX_SHOWN:
        warn("the cluster has more storages that this host does not allow; see `clusterctl storage list`")


def find_links(location: str) -> list[Path]:
    """Return up to five of a storage's directories that are symbolic links.

    Volumes behind such links are refused.
    """
    with suppress(OSError):
        fixed_folders = [Path(location, name) for name in ("images", "template", "template/iso")]
        guest_folders = sorted(Path(location, "images").glob("[0-9]*"))
        links = [folder for folder in fixed_folders + guest_folders if folder.is_symlink()]
        return links[:_MAX_LINKS]
    return []
