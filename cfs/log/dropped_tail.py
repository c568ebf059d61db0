"""Reconstructs the files written by a dropped log tail, so that an operator can recover them.

Only the tail's own records are used, because the tree has changed since the tail was dropped. If the tail wrote only
part of a file, the rest of that file is therefore unknown. The tail also does not show which operations were refused,
so a reconstructed file may come from a write that never took effect.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from itertools import chain
from typing import Literal

from cfs.log.records import LogRecord, RecordKind
from cfs.tree.chunked_bytes import ChunkedBytes, Content
from cfs.tree.entries import Entry
from cfs.tree.operations import Flag, Kind, Operation
from transport.ids import NodeId


@dataclass(frozen=True, slots=True)
class DiscardedEntry:
    """One entry of a quarantined tree or log tail.

    type:     `removed` = the path was deleted.
    data:     the file's content; None if the file was only partly written or only renamed.
    size:     the size of the content in bytes; if `data` is None, the minimum size implied by the tail.
    revision: the revision of the last change; None for an entry from a log tail.
    mtime:    Unix nanoseconds.
    """

    path: str
    type: Literal["file", "dir", "removed"]
    data: Content | None
    size: int
    revision: int | None
    writer: NodeId
    mtime: int

    @classmethod
    def of(cls, entry: Entry) -> DiscardedEntry:
        kind: Literal["file", "dir"] = "dir" if entry.is_directory else "file"
        return cls(
            path=entry.path,
            type=kind,
            data=entry.data,
            size=entry.size,
            revision=entry.revision,
            writer=entry.writer,
            mtime=entry.mtime,
        )


def entries_written(records: Iterable[LogRecord], existing: Collection[str] | None = None) -> dict[str, DiscardedEntry]:
    """Return the entries written by these records, by path.

    existing: paths that are known from another source. If given, a directory that is not empty by this knowledge
              survives a removal that is not recursive. The log also has the requests that were refused.
    Raises WireError if a record contains an invalid operation.
    """
    tail, seen = _TailReplay(existing), set[bytes]()
    for record in records:
        if record.kind is not RecordKind.OPERATION:
            continue
        operation = Operation.decode(record.body)
        if operation.id not in seen:  # retries are applied only once
            seen.add(operation.id)
            tail.replay(operation, operation)
    return dict(sorted(tail.found.items()))


class _TailReplay:
    def __init__(self, existing: Collection[str] | None) -> None:
        self._existing = None if existing is None else set(existing)
        self.found: dict[str, DiscardedEntry] = {}
        self._uploads: dict[bytes, tuple[bytes, ...]] = {}

    def replay(self, one: Operation, enclosing: Operation) -> None:
        """Apply one operation to the reconstructed entries.

        enclosing: the transaction that contains `one`, or `one` itself if there is none.
        """
        time = one.time or enclosing.time
        match one.kind:
            case Kind.TRANSACTION:
                for part in one.parts:
                    self.replay(part, one)
            case Kind.PUT:
                self._put_file(one.path, one.data, enclosing.writer, time)
            case Kind.WRITE:
                self._put_file(
                    one.path, self._content_after_write(one), enclosing.writer, time, one.offset + len(one.data)
                )
            case Kind.STAGE:
                self._stage(one)
            case Kind.PUT_STAGED:
                pieces = ChunkedBytes(self._uploads.pop(one.staging, ()))
                data = pieces if len(pieces) == one.size else None
                self._put_file(one.path, data, enclosing.writer, time, one.size)
            case Kind.MKDIR:
                self.found[one.path] = DiscardedEntry(
                    path=one.path, type="dir", data=b"", size=0, revision=None, writer=enclosing.writer, mtime=time
                )
            case Kind.DELETE if one.flags & Flag.RECURSIVE or not self._has_children(one.path):
                self._delete(one.path, enclosing.writer, time)
            case Kind.RENAME:
                self._rename(one, enclosing.writer, time)
            case _:
                pass  # changes to times, limits, levels and leases need not be recovered

    def _put_file(self, path: str, data: Content | None, writer: NodeId, time: int, size: int = 0) -> None:
        size = size if data is None else len(data)
        self.found[path] = DiscardedEntry(
            path=path, type="file", data=data, size=size, revision=None, writer=writer, mtime=time
        )

    def _content_after_write(self, one: Operation) -> bytes | None:
        """Return the file's content after a write to it, or None if the previous content is unknown."""
        before = self.found.get(one.path)
        if before is None or before.data is None:
            return one.data if one.flags & Flag.TRUNCATE and not one.offset else None
        old = bytes(before.data)
        offset = len(old) if one.flags & Flag.APPEND else one.offset
        end = b"" if one.flags & Flag.TRUNCATE else old[offset + len(one.data) :]
        return old[:offset].ljust(offset, b"\0") + one.data + end

    def _stage(self, one: Operation) -> None:
        chunks = self._uploads.get(one.staging, ())
        if one.offset == sum(map(len, chunks)):  # else a retry, or an upload begun before the tail
            self._uploads[one.staging] = (*chunks, one.data)

    def _has_children(self, path: str) -> bool:
        if self._existing is None or (path in self.found and self.found[path].type == "file"):
            return False
        written = (known for known, entry in self.found.items() if entry.type != "removed")
        return any(known.startswith(f"{path}/") for known in chain(self._existing, written))

    def _delete(self, path: str, writer: NodeId, time: int) -> None:
        if self._existing:
            self._existing = {known for known in self._existing if not f"{known}/".startswith(f"{path}/")}
        for below in self._below(path):
            del self.found[below]
        self.found[path] = DiscardedEntry(
            path=path, type="removed", data=None, size=0, revision=None, writer=writer, mtime=time
        )

    def _rename(self, one: Operation, writer: NodeId, time: int) -> None:
        moved = {one.to + path[len(one.path) :]: self.found[path] for path in self._below(one.path)}
        self._delete(one.path, writer, time)
        self.found.update({path: replace(kept, path=path) for path, kept in moved.items()})
        if one.to not in self.found or self.found[one.to].type == "removed":
            self._put_file(one.to, None, writer, time)

    def _below(self, path: str) -> list[str]:
        """Return this path and all known paths below it."""
        return [known for known in self.found if known == path or known.startswith(f"{path}/")]
