"""Defines the ordered operations on the store, their results, and the changes they make to the tree.

A node proposes an Operation, which becomes the body of a log record of kind OPERATION. `TreeState.apply` executes it.
The encoding starts with a version and a kind, so that kinds can be added later. An operation carries at most
INLINE_BYTES of data.

Encoding, big-endian: u8 version=1, u8 kind, u8 flags, u8 present (bit 0: condition), id 16 bytes, u16 writer, u64 time,
u64 since, u64 condition if present, u16 + path, then the fields of the kind. `u16 + x` stands for a u16 with the length
or count of x, followed by x.

    WRITE        u64 offset
    RENAME       u16 + to
    STAGE        16 bytes staging, u64 offset
    PUT_STAGED   16 bytes staging, u64 size
    DROP_STAGED  16 bytes staging
    TRANSACTION  u16 + conditions (u16 + path, u64 revision), u16 + parts (u32 + an operation)

The encoding of PUT, WRITE, STAGE, SET_LIMITS, RAISE and LEASE ends with the data.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from enum import IntEnum, IntFlag

from cfs.errors import NameInvalid
from cfs.limits import INLINE_BYTES, PATH_BYTES
from cfs.tree.entries import ReplacedEntry
from transport.codec import Reader
from transport.errors import BadArgument, TooLarge, WireError
from transport.ids import NodeId

VERSION = 1
ID_BYTES = 16
MAX_PARTS = 1024  # maximum number of conditions, and of operations, in one transaction
MAX_TIME = (1 << 63) - 1  # Unix nanoseconds (the year 2262); SQLite's integers are signed
MAX_OPERATION = INLINE_BYTES + 2 * PATH_BYTES + 128  # maximum bytes of an encoded operation


class Kind(IntEnum):
    """A kind of operation. The numbers are used on the wire and on disk, and must never be reused."""

    PUT = 1  # create a file or replace its whole content
    WRITE = 2  # write into an existing file at `offset`; flag TRUNCATE: the file ends after the data
    MKDIR = 3  # create a directory; flag PARENTS: also create missing parents, and accept an existing directory
    RENAME = 4  # rename `path` to `to`, replacing a file or an empty directory; flag NO_REPLACE: replace nothing
    DELETE = 5  # delete a file or an empty directory; flag RECURSIVE: delete everything below it too
    SET_TIME = 6  # set the entry's mtime to `time`
    STAGE = 7  # append a chunk to the upload `staging`; `offset` must be its current length
    PUT_STAGED = 8  # like PUT, with the content of the upload `staging`, `size` bytes in total
    DROP_STAGED = 9  # discard an upload that the client aborted
    SET_LIMITS = 10  # replace the limits; data: the encoded Limits
    RAISE = 11  # raise the store level (cfs/limits.py); data: the new level, one byte
    TRANSACTION = 32  # apply all `parts` in order, or none of them; all `conditions` must hold beforehand
    LEASE = 33  # acquire, wait for or release the lease at `path`; data: the encoded request (cfs/tree/leases.py)


class Flag(IntFlag):
    """An option for an operation. A flag that does not apply to the operation's kind makes the operation invalid."""

    NONE = 0
    TRUNCATE = 1
    PARENTS = 2
    RECURSIVE = 4
    NO_REPLACE = 8
    ONLY_FILE = 16  # DELETE like unlink(2): refuse a directory
    ONLY_DIRECTORY = 32  # DELETE like rmdir(2): refuse a file
    APPEND = 64  # WRITE at the current end of the file when the operation is applied; `offset` is 0


