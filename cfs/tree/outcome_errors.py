"""Translates an operation's outcome into the error for the caller.

Each message names the cause and, if possible, the remedy.
"""

from __future__ import annotations

import shlex

from cfs.errors import (
    BadArgument,
    Conflict,
    Denied,
    Exists,
    Expired,
    IsDirectory,
    NameInvalid,
    NoSpace,
    NoSuchEntry,
    NotDirectory,
    NotEmpty,
    StagingGone,
    TooDeep,
    TooLarge,
)
from cfs.tree import leases
from cfs.tree.apply import TRANSACTION_BYTES
from cfs.tree.locks import is_lock
from cfs.tree.operations import Code, Flag, Kind, Operation, Result
from transport.errors import OutcomeUnknown, Refused


def outcome_error(operation: Operation, result: Result) -> Refused | OutcomeUnknown | None:
    """Return the error to raise, or None if the operation succeeded.

    The message depends only on the operation and its stored result, so a retry gets the same message.
    """
    if operation.kind is Kind.TRANSACTION and result.revision and not result.ok:
        return _transaction_error(operation, result)
    path = operation.path
    paths = f"{path} or {operation.to}" if operation.to else path
    match result.code:
        case Code.OK:
            return None
        case Code.EXISTS if operation.kind is Kind.LEASE:
            return Exists(f"lease {leases.lease_name(path)}: held by node {result.detail}")
        case Code.NO_SPACE if operation.kind is Kind.LEASE and result.detail == leases.MAX_QUEUE:
            return NoSpace(f"lease {leases.lease_name(path)}: the queue is full ({result.detail} sessions)")
        case Code.NO_SPACE if operation.kind is Kind.LEASE and result.detail == leases.MAX_LEASES:
            return NoSpace(f"lease {leases.lease_name(path)}: the limit of {result.detail} leases has been reached")
        case Code.NO_SUCH_ENTRY if operation.kind in (Kind.PUT, Kind.PUT_STAGED, Kind.MKDIR):
            parent = shlex.quote("/" * path.startswith("-") + path.rpartition("/")[0])  # not an option
            return NoSuchEntry(
                f"{path}: the parent directory does not exist; run `clusterctl fs mkdir -p {parent}` first"
            )
        case Code.NO_SUCH_ENTRY:
            also = f", or no parent directory for {operation.to}" if operation.to else ""
            return NoSuchEntry(f"{path}: no such entry{also}")
        case Code.EXISTS if result.detail:
            return Exists(f"{operation.to or path}: guest {result.detail} already exists in this cluster")
        case Code.EXISTS:
            return Exists(f"{operation.to or path}: already exists")
        case Code.NOT_EMPTY if operation.kind is Kind.DELETE and not operation.flags:  # not a step of a move
            command = f"clusterctl fs rm -r {shlex.quote(path)}"
            return NotEmpty(f"{path}: directory not empty; run `{command}` to remove it and its contents")
        case Code.NOT_EMPTY:
            return NotEmpty(f"{paths}: directory not empty")
        case Code.IS_DIRECTORY:
            return IsDirectory(f"{operation.to or path}: is a directory")
        case Code.NOT_DIRECTORY:
            return NotDirectory(f"{paths}: not a directory, or a parent is a file")
        case Code.CONFLICT if leases.lease_name(path):
            held = f"held with token {result.detail}" if result.detail else "not held"
            return Conflict(f"lease {leases.lease_name(path)}: {held}, expected token {operation.condition}", 0)
        case Code.CONFLICT:
            found = f"is at revision {result.detail}" if result.detail else "does not exist"
            expected = f"revision {operation.condition}" if operation.condition else "no such entry"
            return Conflict(f"{path}: {found}, expected {expected}", result.detail)
        case Code.TOO_LARGE if operation.kind is Kind.DELETE:
            step = f"delete it in parts, or one by one with `rm -r {shlex.quote(f'/etc/pve/{path}')}`"
            return TooLarge(f"{path}: contains more than {result.detail} entries; {step}")
        case Code.TOO_LARGE:
            return TooLarge(f"{path}: exceeds the maximum file size of {result.detail} bytes")
        case Code.TOO_DEEP:
            return TooDeep(f"{path}: more than {result.detail} levels deep")
        case Code.NAME_INVALID:
            return NameInvalid(f"{operation.to and operation.to + ' or '}{path or 'the root'}: invalid name")
        case Code.NO_SPACE:
            return NoSpace(
                f"{path}: /etc/pve is full (limit: {result.detail}); `clusterctl status` shows the largest directory"
            )
        case Code.STAGING_GONE:
            return StagingGone(f"{path or operation.staging.hex()}: the upload is incomplete; upload the file again")
        case Code.INVALID if operation.kind is Kind.STAGE:
            return BadArgument(
                f"upload {operation.staging.hex()}: chunk at offset {operation.offset}, "
                f"but {result.detail} bytes have been uploaded"
            )
        case Code.INVALID if operation.kind is Kind.RENAME:
            return BadArgument(f"{operation.to}: a directory cannot be moved into itself")
        case Code.INVALID:
            return BadArgument(f"{path}: invalid request" if path else "limits out of range")
        case Code.DENIED:
            reason = "a lock cannot be renamed"
            if result.detail:
                reason = f"node {result.detail} holds {'this lock' if is_lock(path) else 'a lock in this directory'}"
            elif any(map(leases.is_lease_path, (path, operation.to))) or path == "priv":
                reason = "only `clusterctl lock` can change leases"
            return Denied(f"{path}: {reason}")
        case Code.EXPIRED:
            return expired_error(operation, ahead=bool(result.detail))


def describe_target(operation: Operation) -> str:
    """Return the name of an operation's target, for use at the start of an error message.

    For a transaction, name the target of its first part, followed by the number of other parts.
    """
    if operation.kind is Kind.LEASE:
        return f"lease {leases.lease_name(operation.path)}"
    if operation.parts:
        others = len(operation.parts) - 1
        return describe_target(operation.parts[0]) + (f" and {others} more" if others else "")
    return operation.path or (f"upload {operation.staging.hex()}" if operation.staging else "the store's limits")


def _transaction_error(operation: Operation, result: Result) -> Refused | OutcomeUnknown | None:
    """Return the error for the failed condition or part, as if that part had been sent on its own."""
    position = result.revision - 1
    if position < len(operation.conditions):
        path, revision = operation.conditions[position]
        part = Operation(operation.id, Kind.PUT, path, condition=revision)
    else:
        position -= len(operation.conditions)
        part = operation.parts[position] if position < len(operation.parts) else operation
    if result.code is Code.TOO_LARGE and result.detail >= TRANSACTION_BYTES:  # files may have the same limit
        if part.flags & Flag.APPEND:  # the size of the file is unknown
            return TooLarge(f"{part.path}: the file or the transaction exceeds {result.detail} bytes")
        if part.offset + len(part.data) + part.size <= result.detail:
            return TooLarge(f"{part.path}: the transaction writes more than {result.detail} bytes; split it")
    return outcome_error(part, Result(result.code, result.index, 0, result.detail))


def expired_error(operation: Operation, ahead: bool = False) -> Expired:
    """Return the error for an expired operation.

    ahead: True if the operation was logged at or before its `since` index. This means that the store has been replaced
           since the first attempt, so no earlier attempt can have been applied to the current store.
    """
    name = describe_target(operation)
    if ahead:
        text = f"{name}: not applied: the request was first sent to a store that has since been replaced"
    else:
        text = f"{name}: not applied: the request is too old, and the outcome of earlier attempts is no longer known"
    return Expired(text, operation.id.hex(), never=ahead)
