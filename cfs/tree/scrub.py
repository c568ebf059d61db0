"""Detects memory corruption by recomputing the digests of the tree's entries, a few at a time.

An entry's digest is computed once, when the entry is created. The tree's digest depends only on these stored values
(cfs/tree/digest.py). Comparing the members' tree digests therefore detects trees that have diverged, but not a bit that
flips in memory later (docs/reference/guarantees.md, S4 and S6).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

from cfs.tree.digest import BUCKETS, entry_digest
from cfs.tree.entries import Entry
from cfs.tree.entry_table import EntryTable

PARTS = 4  # calls after each comparison of the trees, one per turn (cfs/turns.py)
PART_ENTRIES = 100  # maximum entries checked by one call, which takes up to half a millisecond
PART_BYTES = 256 << 10  # bytes at which one call stops
_ENTRY_BYTES = 100  # bytes counted for each entry in addition to its data


class Scrubber:
    """Checks the entries of a tree in an endless loop, a few per call. The tree may change between calls."""

    __slots__ = ("_bucket", "_large_file", "_paths")

    def __init__(self) -> None:
        self._bucket = 0  # the next one
        self._paths: Iterator[str] = iter(())
        self._large_file: _LargeFileCheck | None = None

    def check_next_part(self, entries: EntryTable) -> str | None:
        """Check the next few entries of the tree. Return the path of a corrupt entry, or None."""
        if (large := self._large_file) is not None:
            self._large_file = None if large.check_next_part() else large
            return None if large.valid else large.entry.path
        count = size = 0
        while count < min(PART_ENTRIES, len(entries)) and size < PART_BYTES:
            path = next(self._paths, None)
            if path is None:
                self._paths = iter(list(entries.bucket(self._bucket)))
                self._bucket = (self._bucket + 1) % BUCKETS
                continue
            entry = entries.bucket(self._bucket - 1).get(path)  # not `find`: a corrupt path names another bucket
            if entry is None:  # removed since the check of its bucket began
                continue
            count, size = count + 1, size + _ENTRY_BYTES + len(entry.content_digest or entry.data)
            if entry_digest(entry) != entry.digest:
                return path
            if entry.content_digest:
                self._large_file = _LargeFileCheck(entry)
                return None
        return None


class _LargeFileCheck:
    """Checks one large file over several calls. It keeps a reference to the entry, which is immutable."""

    def __init__(self, entry: Entry) -> None:
        self.entry = entry
        self.valid = True
        self._digest = hashlib.sha256()
        self._offset = 0

    def check_next_part(self) -> bool:
        """Hash the next part of the file. Return True after the last part, once `valid` has been set."""
        self._digest.update(self.entry.data[self._offset : self._offset + PART_BYTES])
        self._offset += PART_BYTES
        if self._offset < self.entry.size:
            return False
        self.valid = self._digest.digest() == self.entry.content_digest
        return True
