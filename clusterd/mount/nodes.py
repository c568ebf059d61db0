"""Tracks FUSE nodes: the files and directories that the kernel has looked up and addresses by number.

While a node is being read, its pages, size and attributes all belong to one version of the file.
If the file changes or is opened for writing during this time, the node is *retired*. A retired node remains unchanged
for programs that have it open. The kernel is made to look up the name again, which yields a new node.
Invariants between calls:
    each path has at most one active (not retired) node
    a node exists as long as the kernel holds a reference to it or a program has it open
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace

from clusterd.mount.mirror import File

ROOT = 1
_FIRST_PENDING_INODE = 1 << 62  # first inode number for files that are not in the store yet
_ROOT_INODE = _FIRST_PENDING_INODE - 1  # 1 belongs to the first file or directory ever created


@dataclass(slots=True, eq=False)
class Inode:
    """A file or directory as the kernel sees it.

    number:           the number that the kernel uses for the node.
    path:             the current path, or the last one if the node is retired.
    file:             the version of the file that the node shows.
    inode:            the inode number, which never changes.
    lookups:          number of references that the kernel holds. Each lookup adds one, and a Forget drops one or more.
    readers:          number of open files that read through the page cache.
    uncached_readers: number of open files that read without the page cache.
    writers:          number of files open for writing.
    cached_content:   the content in the page cache, or None if there is none.
    extended:         the next version, if it only appends data to `file`. Programs can already read the appended data.
                      The new size is shown once the page cache is ready for it.
    pending:          True if the file was created on this mount and is not in the store yet.
    retired:          True if the node serves only programs that have it open.
    gone:             True if the file no longer has a name.
    removed:          True if a program on this host has removed the file.
    kernel_size:      the size that the kernel has for the node, or None if that is in doubt (kernel_size.py).
    size_checkers:    the threads whose next open shows that the kernel has the size of `file`.
    """

    number: int
    path: str
    file: File
    inode: int
    lookups: int = 0
    readers: int = 0
    writers: int = 0
    uncached_readers: int = 0
    cached_content: bytes | None = None
    pending: bool = False
    retired: bool = False
    gone: bool = False
    removed: bool = False
    extended: File | None = None
    kernel_size: int | None = None
    size_checkers: set[int] = field(default_factory=set)

    @property
    def open_count(self) -> int:
        return self.readers + self.writers + self.uncached_readers


class Nodes:
    """A table of the FUSE nodes: the files and directories that the kernel addresses by number.

    retired: a callback that receives each node when it becomes outdated (retired).
    """

    def __init__(self, root: File, retired: Callable[[Inode], None]) -> None:
        self._on_retired = retired
        self._by_number = {ROOT: Inode(ROOT, "", root, _ROOT_INODE, lookups=1)}
        self._by_path = {"": self._by_number[ROOT]}
        self._created_here: set[Inode] = set()  # includes a few that are no longer pending
        self._retired: set[Inode] = set()
        self._last = ROOT

    def __len__(self) -> int:
        return len(self._by_number)

    def get(self, number: int) -> Inode | None:
        return self._by_number.get(number)

    def at_path(self, path: str) -> Inode | None:
        """Return the node that shows the current entry at this path, or None if the kernel has none."""
        return self._by_path.get(path)

    def all_nodes(self) -> list[Inode]:
        return list(self._by_number.values())

    def pending(self, directory: str) -> Iterator[str]:
        """Yield the names of files in this directory that were created on this mount and are not in the store yet."""
        for node in self._created_here:
            above, _, name = node.path.rpartition("/")
            if node.pending and not node.retired and above == directory:
                yield name

    def node_of(self, file: File) -> Inode:
        """Return the node of an entry that is currently in the tree, creating it if necessary."""
        node = self._by_path.get(file.path)
        if node is not None:
            return node
        return self._add(file, file.inode, pending=False)

    def add_retired(self, file: File) -> Inode:
        """Create an extra FUSE node for an entry, marked as outdated (retired) so that lookups do not find it."""
        self._last += 1
        node = Inode(self._last, file.path, file, file.inode, retired=True)
        self._by_number[node.number] = node
        self._retired.add(node)
        return node

    def add_pending(self, file: File) -> Inode:
        """Create the node for a file that is not in the store yet."""
        self._created_here = {node for node in self._created_here if node.pending and not node.retired}
        node = self._add(file, _FIRST_PENDING_INODE + self._last, pending=True)
        self._created_here.add(node)
        return node

    def _add(self, file: File, inode: int, pending: bool) -> Inode:
        self._last += 1
        node = Inode(self._last, file.path, file, inode, pending=pending, kernel_size=file.size)
        self._by_number[node.number] = self._by_path[file.path] = node
        return node

    def retire(self, node: Inode) -> None:
        """Mark a node as outdated. Programs that have it open keep using it; others must look up the name again."""
        if not node.retired:
            node.retired = True
            self._retired.add(node)
            if self._by_path.get(node.path) is node:
                del self._by_path[node.path]
            self._on_retired(node)
            self.drop_if_unused(node)

    def update(self, path: str, file: File | None) -> Inode | None:
        """Update the FUSE node at `path` to the new version `file`, which is None if the entry was removed.

        Return the node if it was updated in place, otherwise None.
        """
        node = self._by_path.get(path)
        if node is None or node.file is file:
            return None
        if file is None:
            if not node.pending:
                node.gone = True
                self.retire(node)
            return None
        kind = node.file.directory == file.directory
        same = kind and (node.pending or node.file.inode == file.inode)
        node.gone = not same
        is_read = node.readers or (node.uncached_readers and not node.pending)
        if not same or (is_read and node.file.data is not file.data and node.file.data != file.data):
            self.retire(node)
            return None
        node.file, node.pending, node.extended = file, False, None
        node.size_checkers.clear()
        return node

    def find_extended(self, path: str, file: File | None) -> Inode | None:
        """Return the FUSE node at `path` if it is being read and `file` merely appends to its content.

        Otherwise, return None.
        """
        node = self._by_path.get(path)
        if node is None or file is None or not node.readers or node.pending or node.file.inode != file.inode:
            return None
        before = node.file.data
        return node if len(file.data) > len(before) and file.data.startswith(before) else None

    def move(self, node: Inode, path: str) -> None:
        """Change the path of a node, as the kernel does when a rename succeeds."""
        if self._by_path.get(node.path) is node:
            del self._by_path[node.path]
        over = self._by_path.get(path)
        if over is not None and over is not node:
            over.gone = True
            self.retire(over)
        node.path = path
        self._by_path[path] = node

    def move_file(self, path: str, to: str) -> None:
        """Change the path of a file's node, if the kernel has one (see `move`)."""
        if (node := self._by_path.get(path)) is not None:
            self.move(node, to)

    def renumber(self, path: str, before: int, inode: int) -> None:
        """Update the FUSE nodes of a temporary file that has been saved to the store.

        before: the file's temporary inode number.
        inode:  its inode number in the store.
        """
        for node in (self._by_path.get(path), *self._retired):
            if node is not None and node.file.inode == before:
                node.file = replace(node.file, inode=inode)

    def mark_saved(self, node: Inode, data: bytes) -> None:
        """Mark a new file as saved, and serve `data` as its content until the tree update arrives from the daemon."""
        node.pending, node.file = False, replace(node.file, data=data)

    def move_tree(self, path: str, to: str) -> None:
        """Change the path of an inode and of all inodes below it (see `move`)."""
        for node in (*self.nodes_below(path), self._by_path.get(path)):
            if node is not None:
                self.move(node, to + node.path[len(path) :])

    def mark_saved_elsewhere(self, node: Inode, file: File) -> None:
        """Mark a new file's FUSE node as outdated, because the file was saved at a different path.

        This happens if its directory was renamed before the file was saved.
        """
        self.retire(node)
        node.path, node.file, node.pending = file.path, file, False

    def retire_tree(self, path: str) -> None:
        """Mark the FUSE nodes at and below this path as outdated, because the kernel knows them by another path."""
        for node in (*self.nodes_below(path), self._by_path.get(path)):
            if node is not None:
                node.gone = True
                self.retire(node)

    def mark_removed(self, node: Inode) -> None:
        """Mark all FUSE nodes of a file as removed.

        Called when a program on this host has deleted the file or renamed another file over it.
        """
        for one in (node, *self._retired):
            if one is node or (one.file.inode == node.file.inode and not node.pending):
                one.gone = one.removed = True

    def move_retired(self, path: str, to: str) -> None:
        """Update the paths of outdated (retired) nodes after a rename.

        Otherwise, they would later be mistaken for a new entry that is created at the old path.
        """
        for node in self._retired:
            if node.path == path or node.path.startswith(f"{path}/"):
                node.path = to + node.path[len(path) :]

    def nodes_below(self, path: str) -> list[Inode]:
        """Return the nodes below this directory, at any depth."""
        return [node for at, node in self._by_path.items() if at.startswith(f"{path}/")]

    def forget(self, number: int, lookups: int) -> None:
        node = self._by_number.get(number)
        if node is not None and number != ROOT:
            node.lookups = max(0, node.lookups - lookups)
            self.drop_if_unused(node)

    def drop_if_unused(self, node: Inode) -> None:
        """Delete the node if the kernel has forgotten it and no program has it open."""
        if node.lookups or node.open_count or node.number == ROOT:
            return
        self._by_number.pop(node.number, None)
        self._retired.discard(node)
        if self._by_path.get(node.path) is node:
            del self._by_path[node.path]
