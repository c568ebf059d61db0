"""Searches the tree for paths with a prefix."""

from __future__ import annotations

from itertools import chain, dropwhile, takewhile
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.control.responses.files import Listing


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
