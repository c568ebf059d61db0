"""Applies ordered operations to the tree, each one atomically.

The semantics are those of pmxcfs where users rely on them: parents are not created, a rename replaces a file or an
empty directory, a non-empty directory cannot be renamed, and a write does not change its directory's mtime. The defects
of pmxcfs are not reproduced: a refused operation changes nothing, sizes do not overflow, an empty file can grow, and
limits are enforced.

Every decision depends only on the tree, the staged uploads, the limits and the operation. It never depends on a clock
or on the node that applies the operation.

At store level 2 and above (cfs/limits.py), three more rules apply. Guest numbers are unique (cfs/tree/guests.py). A
lock, which is a directory in `priv/lock`, belongs to the node that created it (cfs/tree/locks.py). Only Kind.LEASE
changes `priv/lease` (cfs/tree/leases.py).
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import replace

from cfs.limits import LEVEL, Limits
from cfs.tree import leases, locks
from cfs.tree.chunked_bytes import Content
from cfs.tree.digest import LARGE_BYTES, make_entry
from cfs.tree.entries import DIRECTORY, FILE, Entry
from cfs.tree.operations import Code, Flag, Kind, Operation, Result, TreeChange
from cfs.tree.paths import check_path, parent
from cfs.tree.staging import Staging
from cfs.tree.tree import Tree
from transport.errors import ClusterError, WireError

TRANSACTION_BYTES = 4 << 20
"""Maximum bytes written by one transaction. If the maximum file size is larger, that size applies instead.

