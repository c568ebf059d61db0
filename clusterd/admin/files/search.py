"""Searches the tree for paths with a prefix, and for lines that match a pattern."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, dropwhile, takewhile
from typing import TYPE_CHECKING, NamedTuple

from clusterd.client import NotFound

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.control.responses.files import Entry, FileData, Listing

_BATCH, _BATCH_BYTES = 500, 1 << 20  # maximum number and size of the files read in one request


class Match(NamedTuple):
    """A file with at least one matching line.

    binary: it contains null bytes or is not UTF-8.
    lines:  the matching lines, as (line number from 1, text).
    """

    path: str
    revision: int
    binary: bool
    lines: list[tuple[int, str]]


def list_prefix(client: Client, prefix: str, recursive: bool) -> Listing:
    """Return the entries whose path starts with `prefix`, such as `nodes/n1/lxc/10`."""
    directory, _, name = prefix.rpartition("/")
    pages = client.pages(directory, recursive=recursive)
    listing = next(pages)
    first = f"{listing['path']}/{name}".lstrip("/")
    entries = chain(listing["entries"], chain.from_iterable(page["entries"] for page in pages))
    # Entries are sorted by path, so the matching ones are adjacent and later pages need not be fetched.
    rest = dropwhile(lambda entry: entry["path"] < first, entries)
    listing["entries"] = list(takewhile(lambda entry: entry["path"].startswith(first), rest))
    return listing


def find_matches(client: Client, root: Entry, pattern: re.Pattern[str]) -> Iterator[Match]:
    """Yield the matching files in tree order. Files that are removed during the search are skipped."""
    entries = _walk(client, root["path"]) if root["type"] == "dir" else iter([root])
    for file in _files(client, entries):
        binary, text = _decoded(file["data"])
        lines = text.removesuffix("\n").split("\n") if text else []
        found = [(number, line) for number, line in enumerate(lines, 1) if pattern.search(line)]
        if found:
            yield Match(file["path"], file["revision"], binary, found)


def _walk(client: Client, path: str) -> Iterator[Entry]:
    """Yield all entries below a directory, each directory before its contents.

    Listings are fetched in pages, and only one page per directory level is held in memory.
    """
    for page in client.pages(path):
        for entry in page["entries"]:
            yield entry
            if entry["type"] == "dir":
                with suppress(NotFound):
                    yield from _walk(client, entry["path"])


def _files(client: Client, entries: Iterator[Entry]) -> Iterator[FileData]:
    """Yield the contents of all non-empty files, reading many files per request."""
    paths, size = list[str](), 0
    for entry in entries:
        if entry["type"] != "file" or not entry["size"]:
            continue
        if paths and (len(paths) == _BATCH or size + entry["size"] > _BATCH_BYTES):
            yield from client.files(paths)["files"]
            paths, size = [], 0
        paths.append(entry["path"])
        size += entry["size"]
    if paths:
        yield from client.files(paths)["files"]


def _decoded(data: bytes) -> tuple[bool, str]:
    """Return whether the data is binary, and its text with invalid bytes as surrogate escapes."""
    try:
        return b"\0" in data, data.decode()
    except UnicodeDecodeError:
        return True, data.decode(errors="surrogateescape")
