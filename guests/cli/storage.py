"""`storage list`, `allow` and `withdraw`: root's list of the places for volumes (guests/qemu/allowed.py)."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable
from clusterd.client import ClientError, ConfigRefused, Denied, UsageError
from clusterd.control.codes import DEFAULT_SOCKET
from clusterd.host.deadlines import call_within
from clusterd.paths import STORAGES
from guests.config.storage import Storage, Storages
from guests.qemu import allowed, places

Report = Callable[[str], None]
_TIMEOUT = 5.0  # seconds for looking at a directory, whose server may be down


def list_storages(context: CommandContext) -> int:
    with context.client() as client:
        text = b"".join(file["data"] for file in client.files([STORAGES])["files"]).decode(errors="replace")
        storages = Storages(text, client.status()["node"]["name"]).usable()
    listed = allowed.read_allowed(places.ALLOWED) if _is_host(context) else None
    rows: list[dict[str, Any]] = []
    for storage in storages:
        place = _find_place(storage)
        rows.append({"name": storage.name, "place": place, "allowed": listed is None or place in listed})
    unused = [place for place in listed or () if all(row["place"] != place for row in rows)]
    rows += [{"name": None, "place": place, "allowed": True} for place in unused]
    cells = [("Storage", "Allowed", "Place")]
    cells += [(row["name"] or "-", "yes" if row["allowed"] else "no", row["place"]) for row in rows]
    width = max(len(name) for name, _, _ in cells)
    lines = [printable(f"{name:{width}}  {state:7}  {place}") for name, state, place in cells]
    if not all(row["allowed"] for row in rows):
        lines += ["", "To allow a place on this host, run: clusterctl storage allow PLACE"]
    context.print_answer({"storages": rows}, lambda: "\n".join(lines))
    return 0


def allow(context: CommandContext) -> int:
    place, listed = _read_request(context)
    if place not in listed and allowed.is_dangerous(place):
        text = f"{place} is a directory of the system, where volumes could give others control of this host"
        raise UsageError(text, "choose a directory of its own, such as /srv/guests")
    return _save(context, place, listed, listed if place in listed else [*listed, place], "allowed")


def withdraw(context: CommandContext) -> int:
    place, listed = _read_request(context)
    place = context["PLACE"] if context["PLACE"] in listed else place  # it may have become a link
    return _save(context, place, listed, [one for one in listed if one != place], "withdrawn")


def _is_host(context: CommandContext) -> bool:
    return context.socket() == DEFAULT_SOCKET


def _require_root() -> None:
    if os.geteuid() != 0:
        raise Denied("only root can do this", "run the command with sudo")


def _read_request(context: CommandContext) -> tuple[str, list[str]]:
    """Return the place that the user has named, and those that are allowed now."""
    if not _is_host(context):
        raise UsageError("this command changes this host, which is not the selected node", "a lab allows all storages")
    _require_root()
    try:
        place = call_within(_TIMEOUT, partial(allowed.resolve_place, context["PLACE"]), "the place did not respond")
    except ConfigRefused as error:
        raise UsageError(error.message, "`clusterctl storage list` shows the place of each storage") from None
    return place, allowed.read_allowed(places.ALLOWED)


def _save(context: CommandContext, place: str, before: list[str], after: list[str], outcome: str) -> int:
    dry_run, text = bool(context["dry-run"]), f"{place} is {outcome} on this host"
    if after == before:
        text = f"{place} is already {outcome} on this host; nothing was changed"
    elif dry_run:
        text = f"{place} would be {outcome} on this host"
    else:
        allowed.write_allowed(places.ALLOWED, after)
    answer = {"place": place, "allowed": after, "dry_run": dry_run, "changed": [text] if after != before else []}
    context.print_answer(answer, lambda: printable(text))
    return 0


def _find_place(storage: Storage) -> str:
    """Return a storage's place. A directory that cannot be examined counts as one without links."""
    with suppress(ClientError):
        return call_within(_TIMEOUT, partial(allowed.place_of, storage), "")
    return os.path.normpath("/" + storage.place.lstrip("/"))


def allow_configured(read: Callable[[], tuple[str, str]], report: Report, warn: Report, only_first: bool) -> None:
    """Add the storages of the tree to this host's list. See clusterd/admin/storages.py.

    read: returns the text of storage.cfg and this node's name.
    """
    if only_first and os.path.lexists(places.ALLOWED):
        return
    listed, sentences = allowed.read_allowed(places.ALLOWED), []
    for storage in Storages(*read()).usable():
        place = _find_place(storage)
        if place not in listed and allowed.is_dangerous(place):
            warn(f"storage {storage.name} is not allowed for guests: {place} is a directory of the system")
            continue
        if place not in listed:
            listed.append(place)
            sentences.append(f"allowed {place} for guests on this host (storage {storage.name})")
        with suppress(ClientError):
            for link in call_within(_TIMEOUT, partial(find_links, place), "") if storage.kind == "dir" else ():
                warn(f"guests cannot use {link}, because it is a symbolic link: replace it with a bind mount")
    allowed.write_allowed(places.ALLOWED, listed)
    for sentence in sentences:
        report(sentence)


def find_links(place: str) -> list[Path]:
    """Return the first directories of a storage that are links. Version 0.3 has followed them."""
    with suppress(OSError):
        folders = [Path(place, name) for name in ("images", "template", "template/iso")]
        return [path for path in (*folders, *sorted(folders[0].glob("[0-9]*"))) if path.is_symlink()][:5]
    return []