_FLAGS = {
    Kind.WRITE: Flag.TRUNCATE | Flag.APPEND,
    Kind.MKDIR: Flag.PARENTS,
    Kind.RENAME: Flag.NO_REPLACE,
    Kind.DELETE: Flag.RECURSIVE | Flag.ONLY_FILE | Flag.ONLY_DIRECTORY,
}
_TRANSACTION_KINDS = frozenset(
    {Kind.PUT, Kind.WRITE, Kind.MKDIR, Kind.RENAME, Kind.DELETE, Kind.SET_TIME, Kind.PUT_STAGED}
)
_KINDS_WITH_DATA = frozenset({Kind.PUT, Kind.WRITE, Kind.STAGE, Kind.SET_LIMITS, Kind.RAISE, Kind.LEASE})
_LEVEL_TWO_KINDS = frozenset({Kind.TRANSACTION, Kind.LEASE})
_CONDITIONAL_KINDS = frozenset({Kind.PUT, Kind.WRITE, Kind.RENAME, Kind.DELETE, Kind.SET_TIME, Kind.PUT_STAGED})
_KINDS = {int(kind): kind for kind in Kind}  # plain dicts, because enum lookups and bit operations take microseconds
_ALLOWED = {int(kind): int(_FLAGS.get(kind, 0)) for kind in Kind}
_APPEND = int(Flag.APPEND)
_FLAG_SETS = {bits: Flag(bits) for bits in range(128)}
_HEAD = struct.Struct("!BBBB16sHQQ")
_U64 = struct.Struct("!Q")
_U16 = struct.Struct("!H")
_U32 = struct.Struct("!I")


