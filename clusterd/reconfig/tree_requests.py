"""Treats writes to corosync.conf in the tree as requests to change the configuration.

The members first agree on the new text and activate it; then the tree is changed (server/handlers/config_file.py).
This module recognizes such writes, extracts the requested text, and builds the operation that then updates the tree.
Files with other names, such as `corosync.conf.new`, are ordinary files.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from cfs.errors import Conflict, Denied
from cfs.tree.operations import Flag, Kind, Operation
from cfs.tree.outcome_errors import outcome_error
from cfs.tree.state import TreeState
from clusterd.control.errors import ConfigRefused
from clusterd.paths import CONFIGURATION
from clusterd.records.prepared import MAX_TEXT

KEPT_FROM = 2
"""The lowest store level (cfs/limits.py) at which the file is kept identical to the active configuration
(tree_copy.py)."""

_KEPT = (
    f"{CONFIGURATION} cannot be removed or replaced by a directory: it is the active configuration. To change it, "
    "write to it or rename a new file over it; to keep a copy, copy it to another name"
)


@dataclass(frozen=True, slots=True)
class ConfigRequest:
    """A request to change the configuration.

    text:      the new configuration.
    operation: the operation to apply to the tree once the text is active.
    """

    text: bytes
    operation: Operation


def may_change_config(operation: Operation) -> bool:
    """Return True if the operation may change corosync.conf. The check must be cheap: it runs for every operation."""
    if operation.kind is Kind.TRANSACTION:
        return any(may_change_config(part) for part in operation.parts)
    return operation.kind is not Kind.SET_TIME and (_is_at(operation.path) or _is_at(operation.to))


def _is_at(path: str) -> bool:
    return path == CONFIGURATION or path.startswith(f"{CONFIGURATION}/")


def find_request(state: TreeState, operation: Operation, in_force: bytes | None) -> ConfigRequest | None:
    """Return the configuration change that a store operation requests, or None if it requests none.

    in_force: the text of the active configuration; None if it is unknown.

    Raises:
    - any error that the store would raise for the operation;
    - Denied if the operation would remove corosync.conf;
    - ConfigRefused if the new text is too long;
    - Conflict if the operation is based on an outdated corosync.conf, and so would undo the latest change.
    """
    before = state.get(CONFIGURATION)
    result, after = state.dry_run(operation, CONFIGURATION)
    refused = outcome_error(operation, result)
    if refused is not None:
        # This may be a retry of a request whose text is already active. The file may have been updated since then
        # (tree_copy.py), so the original conditions no longer hold.
        after = state.dry_run(_unconditional(operation), CONFIGURATION)[1]
        if after is None or after.data != in_force:
            raise refused
    if before is not None and before.is_directory:
        return None
    if _removes_file(operation):  # even if a later part restores the file, because it may be updated before that
        raise Denied(_KEPT)
    if after is before:
        return None
    if after is None or after.is_directory:
        raise Denied(_KEPT)
    behind = before is not None and in_force not in (None, before.data) and state.limits.level >= KEPT_FROM
    if before is not None and behind and after.data != in_force and _depends_on_content(operation):
        raise Conflict(f"{CONFIGURATION}: the configuration has just changed; read it again", before.revision)
    text = bytes(after.data)
    if len(text) > MAX_TEXT:
        problem = f"{CONFIGURATION}: configuration too large: {len(text)} bytes (maximum {MAX_TEXT})"
        raise ConfigRefused(problem, (problem,))
    return ConfigRequest(text, _operation_after(state, operation, text))


def _removes_file(operation: Operation) -> bool:
    """Return True if any part of the operation removes or moves corosync.conf."""
    if operation.kind is Kind.TRANSACTION:
        return any(_removes_file(part) for part in operation.parts)
    moved = operation.kind is Kind.RENAME and operation.to != CONFIGURATION
    return operation.path == CONFIGURATION and (moved or operation.kind is Kind.DELETE)


def _unconditional(operation: Operation) -> Operation:
    """Return the operation without its conditions on the previous state of corosync.conf."""
    if operation.kind is Kind.TRANSACTION:
        conditions = tuple((path, revision) for path, revision in operation.conditions if path != CONFIGURATION)
        return replace(operation, conditions=conditions, parts=tuple(map(_unconditional, operation.parts)))
    if operation.kind is Kind.RENAME and operation.to == CONFIGURATION:
        return replace(operation, flags=operation.flags & ~Flag.NO_REPLACE)
    return replace(operation, condition=None) if operation.path == CONFIGURATION else operation


def _depends_on_content(operation: Operation) -> bool:
    """Return True if the operation requires a specific revision of corosync.conf, or changes only part of the file."""
    if operation.kind is Kind.TRANSACTION:
        return CONFIGURATION in dict(operation.conditions) or any(_depends_on_content(part) for part in operation.parts)
    return operation.path == CONFIGURATION and (operation.condition is not None or operation.kind is Kind.WRITE)


def _operation_after(state: TreeState, operation: Operation, text: bytes) -> Operation:
    """Return the operation to apply to the tree once `text` has become the active configuration.

    By then, corosync.conf may already contain `text` (tree_copy.py), so conditions on that file are dropped. If the
    operation renames a file to corosync.conf, it requires that the source file has not changed in the meantime.
    """
    if operation.kind is not Kind.TRANSACTION:
        return _part(operation, text, _revision(state, operation.path))
    moved = {part.path for part in operation.parts if part.kind is Kind.RENAME and not _is_at(part.path)}
    conditions = {path: revision for path, revision in operation.conditions if path != CONFIGURATION}
    conditions |= {path: _revision(state, path) for path in moved}
    parts = tuple(_part(part, text, part.condition) for part in operation.parts)
    return replace(operation, conditions=tuple(conditions.items()), parts=parts)


def _part(part: Operation, text: bytes, revision: int | None) -> Operation:
    """Return `part`, adjusted so that it succeeds even if corosync.conf already contains `text`.

    part:     an operation, or one step of a transaction.
    revision: the required revision of the source file, if `part` renames a file to corosync.conf.
    """
    if part.kind in (Kind.PUT, Kind.WRITE) and part.path == CONFIGURATION:
        return replace(part, kind=Kind.PUT, data=text, offset=0, flags=Flag.NONE, condition=None)
    if part.kind is Kind.RENAME and part.to == CONFIGURATION:
        return replace(part, flags=part.flags & ~Flag.NO_REPLACE, condition=revision)
    return part


def _revision(state: TreeState, path: str) -> int:
    entry = state.get(path)
    return entry.revision if entry is not None else 0
