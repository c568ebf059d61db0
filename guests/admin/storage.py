"""Edits this host's allow list: the locations in which root permits guest volumes (guests/qemu/allow_list.py)."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import islice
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


class StorageRow(TypedDict):
    """A place for volumes. name: the storage that uses it, or None if it is allowed but unused."""

    name: str | None
    place: str
    allowed: bool


class LocationChanged(TypedDict):
    """A change of the list. allowed: all places in it afterwards. changed: one sentence, or none without a change."""

    place: str
    allowed: list[str]
    dry_run: bool
    changed: list[str]


def list_storages(client: Client, *, is_host: bool) -> list[StorageRow]:
    """Return this node's storages, followed by the allowed locations that no storage uses.

    is_host: False for a node in a lab, where all storages are allowed.
    """
    text = b"".join(file["data"] for file in client.files([STORAGES])["files"]).decode(errors="replace")
    listed = allow_list.read_allowed(paths.ALLOWED) if is_host else None
    rows: list[StorageRow] = []
    for storage in Storages(text, client.status()["node"]["name"]).usable():
        place = _find_location(storage)
        rows.append({"name": storage.name, "place": place, "allowed": listed is None or place in listed})
    unused = [place for place in listed or () if all(row["place"] != place for row in rows)]
    return rows + [StorageRow(name=None, place=place, allowed=True) for place in unused]


def allow(given: str, *, dry_run: bool) -> LocationChanged:
    """Add a location to this host's allow list for guest volumes. Raises UsageError if it is a system directory.

    given: a directory, `lvm:GROUP` or `zfs:DATASET`.
    """
    place, listed = _resolve(given), allow_list.read_allowed(paths.ALLOWED)
    if place not in listed and allow_list.is_dangerous(place):
        text = f"{place} is a system directory, where volumes could give others control of this host"
        raise UsageError(text, "choose a dedicated directory, such as /srv/guests")
    return _save(place, listed, listed if place in listed else [*listed, place], "allowed", dry_run)


def withdraw(given: str, *, dry_run: bool) -> LocationChanged:
    """Remove a location from the allow list. The volumes in that location are not deleted."""
    place, listed = _resolve(given), allow_list.read_allowed(paths.ALLOWED)
    place = given if given in listed else place  # it may have become a link
    return _save(place, listed, [one for one in listed if one != place], "withdrawn", dry_run)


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


def _save(place: str, before: list[str], after: list[str], outcome: str, dry_run: bool) -> LocationChanged:
    changed = [] if after == before else [f"{place} {'would be' if dry_run else 'is'} {outcome} on this host"]
    if changed and not dry_run:
        allow_list.write_allowed(paths.ALLOWED, after)
    return {"place": place, "allowed": after, "dry_run": dry_run, "changed": changed}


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

    read: returns the text of storage.cfg and this node's name.
    """
    if only_first and os.path.lexists(paths.ALLOWED):
        return
    listed, sentences = allow_list.read_allowed(paths.ALLOWED), []
    for storage in Storages(*read()).usable():
        place = _find_location(storage)
        if place not in listed and allow_list.is_dangerous(place):
            warn(f"storage {storage.name} is not allowed for guests: {place} is a system directory")
            continue
        if place not in listed:
            listed.append(place)
            sentences.append(f"allowed {place} for guests on this host (storage {storage.name})")
        with suppress(ClientError):
            for link in call_within(_TIMEOUT, partial(find_links, place), "") if storage.kind == "dir" else ():
                warn(f"guests cannot use {link}, because it is a symbolic link: replace it with a bind mount")
    allow_list.write_allowed(paths.ALLOWED, listed)
    for sentence in sentences:
        report(sentence)


def create_list() -> None:
    """Create this host's allow list if it is missing, with only the default location. Raises OSError."""
    if not os.path.lexists(paths.ALLOWED):
        allow_list.write_allowed(paths.ALLOWED, allow_list.read_allowed(paths.ALLOWED))


def show_unallowed(text: str, node: str, warn: Callable[[str], None]) -> None:
    """Warn of each storage that this host does not allow, with the command that allows it.

    text: the content of storage.cfg.
    node: this node's name.
    """
    listed = allow_list.read_allowed(paths.ALLOWED)
    places = ((storage.name, _find_location(storage)) for storage in Storages(text, node).usable())
    unallowed = list(islice(((name, place) for name, place in places if place not in listed), _MAX_SHOWN + 1))
    for name, place in unallowed[:_MAX_SHOWN]:
        if allow_list.is_dangerous(place) or len(place) > _MAX_LOCATION:
            advice = f"this host cannot allow its location, {place[:_MAX_LOCATION]}"
        else:
            advice = f"to let guests on this host use it, run: {allow_list.advise(place)}"
        warn(printable(f"the cluster has the storage {name[:_MAX_LOCATION]}; {advice}"))
    if len(unallowed) > _MAX_SHOWN:
        warn("the cluster has more storages that this host does not allow; see `clusterctl storage list`")


def find_links(place: str) -> list[Path]:
    """Return up to five of a storage's directories that are symbolic links.

    Volumes behind such links are refused.
    """
    with suppress(OSError):
        folders = [Path(place, name) for name in ("images", "template", "template/iso")]
        return [path for path in (*folders, *sorted(folders[0].glob("[0-9]*"))) if path.is_symlink()][:5]
    return []
