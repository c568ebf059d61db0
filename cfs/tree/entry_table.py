"""Maps paths to entries in many small dicts, so that no single step slows down as the tree grows.

A single dict of 100,000 entries blocks the event loop for several milliseconds whenever it is resized, copied or freed.
Here each hash bucket (cfs/tree/digest.py) has its own dict. Copies of a table share these dicts (copy-on-write).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, MutableMapping
from itertools import chain

from cfs.tree.digest import BUCKETS, bucket_of
from cfs.tree.entries import Entry

_EMPTY: dict[str, Entry] = {}  # shared by all tables, and therefore never changed


class EntryTable(MutableMapping[str, Entry]):
    """A mapping from paths to entries. It iterates by bucket, and within a bucket in the order of insertion."""

    def __init__(self) -> None:
        self._buckets = [_EMPTY] * BUCKETS
        self._shared = [True] * BUCKETS  # True if another table may use the bucket's dict
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(self._buckets)

    def __getitem__(self, path: str) -> Entry:
        return self._buckets[bucket_of(path)][path]

    def find(self, path: str) -> Entry | None:
        """Return the entry at `path`, or None. This is faster than `get`."""
        return self._buckets[bucket_of(path)].get(path)

    def each_entry(self) -> Iterator[Entry]:
        """Iterate over all entries. Unlike `values`, this does not look up their paths, which may be corrupt."""
        return chain.from_iterable([bucket.values() for bucket in self._buckets])

    def __setitem__(self, path: str, entry: Entry) -> None:
        bucket = self._own_bucket(path)
        if path not in bucket:
            self._count += 1
        bucket[path] = entry

    def __delitem__(self, path: str) -> None:
        del self._own_bucket(path)[path]
        self._count -= 1

    def _own_bucket(self, path: str) -> dict[str, Entry]:
        """Return the dict of the bucket for `path`, after copying it if another table may share it."""
        number = bucket_of(path)
        if self._shared[number]:
            self._buckets[number] = self._buckets[number].copy()
            self._shared[number] = False
        return self._buckets[number]

    def copy(self) -> EntryTable:
        """Return an independent copy, in constant time. Another thread may use it while this table changes."""
        made = EntryTable()
        made._buckets, made._count = list(self._buckets), self._count
        self._shared = [True] * BUCKETS
        return made

    def bucket(self, number: int) -> Mapping[str, Entry]:
        """Return the entries of one bucket. The result is valid until the table changes."""
        return self._buckets[number]

    def take_bucket(self, number: int) -> Mapping[str, Entry]:
        """Remove the entries of one bucket, and return them."""
        taken = self._buckets[number]
        self._buckets[number], self._shared[number] = _EMPTY, True
        self._count -= len(taken)
        return taken


def drain(entries: Mapping[str, Entry]) -> Iterator[Entry]:
    """Yield the entries of a mapping that is no longer needed. An EntryTable is emptied bucket by bucket."""
    if isinstance(entries, EntryTable):
        for number in range(BUCKETS):
            yield from entries.take_bucket(number).values()
    else:
        yield from entries.values()