@dataclass(slots=True)
class Operation:
    """An ordered operation on the store.

    id:         16 random bytes chosen by the client. A retry has the same id, so the operation is applied
                only once.
    writer:     the node that proposes the operation.
    time:       the client's time in Unix nanoseconds, 0 to MAX_TIME. It is recorded as the entry's mtime,
                in the history and in lease queues, but it affects no decision.
    since:      a log index that was committed before the operation was *first* proposed; 0 = unknown. Every
                retry has the same value. The operation must be logged after `since`, and at most OUTCOMES
                indexes after it. Otherwise, it is refused as EXPIRED, because the outcome of an earlier
                attempt may have been dropped. This ensures that no operation is applied twice. A value that
                is too small is safe: the operation only expires earlier.
    condition:  the revision that the entry at `path` must have; 0 = the entry must not exist; None = no
                condition.
    conditions: the revisions that a TRANSACTION requires, by path. For a lease, the fencing token is
                compared instead (cfs/tree/leases.py).
    parts:      the operations of a TRANSACTION. Their `writer`, `id` and `since` are ignored. A part whose
                `time` is 0 uses the transaction's time.
    """

    id: bytes
    kind: Kind
    path: str = ""
    data: bytes = b""
    to: str = ""
    offset: int = 0
    size: int = 0
    condition: int | None = None
    flags: Flag = Flag.NONE
    staging: bytes = b""
    writer: NodeId = 0
    time: int = 0
    since: int = 0
    conditions: tuple[tuple[str, int], ...] = ()
    parts: tuple[Operation, ...] = ()

    @property
    def level(self) -> int:
        """The minimum store level (cfs/limits.py) at which this operation may be logged."""
        return 2 if self.kind in _LEVEL_TWO_KINDS or int(self.flags) & _APPEND else 1

    def encode(self) -> bytes:
        """Encode the operation.

        Raises TooLarge if the data, a path or a transaction is too large.
        Raises NameInvalid if a path is not valid UTF-8, and BadArgument if a number is out of range.
        """
        path, to = _encode_path(self.path), _encode_path(self.to)
        staging = self.staging if self.kind in (Kind.STAGE, Kind.PUT_STAGED, Kind.DROP_STAGED) else bytes(ID_BYTES)
        if not 0 <= self.time <= MAX_TIME:
            raise BadArgument(f"invalid time {self.time}: must be between 0 and {MAX_TIME} nanoseconds")
        if len(self.id) != ID_BYTES or len(staging) != ID_BYTES:
            raise BadArgument(f"operation and staging ids must be {ID_BYTES} bytes long")
        if len(self.data) > INLINE_BYTES:
            raise TooLarge(f"data too large: {len(self.data)} bytes (maximum {INLINE_BYTES}); upload it in chunks")
        try:
            packed = self._pack(path, to)
        except struct.error as error:
            raise BadArgument(f"operation on {self.path!r}: number out of range") from error
        if len(packed) > MAX_OPERATION:
            raise TooLarge(f"transaction too large: {len(packed)} bytes (maximum {MAX_OPERATION}); split it")
        return packed

    def _pack(self, path: bytes, to: bytes) -> bytes:
        conditional = self.condition is not None
        parts = [
            _HEAD.pack(VERSION, self.kind, self.flags, conditional, self.id, self.writer, self.time, self.since),
            _U64.pack(self.condition) if self.condition is not None else b"",
            _U16.pack(len(path)),
            path,
        ]
        match self.kind:
            case Kind.WRITE:
                parts.append(_U64.pack(self.offset))
            case Kind.RENAME:
                parts += (_U16.pack(len(to)), to)
            case Kind.STAGE:
                parts += (self.staging, _U64.pack(self.offset))
            case Kind.PUT_STAGED:
                parts += (self.staging, _U64.pack(self.size))
            case Kind.DROP_STAGED:
                parts.append(self.staging)
            case Kind.TRANSACTION:
                parts += self._pack_parts()
        parts.append(self.data)
        return b"".join(parts)

    def _pack_parts(self) -> list[bytes]:
        if len(self.conditions) > MAX_PARTS or not 0 < len(self.parts) <= MAX_PARTS:
            raise BadArgument(f"a transaction must have 1 to {MAX_PARTS} operations and at most {MAX_PARTS} conditions")
        packed = [_U16.pack(len(self.conditions))]
        for path, revision in self.conditions:
            name = _encode_path(path)
            packed += (_U16.pack(len(name)), name, _U64.pack(revision))
        packed.append(_U16.pack(len(self.parts)))
        for part in self.parts:
            if part.kind not in _TRANSACTION_KINDS:
                raise BadArgument(f"{part.kind.name}: not allowed in a transaction")
            encoded = part.encode()
            packed += (_U32.pack(len(encoded)), encoded)
        return packed

    @classmethod
    def decode(cls, data: bytes | memoryview) -> Operation:
        """Decode untrusted bytes. Raises only WireError. The result has a bounded size and is safe to apply."""
        if not _HEAD.size + 2 <= len(data) <= MAX_OPERATION:
            raise WireError(f"operation: {len(data)} bytes, expected {_HEAD.size + 2} to {MAX_OPERATION}")
        version, number, flags, present, ident, writer, time, since = _HEAD.unpack_from(data)
        kind = _KINDS.get(number)
        if version != VERSION or kind is None or present > 1 or time > MAX_TIME:
            raise WireError(f"operation: unsupported version {version}, kind {number} or fields {present}")
        if flags & ~_ALLOWED[number] or (present and kind not in _CONDITIONAL_KINDS):
            raise WireError(f"operation: flags {flags:#x} or condition invalid for {kind.name}")
        reader = Reader(data, _HEAD.size)
        made = cls(ident, kind, writer=writer, time=time, since=since, flags=_FLAG_SETS[flags])
        if present:
            made.condition = reader.u64()
        made.path = _read_path(reader)
        match kind:
            case Kind.WRITE:
                made.offset = reader.u64()
            case Kind.RENAME:
                made.to = _read_path(reader)
            case Kind.STAGE:
                made.staging, made.offset = reader.raw(ID_BYTES), reader.u64()
            case Kind.PUT_STAGED:
                made.staging, made.size = reader.raw(ID_BYTES), reader.u64()
            case Kind.DROP_STAGED:
                made.staging = reader.raw(ID_BYTES)
            case Kind.TRANSACTION:
                made._read_parts(reader)
        if kind in _KINDS_WITH_DATA:
            if reader.left > INLINE_BYTES:
                raise WireError(f"operation: data too large: {reader.left} bytes (maximum {INLINE_BYTES})")
            made.data = reader.rest()
        reader.expect_end()
        return made

    def _read_parts(self, reader: Reader) -> None:
        conditions, count = [], reader.u16()
        if count > MAX_PARTS:
            raise WireError(f"transaction: too many conditions: {count} (maximum {MAX_PARTS})")
        for _ in range(count):
            path = _read_path(reader)
            conditions.append((path, reader.u64()))
        parts, count = [], reader.u16()
        if not 0 < count <= MAX_PARTS:
            raise WireError(f"transaction: {count} operations, expected 1 to {MAX_PARTS}")
        for _ in range(count):
            encoded = reader.raw(reader.u32())
            if len(encoded) < 2 or encoded[1] not in _TRANSACTION_KINDS:  # checked before decoding, to prevent nesting
                raise WireError("transaction: contains an operation that is not allowed in a transaction")
            parts.append(Operation.decode(encoded))
        self.conditions, self.parts = tuple(conditions), tuple(parts)


