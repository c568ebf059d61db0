"""Holds the tree in memory: entries by path, children by directory, and totals.

The cost of an operation depends only on the entries it touches. Invariants between any two calls:

- Every entry's parent is the root or another directory in the tree.
- `size` is the total size of all files in bytes, and `digest` holds the sums of all entries' digests.
- `dirty` maps each path changed since `TreeState.take_delta` to its current entry, or to None if it was removed.
- Once a directory has been listed in pages, its names are kept sorted. A page's cost then depends only on its size.
- `guests` indexes exactly the guest configuration files in the tree.
- `replaced` holds the entries changed or removed since `take_replaced`.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator

from cfs import turns
from cfs.tree.digest import BUCKETS, TreeDigest
from cfs.tree.entries import Entry, ReplacedEntry
from cfs.tree.entry_table import EntryTable
from cfs.tree.guests import GuestIndex
from cfs.turns import Turns, run_to_end


class Tree:
    """Holds the tree in memory.

    revision: the revision of the last change.
    size:     the total size of all files in bytes.
    """

    __slots__ = (
        "_children",
        "_sorted_names",
        "_undo_log",
        "digest",
        "dirty",
        "entries",
        "guests",
        "replaced",
        "revision",
        "size",
    )

    def __init__(self, revision: int = 0, entries: Iterable[Entry] = ()) -> None:
        """Create a tree from entries. Raises ValueError for the same reasons as `build`."""
        self.revision = revision
        self.entries = EntryTable()
        self.size = 0
        self.digest = TreeDigest()
        self.dirty: dict[str, Entry | None] = {}
        self._children: dict[str, set[str]] = {"": set()}
        self._sorted_names: dict[str, list[str]] = {}  # directories also as `name/`, to sort their children
        self.guests = GuestIndex()
        self.replaced: list[ReplacedEntry] = []
        self._undo_log: list[tuple[str, Entry | None]] | None = None  # in a transaction: changed paths and old entries
        run_to_end(self._fill(entries))

    @classmethod
    def build(cls, revision: int, entries: Iterable[Entry]) -> Turns[Tree]:
        """Build a tree in small steps (cfs/turns.py). The entries may be in any order, but must not change meanwhile.

        Raises ValueError if an entry has no parent directory, occurs twice, or has an invalid revision.
        """
        made = cls(revision)
        yield from made._fill(entries)
        return made

    def _fill(self, entries: Iterable[Entry]) -> Turns[None]:
        mine, children = self.entries, self._children
        for count, entry in enumerate(entries, 1):
            path = entry.path
            if mine.find(path) is not None or not path:
                raise ValueError(f"{path or 'the root'}: duplicate entry")
            if not 0 < entry.created <= entry.revision <= self.revision:
                raise ValueError(f"{path}: revision {entry.revision} is invalid in a tree at revision {self.revision}")
            mine[path] = entry
            above, _, name = path.rpartition("/")
            children.setdefault(above, set()).add(name)
            if entry.is_directory:
                children.setdefault(path, set())
            else:
                self.guests.add(path)
            self.size += len(entry.data)
            self.digest.add(entry)
            if not count % turns.ENTRIES:
                yield
        for count, path in enumerate(children):
            if path and (path not in mine or not mine[path].is_directory):
                raise ValueError(f"{path}: has children but is not a directory in the tree")
            if not count % turns.VISITED:
                yield

    def owned_objects(self) -> list[object]:
        """Return the dicts and sets that make up the tree.

        By dropping a few of them at a time, a caller can free a large tree in small steps.
        """
        return [*(self.entries.bucket(number) for number in range(BUCKETS)), *self._children.values()]

    def __len__(self) -> int:
        """Return the number of entries, excluding the root."""
        return len(self.entries)

    def get(self, path: str) -> Entry | None:
        return self.entries.find(path)

    def is_directory(self, path: str) -> bool:
        """Return True if `path` is a directory in the tree, or the root."""
        return path in self._children

    def is_empty(self, path: str) -> bool:
        return not self._children[path]

    def child_count(self, path: str) -> int:
        """Return the number of entries directly in a directory; 0 if the directory does not exist."""
        return len(self._children.get(path, ()))

    def child_names(self, path: str) -> list[str]:
        """Return the sorted names in a directory."""
        return sorted(self._children[path])

    def descendants(self, path: str) -> Iterator[str]:
        """Yield every path below a directory, in no particular order. The cost is linear in the number of paths."""
        pending = [path]
        while pending:
            directory = pending.pop()
            prefix = f"{directory}/" if directory else ""
            for name in self._children[directory]:
                found = prefix + name
                yield found
                if found in self._children:
                    pending.append(found)

    def paths_after(self, path: str, after: str, recursive: bool) -> Iterator[str]:
        """Yield the paths in a directory that sort after `after`, in order.

        The tree must not change during the iteration.

        recursive: include all paths below the directory.
        """
        prefix = f"{path}/" if path else ""
        ordered, first = self._sorted_children(path), 0
        if after.startswith(prefix):
            rest = after[len(prefix) :]
            name, inside, _ = rest.partition("/")
            first = bisect_left(ordered, name + "/") if inside else bisect_right(ordered, rest)
        elif after > prefix:
            return
        for position in range(first, len(ordered)):
            name = ordered[position]
            if not name.endswith("/"):
                yield prefix + name
            elif recursive:
                yield from self.paths_after(prefix + name[:-1], after, True)

    def _sorted_children(self, path: str) -> list[str]:
        ordered = self._sorted_names.get(path)
        if ordered is None:
            prefix, names = f"{path}/" if path else "", self._children[path]
            ordered = sorted([*names, *(f"{name}/" for name in names if prefix + name in self._children)])
            self._sorted_names[path] = ordered
        return ordered

    def put(self, entry: Entry) -> None:
        """Insert an entry, or replace the entry at the same path. The parent directory must exist."""
        path = entry.path
        old = self.entries.find(path)
        if self._undo_log is not None:
            self._undo_log.append((path, old))
        if old is not None:
            assert old.type == entry.type
            self.size -= len(old.data)
            self.digest.remove(old)
            self.replaced.append((self.revision + 1, old))
        else:
            above, _, name = path.rpartition("/")
            self._children[above].add(name)
            if entry.is_directory:
                self._children[path] = set()
            else:
                self.guests.add(path)
            if (ordered := self._sorted_names.get(above)) is not None:
                insort(ordered, name)
                if entry.is_directory:
                    insort(ordered, name + "/")
        self.entries[path] = entry
        self.size += len(entry.data)
        self.digest.add(entry)
        self.dirty[path] = entry

    def remove(self, path: str) -> Entry:
        """Remove a file or an empty directory."""
        entry = self.entries[path]
        if self._undo_log is not None:
            self._undo_log.append((path, entry))
        if entry.is_directory:
            assert not self._children[path]
            del self._children[path]
            self._sorted_names.pop(path, None)
        else:
            self.guests.discard(path)
        del self.entries[path]
        above, _, name = path.rpartition("/")
        self._children[above].discard(name)
        if (ordered := self._sorted_names.get(above)) is not None:
            del ordered[bisect_left(ordered, name)]
            if entry.is_directory:
                del ordered[bisect_left(ordered, name + "/")]
        self.size -= len(entry.data)
        self.digest.remove(entry)
        self.dirty[path] = None
        self.replaced.append((self.revision + 1, entry))
        return entry

    def remove_recursively(self, path: str) -> int:
        """Remove an entry and everything below it. Return the number of entries removed."""
        below = list(self.descendants(path)) if path in self._children else []
        entries, children, ordered, dirty = self.entries, self._children, self._sorted_names, self.dirty
        if self._undo_log is not None:
            self._undo_log += [(found, entries[found]) for found in reversed(below)]  # contents before their directory
        for found in below:
            entry = entries[found]
            del entries[found]
            self.size -= len(entry.data)
            self.digest.remove(entry)
            self.replaced.append((self.revision + 1, entry))
            dirty[found] = None
            if entry.is_directory:
                del children[found]
                ordered.pop(found, None)
            else:
                self.guests.discard(found)
        if below:
            children[path] = set()
            ordered.pop(path, None)
        self.remove(path)
        return len(below) + 1

    def begin_transaction(self) -> None:
        """Start recording changes, so that `roll_back` can revert them."""
        self._undo_log = []

    def commit_transaction(self) -> None:
        """Keep the changes made since `begin_transaction`."""
        self._undo_log = None

    def roll_back(self, revision: int) -> None:
        """Revert all changes since `begin_transaction`.

        revision: the tree's revision before the transaction.
        """
        changes, self._undo_log = self._undo_log or [], None
        for path, old in reversed(changes):
            now = self.entries.find(path)
            if now is not None and (old is None or old.type != now.type):
                self.remove(path)
            if old is not None:
                self.put(old)
        self.revision = revision
        self.replaced = []

    def take_replaced(self) -> tuple[ReplacedEntry, ...]:
        """Return the entries that were changed or removed since the last call."""
        taken = tuple(self.replaced)
        if taken:
            self.replaced = []
        return taken
