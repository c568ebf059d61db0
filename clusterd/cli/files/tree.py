"""`fs tree`: prints directories and files with their sizes in the format of tree(1)."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import TYPE_CHECKING

from clusterd.cli.context import CommandContext
from clusterd.cli.output import printable, styled
from clusterd.client import NotFound
from clusterd.text import format_size, plural

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.control.responses.files import Entry

_MAX_DEPTH = 64  # maximum depth of a tree (`cfs.limits.CEILINGS`)
_BATCH = 1000  # lines per write


def tree(context: CommandContext) -> int:
    """Print the tree as it is read. With --json, print the entries of `fs ls -R` down to the given depth."""
    path, depth = context["PATH"] or "", context["depth"] or _MAX_DEPTH
    context.prepare_stream()
    with context.client() as client:
        if context.json:
            listing = client.ls(path, recursive=depth > 1)
            slashes = depth + listing["path"].count("/") + bool(listing["path"])  # paths with this many are too deep
            entries = [entry for entry in listing["entries"] if entry["path"].count("/") < slashes]
            context.print_json({"path": listing["path"], "revision": listing["revision"], "entries": entries})
            return 0
        lines = _drawing(client, client.stat(path), depth)
        while part := list(islice(lines, _BATCH)):
            context.write("\n".join(part) + "\n")
    return 0


def walk(client: Client, path: str, depth: int = _MAX_DEPTH) -> Iterator[tuple[Entry, tuple[bool, ...]]]:
    """Yield all entries below a directory, each directory before its contents. Raises the errors of `Client.ls`.

    Each entry comes with a tuple of flags, one for each directory above it and a final one for the entry itself. A flag
    is True if that directory or entry is the last one in its parent directory. Entries removed during the walk are
    skipped. At most one page per level is kept in memory.
    """
    pages = client.pages(path)
    for entry, last in _with_last(chain.from_iterable(page["entries"] for page in pages)):
        yield entry, (last,)
        if entry["type"] == "dir" and depth > 1:
            with suppress(NotFound):
                for below, lasts in walk(client, entry["path"], depth - 1):
                    yield below, (last, *lasts)


def _with_last(entries: Iterable[Entry]) -> Iterator[tuple[Entry, bool]]:
    before = None
    for entry in entries:
        if before is not None:
            yield before, False
        before = entry
    if before is not None:
        yield before, True


def _drawing(client: Client, root: Entry, depth: int) -> Iterator[str]:
    bar, gap, branch, corner = _strokes()
    yield _line(root, root["path"] or "/")
    if root["type"] != "dir":
        return
    directories = files = data = 0
    for entry, lasts in walk(client, root["path"], depth):
        directories += entry["type"] == "dir"
        files += entry["type"] != "dir"
        data += entry["size"]
        above = "".join(gap if last else bar for last in lasts[:-1])
        yield above + (corner if lasts[-1] else branch) + _line(entry, entry["path"].rpartition("/")[2])
    counted = f"{directories} director{'y' if directories == 1 else 'ies'}, {plural(files, 'file')}"
    yield f"\n{counted}, {format_size(data)}"


def _line(entry: Entry, name: str) -> str:
    if entry["type"] == "dir":
        return styled(printable(name), "1;34")
    return printable(name) + (styled(f"  {format_size(entry['size'])}", "2") if entry["type"] == "file" else "")


def _strokes() -> tuple[str, str, str, str]:
    """Return the strings that draw the tree: a bar, a gap, a branch and the last branch.

    They use only ASCII characters if standard output's encoding lacks box-drawing characters.
    """
    strokes = ("│   ", "    ", "├── ", "└── ")
    try:
        "".join(strokes).encode(sys.stdout.encoding or "ascii")
    except UnicodeEncodeError:
        return "|   ", "    ", "|-- ", "`-- "
    return strokes
