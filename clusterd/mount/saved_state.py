"""Saves and restores the state of an idle file system, so that another process can continue on the same mount.

The reader is usually a later version. The format is a pickle of built-in types and of the records in _RECORDS, so it
can name no other code. Pickle keeps objects shared, so many handles of one file need its content only once.

Attributes and fields are stored by name. One that the writer lacks gets its default. One that the reader lacks makes
the saved state unreadable. If the meaning of a field changes, raise FORMAT.
"""

from __future__ import annotations

import pickle
from collections import deque
from operator import attrgetter
from typing import IO, Any, get_args

from clusterd.mount.context import Listing
from clusterd.mount.drafts import Draft
from clusterd.mount.fuse.requests import Body, Request
from clusterd.mount.handles import Handle
from clusterd.mount.late_releases import Lock
from clusterd.mount.mirror import File
from clusterd.mount.nodes import Inode
from clusterd.mount.retries import Retry
from clusterd.mount.write_buffers import WriteBuffer

FORMAT = 1
KEPT = {
    "_core": ("directories", "restarting", "_last"),
    "_core.drafts": ("_drafts", "_last"),
    "_core.drafts.lost": ("_paths",),
    "_core.handles": ("_open", "_reserved", "_last"),
    "_core.late_releases": ("_waiting",),
    "_core.mirror": ("mark", "files", "size", "drafts", "draft_changes", "_children", "_paths"),
    "_core.nodes": ("_by_number", "_by_path", "_created_here", "_retired", "_last"),
    "_core.ownership": ("writable",),
    "_core.retries": ("_retries", "_unopened"),
    "_core.root": ("_texts", "_stale", "_open", "_last"),
    "_held": ("_requests", "paused"),
}
"""The parts of a FileSystem, and their attributes to save. The rest are settings, caches, or empty when idle."""

_RECORDS: dict[str, Any] = {
    kind.__name__: kind for kind in (Draft, File, Handle, Inode, Listing, Request, Retry, WriteBuffer, *get_args(Body))
}


class Unreadable(Exception):  # noqa: N818
    """Raised if a saved state is incomplete, or comes from a version whose state this one cannot use."""


def save(system: object, file: IO[bytes]) -> None:
    """Write the state of an idle FileSystem to a file."""
    parts = {part: {name: getattr(attrgetter(part)(system), name) for name in names} for part, names in KEPT.items()}
    _Writer(file, protocol=5).dump((FORMAT, parts))


def restore(system: object, file: IO[bytes]) -> None:
    """Load a saved state into a new FileSystem. Raises Unreadable, and then leaves the file system unchanged."""
    try:
        found, parts = _Reader(file).load()
        if found != FORMAT:
            raise ValueError(f"format {found}, expected {FORMAT}")
        if unknown := [name for part, values in parts.items() for name in values if name not in KEPT[part]]:
            raise ValueError(f"unknown attribute {unknown[0]}")
    except Exception as error:  # pickle raises errors of any type
        raise Unreadable(f"{type(error).__name__}: {error}") from None
    for part, values in parts.items():
        vars(attrgetter(part)(system)).update(values)


def build(name: str, values: dict[str, Any]) -> object:
    """Create a record from its fields. Saved states refer to this function by its name, but not by its module."""
    kind = _RECORDS[name]
    if kind is not WriteBuffer:
        return kind(**values)
    buffer = WriteBuffer(b"", new=False, append=False)
    for field, value in values.items():
        setattr(buffer, field, value)
    return buffer


class _Writer(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        name = type(value).__name__
        if name not in _RECORDS:
            return NotImplemented
        return build, (name, {field: getattr(value, field) for field in value.__slots__})


class _Reader(pickle.Unpickler):
    def find_class(self, _module: str, name: str) -> Any:
        return {"build": build, "deque": deque, "Lock": Lock}[name]