def _encode_path(path: str) -> bytes:
    try:
        encoded = path.encode()
    except UnicodeEncodeError as error:
        raise NameInvalid(f"{path!r}: not UTF-8") from error
    if len(encoded) > PATH_BYTES:
        raise TooLarge(f"path too long: {len(encoded)} bytes (maximum {PATH_BYTES})")
    return encoded


def _read_path(reader: Reader) -> str:
    size = reader.u16()
    if size > PATH_BYTES:
        raise WireError(f"path too long: {size} bytes (maximum {PATH_BYTES})")
    try:
        return reader.raw(size).decode("utf-8")
    except UnicodeDecodeError as error:
        raise WireError("the path is not UTF-8") from error


class Code(IntEnum):
    """An operation's outcome code. The numbers are used on disk and in transfers, and must never be reused."""

    OK = 0
    NO_SUCH_ENTRY = 1
    EXISTS = 2
    NOT_EMPTY = 3
    IS_DIRECTORY = 4
    NOT_DIRECTORY = 5
    CONFLICT = 6
    TOO_LARGE = 7
    TOO_DEEP = 8
    NAME_INVALID = 9
    NO_SPACE = 10
    STAGING_GONE = 11
    INVALID = 12
    EXPIRED = 13
    DENIED = 14  # only at store level 2 and above


_RESULT = struct.Struct("!BQQQ")
RESULT_BYTES = _RESULT.size


@dataclass(slots=True)
class Result:
    """The outcome of an operation, stored in 25 bytes.

    index:    the log index at which the operation was first applied.
    revision: on success, the revision of the operation's last change. If nothing had to change, it is the revision of
              the existing entry. For a refused TRANSACTION, it is the number of the failed condition or part. Numbers
              start at 1, and conditions come before parts.
    detail:   depends on `code` and on the kind of operation:

        CONFLICT                       the entry's current revision; 0 = it does not exist
        TOO_LARGE, TOO_DEEP, NO_SPACE  the limit that was exceeded
        EXISTS                         the number of the guest that already exists, if that is the reason
        EXPIRED                        1 = logged at or before `since`; 0 = logged too far after it
        DENIED                         the node that holds the lock, if that is the reason
        OK for a DELETE                the number of entries removed
        OK or INVALID for a STAGE      the number of bytes staged so far
        STAGING_GONE                   the number of bytes staged so far
        any code for a LEASE           see `apply_request` in cfs/tree/leases.py
    """

    code: Code
    index: int = 0
    revision: int = 0
    detail: int = 0

    @property
    def ok(self) -> bool:
        return self.code == Code.OK

    def encode(self) -> bytes:
        return _RESULT.pack(self.code, self.index, self.revision, self.detail)

    @classmethod
    def decode(cls, data: bytes) -> Result:
        """Decode a stored result. Raises WireError."""
        if len(data) != _RESULT.size:
            raise WireError(f"result: {len(data)} bytes, expected {_RESULT.size}")
        code, index, revision, detail = _RESULT.unpack(data)
        try:
            return cls(Code(code), index, revision, detail)
        except ValueError as error:
            raise WireError(f"result: unknown code {code}") from error


@dataclass(slots=True)
class TreeChange:
    """A change to the tree, as reported by `fs watch`. Each change has its own revision.

    op:   put | mkdir | rm | mv. A new mtime is reported as put for a file and as mkdir for a directory. Removing a
          directory and its contents is a single rm.
    to:   the new path for mv, else None.
    time: Unix nanoseconds, from the client that made the change.
    """

    revision: int
    op: str
    path: str
    to: str | None
    writer: NodeId
    time: int


@dataclass(slots=True)
class ApplyResult:
    """The result of `TreeState.apply`.

    repeated: True if the operation had already been applied. In that case, `result` is the stored result, and nothing
              was changed.
    replaced: the entries that the operation changed or removed, as they were before.
    """

    result: Result
    changes: tuple[TreeChange, ...] = ()
    repeated: bool = False
    replaced: tuple[ReplacedEntry, ...] = ()
