"""Implements the store's state machine: the tree, the outcomes of past operations, staged uploads and the limits.

`apply` is deterministic and accepts every decoded operation. Nodes that apply the same log have the same state, except
for the history kept for watchers. Every condition is checked here, in log order. Invariants between any two calls:

- On nodes that applied the same log, the digests are equal if and only if the revisions are equal.
- An operation id is applied at most once within `window` log indexes.
- An operation with a `since` index is never applied twice. It is refused as EXPIRED once the outcome of an earlier
  attempt may have been dropped.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice

from cfs.errors import IsDirectory, NoSuchEntry, NotDirectory
from cfs.limits import OUTCOMES, Limits
from cfs.tree.apply import OperationApplier
from cfs.tree.entries import DIRECTORY, Entry, StateDelta, StateImage
from cfs.tree.entry_table import EntryTable
from cfs.tree.guests import GuestIndex
from cfs.tree.history import History
from cfs.tree.operations import ApplyResult, Code, Operation, Result, TreeChange
from cfs.tree.outcome_table import make_table
from cfs.tree.paths import parent
from cfs.tree.scrub import Scrubber
from cfs.tree.staging import Staging
from cfs.tree.tree import Tree

HISTORY = 16_384  # number of changes kept for watchers


class TreeState:
    """Holds the store's replicated state. Reads are plain methods and never block.

    index: the last log index applied.
    """

    def __init__(
        self,
        image: StateImage | None = None,
        history: int = HISTORY,
        tree: Tree | None = None,
        window: int = OUTCOMES,
    ) -> None:
        """Create the state from an image (None = empty). Raises ValueError if the image's entries do not form a tree.

        tree:   the tree of the image's entries, if it has already been built with `Tree.build`.
        window: the number of log indexes for which outcomes are kept. It must be the same on all nodes. Only tests
                change it.
        """
        image = image or StateImage()
        self.index = image.index
        self._tree = Tree(image.revision, image.entries.values()) if tree is None else tree
        self._staging = Staging(image.staging)
        self._applier = OperationApplier(self._tree, self._staging, image.limits)
        self._outcomes = make_table(image.outcomes)
        self._delta_after = image.index  # the log index after which the next delta begins
        self._window = window
        self._history = History(image.revision, history)

    # --- applying the log ----------------------------------------------------------------------------------------

    def apply(self, operation: Operation, index: int) -> ApplyResult:
        """Apply an operation logged at `index` (> `self.index`). Never raises for a decoded operation."""
        self.advance(index)
        known = self._outcomes.find(operation.id)
        if known is not None:
            return ApplyResult(Result.decode(known), (), repeated=True)
        if operation.since and not 0 < index - operation.since <= self._window:
            result = Result(Code.EXPIRED, index, 0, int(operation.since >= index))
            changes: tuple[TreeChange, ...] = ()
        else:
            result, changes = self._applier.apply(operation, index)
        self._outcomes.add(operation.id, result.encode())
        self._history.add(changes)
        return ApplyResult(result, changes, replaced=self._tree.take_replaced())

    def dry_run(self, operation: Operation, path: str) -> tuple[Result, Entry | None]:
        """Simulate an operation. Return the result it would have, and the resulting entry at `path`.

        The state is not changed.
        """
        return self._applier.dry_run(operation, path)

    def is_expired(self, operation: Operation) -> bool:
        """Return True if the operation is so old that any further attempt would be refused as EXPIRED."""
        return bool(operation.since) and self.index - operation.since >= self._window

    def advance(self, index: int) -> None:
        """Move to log index `index` and drop old outcomes. Called directly for records without an operation."""
        assert index > self.index
        self.index = index
        self._outcomes.expire(index - self._window)

    # --- properties ----------------------------------------------------------------------------------------------

    @property
    def revision(self) -> int:
        """The tree's revision. Each change increments it."""
        return self._tree.revision

    @property
    def entry_count(self) -> int:
        """The number of files and directories, excluding the root."""
        return len(self._tree)

    @property
    def data_bytes(self) -> int:
        """The total size of all files in bytes."""
        return self._tree.size

    @property
    def limits(self) -> Limits:
        return self._applier.limits

    @property
    def guests(self) -> GuestIndex:
        """The index of virtual machines and containers."""
        return self._tree.guests

    @property
    def staged_bytes(self) -> int:
        return self._staging.size

    def digest(self) -> bytes:
        """Return a 32-byte digest of the revision and the tree. Equal digests mean equal revisions and equal trees."""
        return self._tree.digest.digest(self._tree.revision)

    def bucket_sums(self) -> tuple[bytes, ...]:
        """Return the 256 bucket sums, 32 bytes each. They show which parts of two trees differ (cfs/tree/digest.py)."""
        return self._tree.digest.bucket_sums()

    def scrub(self, scrub: Scrubber) -> str | None:
        """Let the scrubber check the next few entries. Return the path of a corrupt entry, or None."""
        return scrub.check_next_part(self._tree.entries)

    def owned_objects(self) -> list[object]:
        """Return the objects that make up the tree and the outcomes (see `Tree.owned_objects`)."""
        return [*self._tree.owned_objects(), *self._outcomes.owned_objects()]

    # --- reads ---------------------------------------------------------------------------------------------------

    def outcome(self, ident: bytes) -> Result | None:
        """Return an operation's outcome; None if this node has not applied it or no longer keeps the outcome."""
        known = self._outcomes.find(ident)
        return Result.decode(known) if known is not None else None

    def get(self, path: str) -> Entry | None:
        """Return the entry at `path`, or None. The root is a directory with the tree's own revision."""
        if not path:
            return Entry("", DIRECTORY, b"", self._tree.revision, 0, 0, 0, 0)
        return self._tree.get(path)

    def stat(self, path: str) -> Entry:
        """Return the entry at `path`. Raises NoSuchEntry, NotDirectory."""
        entry = self.get(path)
        if entry is not None:
            return entry
        above = path
        while above := parent(above):
            if self._tree.get(above) is not None and not self._tree.is_directory(above):
                raise NotDirectory(f"{path}: {above} is a file")
        raise NoSuchEntry(f"{path}: no such entry")

    def cat(self, path: str) -> bytes:
        """Return a file's whole content. Raises NoSuchEntry, NotDirectory, IsDirectory."""
        entry = self.stat(path)
        if entry.is_directory:
            raise IsDirectory(f"{path or 'the root'}: is a directory")
        return bytes(entry.data)

    def ls(self, path: str = "", recursive: bool = False) -> list[Entry]:
        """Return a directory's entries, sorted by path. For a file, return a list with only that file.

        Raises the same errors as `stat`.

        recursive: include all entries below the directory.
        """
        entry = self.stat(path)
        if not entry.is_directory:
            return [entry]
        if recursive:
            return [self._tree.entries[found] for found in sorted(self._tree.descendants(path))]
        prefix = f"{path}/" if path else ""
        return [self._tree.entries[prefix + name] for name in self._tree.child_names(path)]

    def page(self, path: str, recursive: bool, after: str, limit: int) -> list[Entry]:
        """Return the first `limit` entries that `ls` lists after the path `after`.

        The cost depends only on the number of entries returned.
        """
        entry = self.stat(path)
        if not entry.is_directory:
            return [entry] if entry.path > after else []
        return [self._tree.entries[found] for found in islice(self._tree.paths_after(path, after, recursive), limit)]

    def copy_entries(self) -> EntryTable:
        """Return the current entries by path, in constant time. Any thread may use the result."""
        return self._tree.entries.copy()

    def all_entries(self) -> Collection[Entry]:
        """Return the current entries, in no particular order. Any thread may use the result."""
        return self.copy_entries().values()

    def changes_since(self, revision: int, limit: int | None = None) -> list[TreeChange]:
        """Return up to `limit` changes after `revision`, oldest first. Raises Compacted if any are no longer kept."""
        return self._history.changes_since(revision, limit)

    @property
    def oldest(self) -> int:
        """The lowest revision that `changes_since` accepts."""
        return self._history.oldest

    # --- plain data ----------------------------------------------------------------------------------------------

    def image(self) -> StateImage:
        """Return a copy of the whole current state.

        Only the dicts are copied; the entries are shared. Any thread may use the image.
        """
        return StateImage(
            index=self.index,
            revision=self._tree.revision,
            limits=self._applier.limits,
            entries=self.copy_entries(),
            outcomes=self._outcomes.copy(),
            staging=dict(self._staging.uploads),
        )

    def take_delta(self) -> StateDelta:
        """Return the changes since the last call (or since construction) for a checkpoint, and clear them."""
        new_outcomes = self._outcomes.copy()
        new_outcomes.expire(self._delta_after)
        delta = StateDelta(
            index=self.index,
            revision=self._tree.revision,
            digest=self.digest(),
            limits=self._applier.limits,
            entries=self._tree.dirty,
            outcomes=new_outcomes,
            outcomes_after=max(0, self.index - self._window),
            staging=self._staging.dirty,
        )
        self._tree.dirty = {}
        self._staging.dirty = {}
        self._delta_after = self.index
        return delta
