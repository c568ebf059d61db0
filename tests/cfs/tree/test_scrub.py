"""Tests the check of the tree in memory."""

from __future__ import annotations

from cfs.tree.digest import bucket_of, make_entry
from cfs.tree.entries import FILE
from cfs.tree.entry_table import EntryTable
from cfs.tree.scrub import Scrubber


def test_a_flipped_bit_in_a_path_is_found() -> None:
    """The entry is then in another bucket than its path says."""
    table, entry = EntryTable(), make_entry("file", FILE, b"x", revision=1, created=1, mtime=0, writer=1)
    table["file"] = entry
    bucket = table._buckets[bucket_of("file")]
    entry.path = "gile"
    bucket["gile"] = bucket.pop("file")
    assert Scrubber().check_next_part(table) == "gile"
    assert list(table.each_entry()) == [entry]  # the resync reads them all
