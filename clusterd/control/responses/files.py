"""Defines the responses to operations on the file tree, as part of the API contract (see status.py)."""

from __future__ import annotations

from typing import Any, Literal

from typing_extensions import TypedDict  # pydantic requires this TypedDict before Python 3.12

EntryType = Literal["file", "dir", "link"]


class Written(TypedDict):
    path: str
    revision: int
    size: int
    durable_on: list[int]


class Changed(TypedDict):
    path: str
    revision: int


class Files(TypedDict):
    """Several files, all read at the same revision of /etc/pve.

    missing: the requested paths at which no file exists.
    """

    revision: int
    files: list[FileData]
    missing: list[str]


class Done(TypedDict):
    """The result of a transaction.

    revision: the file system's revision after the transaction.
    """

    revision: int
    durable_on: list[int]


class TreeLimits(TypedDict):
    """The limits of the cluster file system (see cfs/limits.py)."""

    file_bytes: int
    total_bytes: int
    entries: int
    depth: int


class Mark(TypedDict):
    """The state of this node's copy of /etc/pve.

    node:    the node's name.
    history: identifies the file system's history. Revisions are comparable only within the same history.
    reason:  why /etc/pve is not writable, or "".
    level:   the store level, which determines the operations that the log may contain (see cfs/limits.py).
    group:   the id of the Unix group whose members may read all files that are not private, or None.
    """

    node: str
    node_id: int
    revision: int
    history: str
    digest: str
    writable: bool
    reason: str
    level: int
    limits: TreeLimits
    group: int | None


class FollowEvent(TypedDict, total=False):
    """An event in the stream of /etc/pve. It has exactly one of these fields."""

    whole: bool
    gone: list[str]
    piece: bytes
    entries: list[list[Any]]
    mark: Mark
    restarting: dict[str, str]


class FileData(TypedDict):
    path: str
    revision: int
    size: int
    mtime: float
    data: bytes


class Entry(TypedDict):
    path: str
    type: EntryType
    size: int
    revision: int
    mtime: float
    writer: int | None


class Listing(TypedDict):
    """One page of a directory.

    revision: the file system's revision.
    more:     whether further entries follow on the next page.
    """

    path: str
    revision: int
    entries: list[Entry]
    more: bool


class Change(TypedDict):
    """One change to /etc/pve.

    to: the new path if `op` is mv, otherwise None.
    """

    revision: int
    op: str  # put, mkdir, rm or mv
    path: str
    to: str | None
    writer: int | None


class PastChange(TypedDict):
    """One change to /etc/pve that this node has recorded.

    to:     the new path if `op` is mv, otherwise None.
    writer: the node that made the change; None if this is unknown.
    time:   the modification time that the change has set.
    size:   the size in bytes after the change; None if the entry was removed.
    gap:    whether changes between this one and the previous one may be missing.
    """

    revision: int
    op: str  # put, mkdir, rm or mv
    path: str
    to: str | None
    writer: int | None
    time: float
    size: int | None
    gap: bool


class PastChanges(TypedDict):
    """The latest changes to an entry and everything below it, newest first.

    revision: the file system's revision.
    more:     whether there are older changes.
    """

    path: str
    revision: int
    changes: list[PastChange]
    more: bool


class PastEntry(TypedDict):
    path: str
    type: EntryType
    revision: int
    mtime: float
    data: bytes


class PastEntries(TypedDict):
    """One page of files and directories as they were at an earlier revision.

    after: the value to pass when requesting the next page; None on the last page.
    """

    revision: int
    after: str | None
    entries: list[PastEntry]


class SetAside(TypedDict):
    """An item of data that the node has quarantined.

    revisions: the first and last revision if the item is a whole store; otherwise [0, 0].
    entries:   the number of entries in a store, or the number of writes in a log tail.
    kind:      `tail` (the last writes of a log), `store` (a whole copy of /etc/pve) or `damaged`.
    reason:    why the data was quarantined, in one sentence.
    planned:   True if an operator chose to discard the data, for example by joining a cluster.
    """

    time: float
    id: str
    revisions: list[int]
    entries: int
    file: str
    kind: str
    reason: str
    planned: bool


class Discarded(TypedDict):
    discarded: list[SetAside]


class QuarantinedEntry(TypedDict):
    """A file, directory or deletion in quarantined data.

    type:     `file`, `dir` or `removed`.
    complete: whether the whole content is known.
    present:  how the same path in /etc/pve now compares: `missing`, `same` or `other`.
    """

    path: str
    type: str
    size: int
    revision: int | None
    writer: int | None
    mtime: float
    complete: bool
    present: str


class Quarantined(TypedDict):
    """The list of files in a quarantined item, or the content of one of those files."""

    id: str
    entries: list[QuarantinedEntry]
    data: bytes | None


class Outcome(TypedDict):
    """The outcome of an operation.

    revision: the revision that the operation created; None unless the outcome is `done`.
    message:  why the operation was refused or its outcome is unknown; None if the outcome is `done`.
    """

    id: str
    outcome: Literal["done", "refused", "unknown"]
    revision: int | None
    message: str | None
