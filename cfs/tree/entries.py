"""Defines the tree's entries, and the data classes for a copy of a TreeState (image) and its changes (delta).

Entry and StagedUpload objects are never modified, only replaced. An image or a delta can therefore share them with the
live state, and can safely be passed to another thread.
"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping
from dataclasses import dataclass, field
from typing import TypeVar

from cfs.limits import Limits
from cfs.tree.chunked_bytes import Content
from cfs.tree.outcome_table import index_of
from transport.ids import NodeId

_K = TypeVar("_K")
_V = TypeVar("_V")

FILE = 8  # the value of d_type for a file, as stored by pmxcfs
DIRECTORY = 4


@dataclass(slots=True)
class Entry:
    """A file or a directory.

    revision:       the revision of the entry's last change.
    created:        the revision in which the entry was created; also its inode number. It survives renames and is never
                    reused.
    mtime:          the modification time in Unix nanoseconds, as set by the client.
    writer:         the node that made the last change.
    digest:         the SHA-256 of the canonical encoding, as an integer (cfs/tree/digest.py). It is stored so that the
                    entry need not be hashed again when it is replaced.
    content_digest: the SHA-256 of a large file's data, else empty. `digest` covers it instead of the data itself.
    """

    path: str
    type: int
    data: Content
    revision: int
    created: int
    mtime: int
    writer: NodeId
    digest: int
    content_digest: bytes = b""

    @property
    def size(self) -> int:
        """The size of the data in bytes; 0 for a directory."""
        return len(self.data)

    @property
    def is_directory(self) -> bool:
        return self.type == DIRECTORY


ReplacedEntry = tuple[int, Entry]
"""The revision that changed or removed an entry, and the entry as it was before."""


@dataclass(slots=True)
class StagedUpload:
    """An unfinished upload, stored as chunks.

    touched: the log index of the last chunk. Uploads with the lowest values are dropped first.
    """

    chunks: tuple[bytes, ...]
    size: int
    touched: int


@dataclass(slots=True)
class StateImage:
    """A complete TreeState as plain data.

    index:    the last log index applied; 0 = none.
    entries:  all entries except the root, by path.
    outcomes: operation id -> encoded Result, in the order in which the operations were applied.
    """

    index: int = 0
    revision: int = 0
    limits: Limits = field(default_factory=Limits)
    entries: MutableMapping[str, Entry] = field(default_factory=dict)
    outcomes: Mapping[bytes, bytes] = field(default_factory=dict)
    staging: dict[bytes, StagedUpload] = field(default_factory=dict)

    def copy(self) -> StateImage:
        """Return a copy that can be updated independently. The entries themselves are shared."""
        return StateImage(
            index=self.index,
            revision=self.revision,
            limits=self.limits,
            entries=dict(self.entries),
            outcomes=dict(self.outcomes),
            staging=dict(self.staging),
        )

    def update(self, delta: StateDelta) -> None:
        """Apply a delta, which must start at this image's index."""
        self.index, self.revision, self.limits = delta.index, delta.revision, delta.limits
        _apply_changes(self.entries, delta.entries)
        _apply_changes(self.staging, delta.staging)
        self.outcomes = outcomes_after({**self.outcomes, **delta.outcomes}, delta.outcomes_after)


@dataclass(slots=True)
class StateDelta:
    """The changes to a TreeState between two log indexes, as written by a checkpoint.

    entries, staging: the changed entries by path and the changed uploads by id; None = removed.
    outcomes:         the outcomes added, in the order in which the operations were applied.
    outcomes_after:   outcomes up to this log index have been dropped.
    digest:           the digest of the state at `index`. After applying the delta, a reader can compare this value with
                      its own digest.
    """

    index: int
    revision: int
    digest: bytes
    limits: Limits
    entries: dict[str, Entry | None]
    outcomes: Mapping[bytes, bytes]
    outcomes_after: int
    staging: dict[bytes, StagedUpload | None]

    def merge(self, later: StateDelta) -> StateDelta:
        """Return a delta that combines this one with `later`, which must directly follow it."""
        return StateDelta(
            index=later.index,
            revision=later.revision,
            digest=later.digest,
            limits=later.limits,
            entries=self.entries | later.entries,
            outcomes={**self.outcomes, **later.outcomes},
            outcomes_after=later.outcomes_after,
            staging=self.staging | later.staging,
        )


def outcomes_after(outcomes: Mapping[bytes, bytes], index: int) -> dict[bytes, bytes]:
    """Return the outcomes (operation id -> encoded Result) of the operations after this log index."""
    return {ident: result for ident, result in outcomes.items() if index_of(result) > index}


def _apply_changes(base: MutableMapping[_K, _V], changes: dict[_K, _V | None]) -> None:
    for key, value in changes.items():
        if value is None:
            base.pop(key, None)
        else:
            base[key] = value
