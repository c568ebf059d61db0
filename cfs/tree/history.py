"""Keeps the most recent changes to the tree, so that a watcher can get all changes since a given revision.

Each node keeps its own history, in memory only. After a restart or a state transfer the history is empty, and requests
for earlier changes raise Compacted.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from cfs.errors import Compacted
from cfs.tree.operations import TreeChange


class History:
    """Stores the most recent changes. Revisions have no gaps, so a change's revision determines its position."""

    __slots__ = ("_changes", "_newest")

    def __init__(self, revision: int, limit: int) -> None:
        self._changes: deque[TreeChange] = deque(maxlen=limit)
        self._newest = revision

    @property
    def oldest(self) -> int:
        """The lowest revision that `changes_since` accepts."""
        return self._newest - len(self._changes)

    def add(self, changes: Iterable[TreeChange]) -> None:
        for change in changes:
            assert change.revision == self._newest + 1
            self._newest = change.revision
            self._changes.append(change)

    def changes_since(self, revision: int, limit: int | None = None) -> list[TreeChange]:
        """Return up to `limit` changes after `revision`, oldest first. If `limit` is None, return all of them.

        The result is empty if there is no later revision. Raises Compacted if any later changes are no longer kept.
        """
        if revision < self.oldest:
            raise Compacted(
                f"changes since revision {revision} are no longer kept; the oldest available revision is {self.oldest}",
                self.oldest,
            )
        first, end = revision - self.oldest, len(self._changes)
        if limit is not None:
            end = min(end, first + limit)
        return [self._changes[position] for position in range(first, end)]  # fast near both ends of a deque
