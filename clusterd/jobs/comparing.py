"""Compares earlier versions of files with those in the tree."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.client import Client, NotFound

if TYPE_CHECKING:
    from cfs.log.dropped_tail import DiscardedEntry
    from clusterd.control.responses.files import Entry


def current_entries(client: Client, path: str = "") -> dict[str, Entry]:
    """Return the tree's entries at and below a path."""
    found = {}
    try:
        if path:
            found[path] = client.stat(path)
        found |= {entry["path"]: entry for entry in client.ls(path, recursive=True)["entries"]}
    except NotFound:
        pass
    return found


def compare(client: Client, kept: DiscardedEntry, entry: Entry | None) -> str:
    """Compare an earlier version of a tree entry with its current version.

    Return `same` if they match, `other` if they differ, or `missing` if the entry no longer exists. If the
    earlier version records a removal, an absent entry counts as `same`.
    """
    if kept.type == "removed":
        return "other" if entry else "same"
    if entry is None:
        return "missing"
    if entry["type"] != kept.type or entry["size"] != (kept.size if kept.type == "file" else entry["size"]):
        return "other"
    unchanged = (entry["revision"], entry["writer"], entry["mtime"]) == (kept.revision, kept.writer, kept.mtime / 1e9)
    if kept.type == "dir" or unchanged:
        return "same"
    try:
        same = kept.data is not None and client.cat(kept.path)["data"] == bytes(kept.data)
    except NotFound:
        return "missing"
    return "same" if same else "other"
