"""Maintains the mirror: the mount's copy of the tree. It serves all reads, even while the daemon is unreachable.

The daemon sends each update as a series of events (server/handlers/tree_stream.py), the last of which is called a mark.
The mirror changes only when the mark arrives, so changes made together appear together. Invariants between calls:
    the files and directory listings match the store's tree at `revision`
    a file's content remains the same Python object until the file changes
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from cfs.tree.entries import DIRECTORY


@dataclass(slots=True)
class File:
    """A file or directory in the tree.

    inode:  the inode number, which is the revision at which the entry was created.
    mtime:  nanoseconds since 1970.
    writer: id of the node that made the last change.
    """

    path: str
    directory: bool
    revision: int
    inode: int
    mtime: int
    writer: int
    data: bytes

    @property
    def size(self) -> int:
        return len(self.data)


class Mirror:
    """The mount's local copy of the tree.

    mark:          the event that ended the latest update from the daemon, or None before the first update.
    size:          total size of all files in bytes.
    drafts:        files that so far exist only on this node (drafts.py). They hide entries with the same paths.
    draft_changes: a counter that increases whenever a draft is created, changed or removed.
    """

    def __init__(self) -> None:
        self.mark: Mapping[str, Any] | None = None
        self.files: dict[str, File] = {}
        self.size = 0
        self.drafts: dict[str, File] = {}
        self.draft_changes = 0
        self._children: dict[str, dict[str, File]] = {"": {}}
        self._paths: dict[int, str] = {}  # inode -> path
        self._replacing = False
        self._gone: list[str] = []
        self._rows: list[File] = []
        self._pieces: list[bytes] = []

    @property
    def revision(self) -> int:
        """The revision of this copy of the tree, or 0 until the first update is complete."""
        return self.mark["revision"] if self.mark is not None else 0

    def restart(self) -> None:
        """Discard the events of a partially received update."""
        self._replacing, self._gone, self._rows, self._pieces = False, [], [], []

    def feed(self, event: Mapping[str, Any]) -> set[str] | None:
        """Process one event of a tree update from the daemon.

        If the event completes the update, return the paths that were created, changed or removed. Otherwise, return
        None.
        """
        if "mark" in event:
            changed = self._apply_step()
            self.mark = event["mark"]
            return changed
        if "whole" in event:
            self.restart()
            self._replacing = True
        elif "gone" in event:
            self._gone += event["gone"]
        elif "piece" in event:
            self._pieces.append(event["piece"])
        elif "entries" in event:
            for path, kind, revision, created, mtime, writer, data in event["entries"]:
                if data is None:
                    data, self._pieces = b"".join(self._pieces), []
                self._rows.append(File(path, kind == DIRECTORY, revision, created, mtime, writer, data))
        return None

    def _apply_step(self) -> set[str]:
        changed: set[str] = set()
        if self._replacing:
            coming = {file.path for file in self._rows}
            gone: Iterable[str] = [path for path in self.files if path not in coming]
        else:
            gone = self._gone
        for path in gone:
            self._remove(path, changed)
        for file in self._rows:
            self._put(file, changed)
        self.restart()
        return changed

    def _remove(self, path: str, changed: set[str]) -> None:
        """Remove an entry recursively, and add the removed paths to `changed`."""
        waiting = [path]
        while waiting:
            here = waiting.pop()
            file = self.files.pop(here, None)
            if file is None:
                continue
            changed.add(here)
            self.size -= file.size
            if self._paths.get(file.inode) == here:
                del self._paths[file.inode]
            above, _, name = here.rpartition("/")
            self._children.get(above, {}).pop(name, None)
            waiting += [f"{here}/{each}" for each in self._children.pop(here, ())]

    def _put(self, file: File, changed: set[str]) -> None:
        path, old = file.path, self.files.get(file.path)
        if old is not None:
            if (old.revision, old.inode, old.mtime) == (
                file.revision,
                file.inode,
                file.mtime,
            ) and old.data == file.data:
                return  # unchanged: the whole tree has been sent again
            if old.directory and not file.directory:
                self._children.pop(path, None)
            self.size -= old.size
            if self._paths.get(old.inode) == path:
                del self._paths[old.inode]
        changed.add(path)
        self.files[path], self._paths[file.inode] = file, path
        self.size += file.size
        above, _, name = path.rpartition("/")
        self._children.setdefault(above, {})[name] = file  # entries may be sent before their directory
        if file.directory:
            self._children.setdefault(path, {})

    def put_draft(self, file: File) -> None:
        self.drafts[file.path], self._paths[file.inode] = file, file.path
        self.draft_changes += 1

    def remove_draft(self, path: str) -> None:
        del self._paths[self.drafts.pop(path).inode]
        self.draft_changes += 1

    def find(self, path: str) -> File | None:
        """Return the entry at this path, or None if there is none. The root directory always exists."""
        if not path:
            return File("", True, self.revision, 0, 0, 0, b"")
        return self.drafts.get(path) or self.files.get(path)

    def path_of(self, inode: int) -> str | None:
        """Return the current path of a file, even if it has been renamed, or None if it has been removed."""
        return self._paths.get(inode)

    def entries_in(self, path: str) -> Mapping[str, File]:
        """Return the entries of a directory by name, in no particular order."""
        entries = self._children.get(path, {})
        drafts = {at.rpartition("/")[2]: file for at, file in self.drafts.items() if at.rpartition("/")[0] == path}
        return entries | drafts if drafts else entries

    def is_empty(self, path: str) -> bool:
        return not self._children.get(path)