Each write counts as the full size of its file. The limit exists because a transaction blocks the event loops of all
nodes at the same time.
"""
_LOCK_PARENTS = (locks.LOCK_DIRECTORY, parent(locks.LOCK_DIRECTORY))
_ENTRY_COST = 256  # bytes counted for each entry in addition to its content


class _Rejected(Exception):  # noqa: N818  internal to this file
    """Raised to reject an operation without changing the tree. In a transaction, the earlier parts are rolled back.

    part: for a transaction, the number of the condition or part that failed; otherwise 0.
    """

    def __init__(self, code: Code, detail: int = 0, part: int = 0) -> None:
        self.code = code
        self.detail = detail
        self.part = part


class OperationApplier:
    """Applies operations to one tree and its staged uploads."""

    __slots__ = (
        "_changes",
        "_index",
        "_max_transaction_bytes",
        "_staging",
        "_transaction_bytes",
        "_tree",
        "_used_uploads",
        "limits",
    )

    def __init__(self, tree: Tree, staging: Staging, limits: Limits) -> None:
        self._tree = tree
        self._staging = staging
        self.limits = limits
        self._index = 0
        self._changes: list[TreeChange] = []
        self._used_uploads: list[bytes] = []  # ids of uploads that have become files
        self._transaction_bytes = self._max_transaction_bytes = 0  # bytes written by the transaction, and the limit

    def apply(self, operation: Operation, index: int) -> tuple[Result, tuple[TreeChange, ...]]:
        """Apply an operation that was logged at `index`. Return its result and the changes it made."""
        self._index = index
        self._changes, self._used_uploads = [], []
        try:
            result = _HANDLERS[operation.kind](self, operation)
        except _Rejected as rejection:
            assert not self._changes
            return Result(rejection.code, index, rejection.part, rejection.detail), ()
        for staging in self._used_uploads:
            self._staging.drop(staging)
        return result, tuple(self._changes)

    def dry_run(self, operation: Operation, path: str) -> tuple[Result, Entry | None]:
        """Simulate an operation. Return the result it would have, and the resulting entry at `path`.

        The tree is not changed.
        """
        self._changes, self._used_uploads = [], []
        before, transaction = self._tree.revision, operation
        if operation.kind is not Kind.TRANSACTION:
            transaction = replace(operation, kind=Kind.TRANSACTION, conditions=(), parts=(operation,))
        try:
            result = self._apply_parts(transaction)
        except _Rejected as rejection:
            return Result(rejection.code, self._index, rejection.part, rejection.detail), None
        entry = self._tree.get(path)
        self._tree.roll_back(before)
        return result, entry

    # --- operation handlers --------------------------------------------------------------------------------------

    def _put(self, operation: Operation) -> Result:
        return self._put_content(operation, operation.data)

    def _put_content(self, operation: Operation, data: Content, content_digest: bytes = b"") -> Result:
        path = operation.path
        entry = self._find_target(operation)
        if entry is None:
            self._check_guest_number(path)
            self._check_entry_limit(1)
        elif entry.is_directory:
            raise _Rejected(Code.IS_DIRECTORY)
        self._check_size(len(data), entry.size if entry else 0)
        revision = self._tree.revision + 1
        self._put_entry(operation, path, FILE, data, entry.created if entry else revision, content_digest)
        return self._record_change(operation, "put", path)

    def _write(self, operation: Operation) -> Result:
        entry = self._require_target(operation)
        if entry.is_directory:
            raise _Rejected(Code.IS_DIRECTORY)
        old, new = bytes(entry.data), operation.data
        start = len(old) if operation.flags & Flag.APPEND else operation.offset
        end = start + len(new)
        size = end if operation.flags & Flag.TRUNCATE or end > len(old) else len(old)
        self._check_size(size, len(old))
        if start > len(old):
            data = b"".join((old, bytes(start - len(old)), new))
        else:
            data = b"".join((old[:start], new, b"" if operation.flags & Flag.TRUNCATE else old[end:]))
        self._put_entry(operation, entry.path, FILE, data, entry.created)
        return self._record_change(operation, "put", entry.path)

    def _mkdir(self, operation: Operation) -> Result:
        path, parents = operation.path, bool(operation.flags & Flag.PARENTS)
        self._check_name(path)
        missing = [path]
        if parents:
            while (above := parent(missing[-1])) and self._tree.get(above) is None:
                missing.append(above)
        self._check_parent(missing[-1])
        entry = self._tree.get(path)
        if entry is not None:
            if parents and entry.is_directory:
                return Result(Code.OK, self._index, entry.revision)
            raise _Rejected(Code.EXISTS)
        self._check_entry_limit(len(missing))
        result = Result(Code.OK)
        for made in reversed(missing):
            self._put_entry(operation, made, DIRECTORY, b"", self._tree.revision + 1)
            result = self._record_change(operation, "mkdir", made)
        return result

    def _rename(self, operation: Operation) -> Result:
        path, to, tree = operation.path, operation.to, self._tree
        entry = self._require_target(operation)
        self._check_name(to)
        self._check_parent(to)
        if to == path:
            return Result(Code.OK, self._index, entry.revision)
        target = tree.get(to)
        if target is not None and operation.flags & Flag.NO_REPLACE:
            raise _Rejected(Code.EXISTS)
        if entry.is_directory:
            if not tree.is_empty(path):
                raise _Rejected(Code.NOT_EMPTY)
            if parent(to) == path:
                raise _Rejected(Code.INVALID)  # into itself
            if target is not None and not target.is_directory:
                raise _Rejected(Code.NOT_DIRECTORY)
            if target is not None and not tree.is_empty(to):
                raise _Rejected(Code.NOT_EMPTY)
        elif target is not None and target.is_directory:
            raise _Rejected(Code.IS_DIRECTORY)
        else:
            self._check_guest_number(to, path)
        if entry.is_directory and self.limits.level > 1 and (locks.is_lock(path) or locks.is_lock(to)):
            raise _Rejected(Code.DENIED)  # locks can be created and deleted, but not moved
        if target is not None:
            tree.remove(to)
        tree.remove(path)
        self._put_entry(operation, to, entry.type, entry.data, entry.created, entry.content_digest)
        return self._record_change(operation, "mv", path, to)

    def _delete(self, operation: Operation) -> Result:
        path, flags, tree = operation.path, operation.flags, self._tree
        entry = self._require_target(operation)
        if entry.is_directory and flags & Flag.ONLY_FILE:
            raise _Rejected(Code.IS_DIRECTORY)
        if not entry.is_directory and flags & Flag.ONLY_DIRECTORY:
            raise _Rejected(Code.NOT_DIRECTORY)
        if operation.condition is None:  # a condition means that the lock is being broken or has expired
            self._check_lock_owner(entry, operation)
        if entry.is_directory and not tree.is_empty(path):
            if not flags & Flag.RECURSIVE:
                raise _Rejected(Code.NOT_EMPTY)
            if path == parent(leases.DIRECTORY) and tree.child_count(leases.DIRECTORY) and self.limits.level > 1:
                raise _Rejected(Code.DENIED)
            for count, _ in enumerate(tree.descendants(path), 2):
                if count > self.limits.delete_entries:
                    raise _Rejected(Code.TOO_LARGE, self.limits.delete_entries)
            if operation.condition is None and path in _LOCK_PARENTS and tree.is_directory(locks.LOCK_DIRECTORY):
                for name in tree.child_names(locks.LOCK_DIRECTORY):  # sorted, so that all nodes report the same holder
                    self._check_lock_owner(tree.entries[f"{locks.LOCK_DIRECTORY}/{name}"], operation)
        removed = tree.remove_recursively(path)
        result = self._record_change(operation, "rm", path)
        result.detail = removed
        return result

    def _set_time(self, operation: Operation) -> Result:
        entry = self._require_target(operation)
        self._check_lock_owner(entry, operation)
        self._put_entry(operation, entry.path, entry.type, entry.data, entry.created, entry.content_digest)
        return self._record_change(operation, "mkdir" if entry.is_directory else "put", entry.path)

    def _stage(self, operation: Operation) -> Result:
        length, chunk, limits = self._staging.size_of(operation.staging), operation.data, self.limits
        if operation.offset != length or not chunk:
            raise _Rejected(Code.STAGING_GONE if operation.offset > length else Code.INVALID, length)
        if length + len(chunk) > limits.file_bytes:
            raise _Rejected(Code.TOO_LARGE, limits.file_bytes)
        staged = self._staging.append(operation.staging, chunk, self._index, limits)
        return Result(Code.OK, self._index, 0, staged)

    def _put_staged(self, operation: Operation) -> Result:
        if self._staging.size_of(operation.staging) != operation.size or not operation.size:
            raise _Rejected(Code.STAGING_GONE, self._staging.size_of(operation.staging))
        staging = self._staging
        result = self._put_content(operation, staging.content(operation.staging), staging.digest(operation.staging))
        self._used_uploads.append(operation.staging)
        return result

    def _drop_staged(self, operation: Operation) -> Result:
        self._staging.drop(operation.staging)
        return Result(Code.OK, self._index)

    def _set_limits(self, operation: Operation) -> Result:
        try:
            limits = Limits.decode(operation.data)
            limits.check()
        except ClusterError:
            raise _Rejected(Code.INVALID) from None
        self.limits = replace(limits, level=self.limits.level)
        return Result(Code.OK, self._index)

    def _raise_level(self, operation: Operation) -> Result:
        level = operation.data[0] if len(operation.data) == 1 else 0
        if not self.limits.level <= level <= LEVEL:
            raise _Rejected(Code.INVALID)
        self.limits = replace(self.limits, level=level)
        return Result(Code.OK, self._index)

    def _transaction(self, operation: Operation) -> Result:
        result = self._apply_parts(operation)
        self._tree.commit_transaction()
        return result

    def _apply_parts(self, operation: Operation) -> Result:
        """Apply all parts of a transaction. `Tree.roll_back` can still revert them."""
        for position, (path, revision) in enumerate(operation.conditions, 1):
            entry = self._tree.get(path)
            current = entry.revision if entry else 0
            if entry is not None and leases.lease_name(path):
                current = next((one.token for one in leases.parse_queue(entry.data)), 0)
            if current != revision:
                raise _Rejected(Code.CONFLICT, current, position)
        before = self._tree.revision
        self._tree.begin_transaction()
        self._transaction_bytes, self._max_transaction_bytes = 0, max(TRANSACTION_BYTES, self.limits.file_bytes)
        result = Result(Code.OK, self._index, before)
        for position, part in enumerate(operation.parts, len(operation.conditions) + 1):
            mine = replace(part, writer=operation.writer, time=part.time or operation.time)
            try:
                result = _HANDLERS[part.kind](self, mine)
                self._transaction_bytes += result.detail * _ENTRY_COST if part.kind is Kind.DELETE else 0
                if self._transaction_bytes > self._max_transaction_bytes:
                    raise _Rejected(Code.TOO_LARGE, self._max_transaction_bytes)
            except _Rejected as rejection:
                self._tree.roll_back(before)
                self._changes, self._used_uploads = [], []
                raise _Rejected(rejection.code, rejection.detail, position) from None
        return Result(Code.OK, self._index, result.revision)

    def _lease(self, operation: Operation) -> Result:
        path, tree = operation.path, self._tree
        code = check_path(path, self.limits.depth)
        try:
            request = leases.LeaseRequest.decode(operation.data)
        except WireError:
            code = Code.INVALID
        if code is not Code.OK or not leases.lease_name(path):
            raise _Rejected(code or Code.NAME_INVALID, self.limits.depth if code is Code.TOO_DEEP else 0)
        entry = tree.get(path)
        if entry is not None and entry.is_directory:
            raise _Rejected(Code.IS_DIRECTORY)
        before = leases.parse_queue(entry.data) if entry is not None else []
        queue, code, detail = leases.apply_request(before, request, operation, self._index)
        if code is not Code.OK:
            raise _Rejected(code, detail)
        result = Result(Code.OK, self._index, entry.revision if entry is not None else tree.revision)
        if not queue and before:
            tree.remove(path)
            result = self._record_change(operation, "rm", path)
        elif queue != before:
            data = leases.format_queue(queue)
            self._check_size(len(data), entry.size if entry is not None else 0)
            if entry is None:
                self._ensure_lease_directory(operation)
            self._put_entry(operation, path, FILE, data, entry.created if entry is not None else tree.revision + 1)
            result = self._record_change(operation, "put", path)
        result.detail = detail
        return result

    def _ensure_lease_directory(self, operation: Operation) -> None:
        """Check the limit on the number of leases, and create the lease directory if it is missing."""
        if self._tree.child_count(leases.DIRECTORY) >= leases.MAX_LEASES:
            raise _Rejected(Code.NO_SPACE, leases.MAX_LEASES)
        above = (parent(leases.DIRECTORY), leases.DIRECTORY)
        if any(self._tree.get(path) is not None and not self._tree.is_directory(path) for path in above):
            raise _Rejected(Code.NOT_DIRECTORY)
        missing = [path for path in above if not self._tree.is_directory(path)]
        self._check_entry_limit(len(missing) + 1)
        for path in missing:
            self._put_entry(operation, path, DIRECTORY, b"", self._tree.revision + 1)
            self._record_change(operation, "mkdir", path)

    # --- checks and changes --------------------------------------------------------------------------------------

    def _check_name(self, path: str) -> None:
        code = check_path(path, self.limits.depth)
        if code is not Code.OK:
            raise _Rejected(code, self.limits.depth if code is Code.TOO_DEEP else 0)
        if leases.is_lease_path(path) and self.limits.level > 1:
            raise _Rejected(Code.DENIED)

    def _check_parent(self, path: str) -> None:
        above = parent(path)
        if self._tree.is_directory(above):
            return
        while above:  # if an ancestor is a file, the error is ENOTDIR, as in POSIX
            entry = self._tree.get(above)
            if entry is not None and not entry.is_directory:
                raise _Rejected(Code.NOT_DIRECTORY)
            above = parent(above)
        raise _Rejected(Code.NO_SUCH_ENTRY)

    def _find_target(self, operation: Operation) -> Entry | None:
        """Check the operation's name, parent directory and condition. Return the entry at its path, or None."""
        self._check_name(operation.path)
        self._check_parent(operation.path)
        entry = self._tree.get(operation.path)
        if operation.condition is not None:
            current = entry.revision if entry else 0
            if operation.condition != current:
                raise _Rejected(Code.CONFLICT, current)
        return entry

    def _require_target(self, operation: Operation) -> Entry:
        entry = self._find_target(operation)
        if entry is None:
            raise _Rejected(Code.NO_SUCH_ENTRY)
        return entry

    def _check_size(self, size: int, before: int) -> None:
        """Check that a file may grow from `before` to `size` bytes.

        Shrinking is always allowed, even if the file still exceeds a limit.
        """
        if size <= before:
            return
        if size > self.limits.file_bytes:
            raise _Rejected(Code.TOO_LARGE, self.limits.file_bytes)
        if self._tree.size + size - before > self.limits.total_bytes:
            raise _Rejected(Code.NO_SPACE, self.limits.total_bytes)

    def _check_entry_limit(self, count: int) -> None:
        if len(self._tree) + count > self.limits.entries:
            raise _Rejected(Code.NO_SPACE, self.limits.entries)

    def _check_guest_number(self, path: str, source: str = "") -> None:
        """Check that creating `path`, or renaming `source` to it, does not duplicate a guest number."""
        number = self._tree.guests.conflicting_number(path, source) if self.limits.level > 1 else 0
        if number:
            raise _Rejected(Code.EXISTS, number)

    def _check_lock_owner(self, entry: Entry, operation: Operation) -> None:
        """Check that a lock is changed only by the node that created or last renewed it."""
        lock = self.limits.level > 1 and entry.is_directory and locks.is_lock(entry.path)
        if lock and entry.writer != operation.writer:
            raise _Rejected(Code.DENIED, entry.writer)

    def _put_entry(
        self, operation: Operation, path: str, kind: int, data: Content, created: int, content_digest: bytes = b""
    ) -> None:
        """Insert or replace an entry.

        content_digest: SHA-256 of the data, if already known.
        """
        self._transaction_bytes += len(data) + _ENTRY_COST  # a change copies and hashes the whole file
        if self.limits.level < 2 or len(data) <= LARGE_BYTES:
            data, content_digest = bytes(data), b""
        elif not content_digest:
            content_digest = hashlib.sha256(bytes(data)).digest()
        self._tree.put(
            make_entry(
                path,
                kind,
                data,
                revision=self._tree.revision + 1,
                created=created,
                mtime=operation.time,
                writer=operation.writer,
                content_digest=content_digest,
            )
        )

    def _record_change(self, operation: Operation, op: str, path: str, to: str | None = None) -> Result:
        """Increment the tree's revision, and record a completed change under the new revision."""
        self._tree.revision += 1
        revision = self._tree.revision
        self._changes.append(TreeChange(revision, op, path, to, operation.writer, operation.time))
        return Result(Code.OK, self._index, revision)


# Plain functions, because a table of bound methods in each object would create a reference cycle.
_HANDLERS: dict[Kind, Callable[[OperationApplier, Operation], Result]] = {
    Kind.PUT: OperationApplier._put,
    Kind.WRITE: OperationApplier._write,
    Kind.MKDIR: OperationApplier._mkdir,
    Kind.RENAME: OperationApplier._rename,
    Kind.DELETE: OperationApplier._delete,
    Kind.SET_TIME: OperationApplier._set_time,
    Kind.STAGE: OperationApplier._stage,
    Kind.PUT_STAGED: OperationApplier._put_staged,
    Kind.DROP_STAGED: OperationApplier._drop_staged,
    Kind.SET_LIMITS: OperationApplier._set_limits,
    Kind.RAISE: OperationApplier._raise_level,
    Kind.TRANSACTION: OperationApplier._transaction,
    Kind.LEASE: OperationApplier._lease,
}
