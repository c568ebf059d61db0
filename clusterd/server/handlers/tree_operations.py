"""Converts requests into store operations.

The store's RENAME moves a single entry. Moving a whole directory changes the digests of everything below it, and no
single operation may block the nodes for long. A directory is therefore moved by a transaction that creates the new
directories, moves the files and removes the old directories. If entries have been added or removed in the meantime, one
of these steps fails, and the whole transaction is refused.
"""

from __future__ import annotations

from collections.abc import Sequence

from cfs.errors import NotEmpty
from cfs.tree.apply import TRANSACTION_BYTES
from cfs.tree.operations import ID_BYTES, MAX_PARTS, Flag, Kind, Operation
from cfs.tree.state import TreeState
from clusterd.control.requests.files import Part
from transport.errors import BadArgument


def whole_move(state: TreeState, operation: Operation) -> Operation:
    """Convert the rename of a non-empty directory into a transaction. Return any other operation unchanged.

    Raises NotEmpty if the directory is too large for one transaction.
    Raises BadArgument if the directory would be moved into itself.
    """
    path, to = operation.path, operation.to
    entry = state.get(path)
    if operation.kind is not Kind.RENAME or entry is None or not entry.is_directory or path == to:
        return operation
    if state.page(path, False, "", 1) == [] or state.limits.level < 2:
        return operation
    if to.startswith(f"{path}/"):
        raise BadArgument(f"{to}: a directory cannot be moved into itself")
    below = state.page(path, True, "", MAX_PARTS)
    directories = [entry, *(one for one in below if one.is_directory)]
    files = [one for one in below if not one.is_directory]
    target = state.get(to)
    replaced = [_part(Kind.DELETE, to, flags=Flag.ONLY_DIRECTORY)] if target is not None else []
    size = sum(one.size for one in files)
    if len(replaced) + 2 * len(directories) + len(files) > MAX_PARTS or size > TRANSACTION_BYTES // 2:
        most = f"{MAX_PARTS} entries or {TRANSACTION_BYTES // 2} bytes"
        raise NotEmpty(f"{path}: too large to be moved at once (the limit is about {most}): move it in parts")
    if target is not None and operation.flags & Flag.NO_REPLACE:
        return operation  # the store will refuse it

    def there(old: str) -> str:
        return to + old[len(path) :]

    made = [_part(Kind.MKDIR, there(one.path), time=one.mtime) for one in directories]
    moved = [_part(Kind.RENAME, one.path, to=there(one.path), time=one.mtime) for one in files]
    gone = [_part(Kind.DELETE, one.path, flags=Flag.ONLY_DIRECTORY) for one in reversed(directories)]
    conditions = ((path, operation.condition),) if operation.condition is not None else ()
    return Operation(
        operation.id,
        Kind.TRANSACTION,
        parts=(*replaced, *made, *moved, *gone),
        conditions=conditions,
        since=operation.since,
    )


def _part(kind: Kind, path: str, *, to: str = "", flags: Flag = Flag.NONE, time: int = 0) -> Operation:
    return Operation(bytes(ID_BYTES), kind, path, to=to, flags=flags, time=time)


_ONLY = {None: Flag.NONE, "file": Flag.ONLY_FILE, "dir": Flag.ONLY_DIRECTORY}


def transaction(parts: Sequence[Part], conditions: Sequence[tuple[str, int]], ident: bytes) -> Operation:
    """Combine the parts of a request into a store transaction.

    A single part without conditions becomes a plain operation instead.
    """
    if len(parts) == 1 and not conditions:
        return operation_of(parts[0], ident)
    together = tuple(operation_of(part, bytes(ID_BYTES)) for part in parts)
    return Operation(ident, Kind.TRANSACTION, parts=together, conditions=tuple(conditions))


def operation_of(part: Part, ident: bytes) -> Operation:
    """Convert one part of a transaction request into a store operation.

    ident: the id of the operation. It is ignored if the operation runs inside a transaction.
    """
    made = Operation(ident, Kind.PUT, part.path, condition=part.revision, time=part.mtime or 0)
    match part.op:
        case "put":
            made.data = bytes(part.data)
        case "write":
            made.kind, made.data, made.offset = Kind.WRITE, bytes(part.data), part.offset or 0
            made.flags |= Flag.TRUNCATE if part.truncate else Flag.NONE
            made.flags |= Flag.APPEND if part.offset is None else Flag.NONE
        case "mkdir":
            made.kind, made.flags = Kind.MKDIR, Flag.PARENTS if part.parents else Flag.NONE
            made.condition = None  # mkdir itself requires that the entry does not exist
        case "mv":
            made.kind, made.to = Kind.RENAME, part.to or ""
            made.flags = Flag.NONE if part.replace else Flag.NO_REPLACE
        case "rm":
            made.kind = Kind.DELETE
            made.flags = _ONLY[part.only] | (Flag.RECURSIVE if part.recursive else Flag.NONE)
        case "touch":
            made.kind = Kind.SET_TIME
    return made
