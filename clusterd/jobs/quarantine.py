"""Reads, compares and copies quarantined files. clusterd/admin/files/restore.py writes them back to the tree.

They are read directly from this host's disk, because loading a whole store takes seconds and a lot of memory, which the
daemon cannot spare. The data is private to the daemon's user, so the operating system enforces the permissions.
"""

from __future__ import annotations

import base64
import os
import time
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

from cfs.io.discarded import read_contents
from clusterd.client import Client, Conflict, Denied, Failed, NotFound
from clusterd.jobs.comparing import compare, current_entries
from transport.errors import WireError

if TYPE_CHECKING:
    from cfs.log.dropped_tail import DiscardedEntry
    from clusterd.control.responses.files import QuarantinedEntry, SetAside


class Comparison(TypedDict):
    """The entries of a quarantined item, each compared with the tree."""

    id: str
    entries: list[QuarantinedEntry]


class QuarantinedFile(TypedDict):
    """A quarantined file with its content. revision: None if it is from the tail of a log."""

    path: str
    revision: int | None
    size: int
    mtime: float
    data: bytes


class Copied(TypedDict):
    """The result of copying quarantined files. files: their number. incomplete: the paths that were skipped."""

    id: str
    directory: str
    files: int
    incomplete: list[str]


def find_folder(rows: list[SetAside], ident: str) -> Path:
    """Return the folder of a quarantined item, given its id or a unique prefix of the id."""
    matches = [row for row in rows if row["id"] == ident] or [row for row in rows if row["id"].startswith(ident)]
    if len(matches) != 1:
        reason = "several ids start with this prefix" if matches else "no such id"
        raise NotFound(f"{ident}: {reason}", "to list all ids, run `clusterctl fs discarded`")
    file, name = Path(matches[0]["file"]), matches[0]["id"]
    return next((path for path in (file, *file.parents) if path.name == name), file)


def read_folder(
    folder: Path, rights: AbstractContextManager[None] | None = None
) -> tuple[dict[str, DiscardedEntry], str]:
    """Read a quarantine folder, and return its entries by path together with an error message.

    The message is "" if all entries were readable.

    rights: a context manager that switches to the daemon's user. The folder's path comes from the daemon, so it must
            not be accessed with higher privileges.
    """
    try:
        with rights or nullcontext():
            os.listdir(folder)  # noqa: PTH208  # only for its errors
            return read_contents(folder)
    except PermissionError:
        raise Denied(f"{folder} is private to the daemon's user", "run this as root or as that user") from None
    except FileNotFoundError:
        raise NotFound(f"{folder} does not exist on this host", "run this on the daemon's host") from None
    except (OSError, WireError) as error:
        raise Failed(f"{folder}: {error}") from None


def select_entries(found: dict[str, DiscardedEntry], paths: Sequence[str]) -> list[DiscardedEntry]:
    """Return the entries at and below these paths, or all entries if no paths are given. Raises NotFound."""
    chosen: dict[str, DiscardedEntry] = {}
    for path in paths:
        below = {name: kept for name, kept in found.items() if name == path or name.startswith(f"{path}/")}
        if not below:
            raise NotFound(f"{path} is not among the quarantined files")
        chosen |= below
    return [*(chosen if paths else found).values()]


def compare_entries(client: Client, ident: str, chosen: list[DiscardedEntry]) -> Comparison:
    """Describe quarantined entries, and whether the tree has the same version of each."""
    current = current_entries(client)
    rows: list[QuarantinedEntry] = [
        {
            "path": kept.path,
            "type": kept.type,
            "size": kept.size,
            "revision": kept.revision,
            "writer": kept.writer or None,
            "mtime": kept.mtime / 1e9,
            "complete": kept.data is not None,
            "present": compare(client, kept, current.get(kept.path)),
        }
        for kept in chosen
    ]
    return {"id": ident, "entries": rows}


def read_file(found: dict[str, DiscardedEntry], path: str) -> QuarantinedFile:
    """Return a quarantined file with its content.

    Raises Conflict if the path is not a file, and Failed if the quarantined content is incomplete.
    """
    kept = found.get(path)
    if kept is None or kept.type != "file":
        raise Conflict(
            f"{path} {'was removed, so it has no content' if kept and kept.type == 'removed' else 'is a directory'}"
        )
    if kept.data is None:
        raise Failed(f"{path}: the quarantined content is incomplete")
    data = bytes(kept.data)
    return {"path": path, "revision": kept.revision, "size": kept.size, "mtime": kept.mtime / 1e9, "data": data}


def read_item(client: Client, ident: str, path: str) -> Comparison | dict[str, str]:
    """List the entries of a quarantined item if `path` is "". Otherwise, return that file's content in base64."""
    folder = find_folder(client.discarded()["discarded"], ident)
    found, _ = read_folder(folder)
    chosen = select_entries(found, [path] if path else [])
    if not path:
        return compare_entries(client, folder.name, chosen)
    return {"data": base64.b64encode(read_file(found, path)["data"]).decode()}


def copy_entries(ident: str, chosen: list[DiscardedEntry], root: Path) -> Copied:
    """Copy quarantined entries to a new or empty local directory.

    Only the current user can read the copies, because they may contain secrets.
    """
    files, parts = 0, list[str]()
    try:
        root.mkdir(mode=0o700, parents=True, exist_ok=True)
        if any(root.iterdir()):
            raise Conflict(f"{root} is not empty", "choose a new directory")
        for kept in chosen:
            if kept.type == "removed" or {"", ".", ".."} & {*kept.path.split("/")}:
                continue
            if kept.type == "file" and kept.data is None:
                parts.append(kept.path)
                continue
            path = root / kept.path
            (path if kept.type == "dir" else path.parent).mkdir(mode=0o700, parents=True, exist_ok=True)
            if kept.type == "file":
                with open(path, "xb", opener=_private) as target:
                    target.write(bytes(kept.data or b""))
                os.utime(path, ns=(time.time_ns(), kept.mtime))
                files += 1
    except OSError as error:
        raise Failed(f"{error.filename or root}: {error.strerror or error}") from None
    return {"id": ident, "directory": str(root), "files": files, "incomplete": parts}


def _private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)
