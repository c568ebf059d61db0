"""Collects the uncommitted writes of an open file as edits to the content at the time of opening.

Each open file has its own buffer, so programs never see each other's uncommitted writes. On close(2) or fsync(2), the
buffer becomes a single store operation. For a new or truncated file, this operation writes the whole content. For other
files, it appends data or applies the written ranges to the file's latest content.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping
from typing import Any

from cfs.tree.operations import MAX_TIME

Part = Mapping[str, Any]
"""One change in a transaction (see `Part` in clusterd/control/requests/files.py)."""


class WriteBuffer:
    """A buffer for the writes of one open file.

    content: the file's content as the writing program sees it.
    mtime:   the modification time set by the program, in nanoseconds since 1970. If None, the commit time is used.
    """

    __slots__ = ("_appended", "_ranges", "_replaces_all", "_truncated_to", "append", "content", "mtime")

    def __init__(self, content: bytes, *, new: bool, append: bool) -> None:
        """Create a buffer that starts with `content`.

        new: True if the file is not in the tree yet, so the first commit writes the whole content.
        """
        self.content: bytes | bytearray = content  # copied on the first write
        self.append = append
        self.mtime: int | None = None
        self._replaces_all = new
        self._truncated_to: int | None = None  # the smallest size set by ftruncate(2)
        self._appended = bytearray()
        self._ranges: list[tuple[int, int]] = []  # written (start, end), sorted and disjoint

    @property
    def changed(self) -> bool:
        """True if the buffer contains anything to commit."""
        return self._replaces_all or self._truncated_to is not None or self.written or self.mtime is not None

    @property
    def written(self) -> bool:
        """True if data has been written. Creating or truncating the file on opening does not count."""
        return bool(self._ranges or self._appended)

    @property
    def replaces_all(self) -> bool:
        """True if the commit replaces the whole content."""
        return self._replaces_all

    @property
    def is_self_contained(self) -> bool:
        """True if the buffered writes replace the file or only append to it, and so do not depend on its content."""
        return self._replaces_all or self._only_appended

    @property
    def _only_appended(self) -> bool:
        return bool(self._appended) and not self._ranges and self._truncated_to is None

    def truncate(self) -> None:
        """Empty the file, as opening it with O_TRUNC does."""
        self.content, self._replaces_all = b"", True
        self._ranges, self._appended = [], bytearray()

    def write(self, offset: int, data: bytes) -> None:
        content = self._mutable_content()
        if self.append:
            content += data
            self._appended += data
            return
        if offset > len(content):
            self._mark_written(len(content), offset)  # the gap becomes zeros, even if others have written there
            content.extend(bytes(offset - len(content)))
        content[offset : offset + len(data)] = data
        self._mark_written(offset, offset + len(data))

    def resize(self, size: int) -> None:
        """Change the size of the file, as ftruncate(2) does."""
        if size == len(self.content):
            return
        content = self._mutable_content()
        before = len(content) - len(self._appended)
        if self.append and size >= before:  # the appended data moves to the end of the file at the commit
            content[size:] = bytes(max(0, size - len(content)))
            self._appended = content[before:]
            return
        if size > len(content):
            self._mark_written(len(content), size)
            content.extend(bytes(size - len(content)))
            return
        del content[size:]
        self._appended = bytearray()
        self._ranges = [(start, min(end, size)) for start, end in self._ranges if start < size]
        if size:
            self._truncated_to = size if self._truncated_to is None else min(size, self._truncated_to)
        else:
            self._replaces_all = True

    def _mutable_content(self) -> bytearray:
        if not isinstance(self.content, bytearray):
            self.content = bytearray(self.content)
        return self.content

    def _mark_written(self, start: int, end: int) -> None:
        if self._replaces_all or start == end:
            self._ranges = self._ranges or [(start, end)]  # only `written` depends on them now
            return
        ranges = self._ranges
        first = bisect_left(ranges, start, key=lambda one: one[1])
        last = first
        while last < len(ranges) and ranges[last][0] <= end:
            start, end = min(start, ranges[last][0]), max(end, ranges[last][1])
            last += 1
        ranges[first:last] = [(start, end)]

    def build_part(self, path: str, now: bytes, revision: int, limit: int, appending: bool) -> Part:
        """Return the single store operation that commits the whole buffer.

        now:       the file's current content.
        revision:  the revision of `now`. An operation computed from `now` fails if the file has changed since.
        limit:     maximum bytes of data in a partial write. Larger changes rewrite the whole file.
        appending: True if the store supports appending (feature level 2 and up).
        """
        time = {} if self.mtime is None else {"mtime": min(max(self.mtime, 1), MAX_TIME)}
        if self._replaces_all:
            return {"op": "put", "path": path, "data": bytes(self.content), **time}
        if not self.written and self._truncated_to is None:
            return {"op": "touch", "path": path, **time}
        if self._only_appended and appending and revision and len(self._appended) <= limit:
            return {"op": "write", "path": path, "offset": None, "data": bytes(self._appended), **time}
        merged = self.merged(now)
        if self._ranges and not self._appended and self._truncated_to is None:
            start, end = self._ranges[0][0], self._ranges[-1][1]  # unchanged data between the ranges is written again
            if end - start <= limit:
                data = merged[start:end]
                return {"op": "write", "path": path, "offset": start, "data": data, "revision": revision, **time}
        return {"op": "put", "path": path, "data": merged, "revision": revision, **time}

    def merged(self, now: bytes) -> bytes:
        """Apply the buffered writes to the file's current content (`now`), and return the result."""
        if self._replaces_all:
            return bytes(self.content)
        made = bytearray(now if self._truncated_to is None else now[: self._truncated_to])
        for start, end in self._ranges:
            if start > len(made):
                made.extend(bytes(start - len(made)))
            made[start:end] = self.content[start:end]
        made += self._appended
        if self._truncated_to is not None and len(made) < len(self.content):
            made.extend(bytes(len(self.content) - len(made)))
        return bytes(made)

    def mark_committed(self) -> None:
        """Forget the writes that were committed through `build_part` or `merged`. The buffer remains usable."""
        self.mtime = None
        self._replaces_all, self._truncated_to = False, None
        self._ranges, self._appended = [], bytearray()
