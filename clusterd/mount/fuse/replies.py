"""Encodes replies and notifications of the FUSE protocol. wire.py decodes the requests.

Source: include/uapi/linux/fuse.h, protocol 7.28 (Linux 4.20) and later. Integers are in the machine's byte order.

A reply starts with its length (u32), the negated error number (i32) and the request's id, `unique` (u64). The body
follows unless there is an error. Arguments whose names end in `valid` specify how many seconds the kernel may cache a
value. A number that does not fit its field raises struct.error.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from enum import IntFlag

MAJOR, MINOR = 7, 38
"""The protocol version implemented here."""
MAX_WRITE = 1 << 20
"""The maximum number of bytes in one Write or Read."""

Reply = bytes | tuple[bytes, bytes | memoryview]
"""A complete message, or a header and a large body, kept separate to avoid copying the body."""


@dataclass(slots=True)
class Notification:
    """An unsolicited message to the kernel about a FUSE node.

    waits: True if sending it may block until this process has answered a request (see KernelConnection.notify).
    """

    node: int
    data: bytes
    waits: bool = True


_NS = 1_000_000_000
_JOINED = 32 << 10  # bytes of content up to which copying is faster than writing two buffers
_PAGE = 4096
_INVAL_INODE = 2  # the notification code, sent in place of a reply's error number

_HEAD = struct.Struct("=IiQ")
_ATTRIBUTES = struct.Struct("=QQQqqqIIIIIIIIII")
_ENTRY = struct.Struct("=QQQQII")
_VALID = struct.Struct("=QI4x")
_OPENED = struct.Struct("=QI4x")
_SIZE = struct.Struct("=I4x")
_STATFS = struct.Struct("=QQQQQIII28x")
_INIT = struct.Struct("=IIIIHHIIHH32x")
_DIRENT = struct.Struct("=QQII")
_TO_EIGHT = [bytes(-size % 8) for size in range(8)]  # padding, indexed by name length modulo 8
_INVALIDATE_INODE = struct.Struct("=Qqq")


class Feature(IntFlag):
    """A protocol feature negotiated with the kernel at startup."""

    ASYNC_READ = 1 << 0
    POSIX_LOCKS = 1 << 1  # the kernel sends fcntl(2) locks to the file system, which refuses them
    ATOMIC_O_TRUNC = 1 << 3  # Open includes O_TRUNC, and no SetAttributes follows
    BIG_WRITES = 1 << 5
    FLOCK_LOCKS = 1 << 10
    DO_READDIRPLUS = 1 << 13
    READDIRPLUS_AUTO = 1 << 14
    PARALLEL_DIROPS = 1 << 18
    MAX_PAGES = 1 << 22  # requests may exceed 128 KiB
    EXPLICIT_INVAL_DATA = 1 << 25  # a changed size does not clear the page cache (Linux 5.2)


class Opened(IntFlag):
    """A flag that controls how the kernel treats an open file."""

    DIRECT_IO = 1 << 0  # bypasses the page cache; rules out shared writable mappings
    KEEP_CACHE = 1 << 1  # cached pages are still valid
    NOFLUSH = 1 << 5  # no Flush when a descriptor is closed (Linux 5.16)


@dataclass(slots=True)
class Attributes:
    """A file's attributes as in stat(2).

    blocks:              units of 512 bytes.
    atime, mtime, ctime: nanoseconds since 1970.
    mode:                includes the file type.
    """

    ino: int
    size: int
    blocks: int
    atime: int
    mtime: int
    ctime: int
    mode: int
    nlink: int
    uid: int
    gid: int
    blksize: int = _PAGE

    def encode(self) -> bytes:
        atime, atime_ns = divmod(self.atime, _NS)
        mtime, mtime_ns = divmod(self.mtime, _NS)
        ctime, ctime_ns = divmod(self.ctime, _NS)
        return _ATTRIBUTES.pack(
            self.ino,
            self.size,
            self.blocks,
            atime,
            mtime,
            ctime,
            atime_ns,
            mtime_ns,
            ctime_ns,
            self.mode,
            self.nlink,
            self.uid,
            self.gid,
            0,  # device
            self.blksize,
            0,  # flags
        )


def error(unique: int, errno: int) -> bytes:
    """Return the reply to a failed request.

    errno: the error number, which must be positive.
    """
    return _HEAD.pack(_HEAD.size, -errno, unique)


def empty(unique: int) -> bytes:
    """Return the reply to a successful request that returns no data."""
    return _HEAD.pack(_HEAD.size, 0, unique)


def entry(unique: int, node: int, found: Attributes, entry_valid: float, attribute_valid: float) -> bytes:
    """Return the reply to a lookup, which maps a name to a FUSE node.

    Each such reply gives the kernel one reference to the node, which it later drops with a Forget request. Node numbers
    must never be reused.
    """
    return _reply(unique, _entry(node, found, entry_valid, attribute_valid))


def attributes(unique: int, found: Attributes, valid: float) -> bytes:
    return _reply(unique, _VALID.pack(*_split(valid)) + found.encode())


def opened(unique: int, handle: int, flags: int = 0) -> bytes:
    """Return the reply to a successful Open or OpenDirectory.

    flags: `Opened` flags.
    """
    return _reply(unique, _OPENED.pack(handle, flags))


def created(
    unique: int,
    node: int,
    found: Attributes,
    entry_valid: float,
    attribute_valid: float,
    handle: int,
    flags: int = 0,
) -> bytes:
    """Return the reply to a Create request. Its body is that of an `entry` reply, then that of an `opened` reply."""
    return _reply(unique, _entry(node, found, entry_valid, attribute_valid) + _OPENED.pack(handle, flags))


def content(unique: int, data: bytes | memoryview) -> Reply:
    """Return a reply with file data or an xattr's value. Fewer bytes than requested indicate the end of the file."""
    if len(data) < _JOINED:
        return b"".join((_HEAD.pack(_HEAD.size + len(data), 0, unique), data))
    return _HEAD.pack(_HEAD.size + len(data), 0, unique), data


def link(unique: int, target: bytes) -> bytes:
    """Return a reply with the target of a symbolic link."""
    return _reply(unique, target)


def written(unique: int, size: int) -> bytes:
    return _reply(unique, _SIZE.pack(size))


def xattr_size(unique: int, size: int) -> bytes:
    """Return the reply to a GetXattr or ListXattr request that asks only for the size of the data."""
    return _reply(unique, _SIZE.pack(size))


def statfs(unique: int, blocks: int, free: int, files: int, files_free: int, block_size: int, name_max: int) -> bytes:
    """Return a reply with the size of the file system.

    blocks, free: units of block_size bytes. All free blocks are available to all users.
    name_max:     maximum length of a name in bytes.
    """
    return _reply(unique, _STATFS.pack(blocks, free, free, files, files_free, block_size, name_max, block_size))


def initialized(unique: int, features: Feature, minor: int = MINOR, max_readahead: int = MAX_WRITE) -> bytes:
    """Return the reply to the Initialize request, which sets the connection's minor protocol version and features."""
    waiting = 64  # background requests (readahead, Forget) allowed before the kernel throttles them
    pages = MAX_WRITE // _PAGE
    body = _INIT.pack(MAJOR, minor, max_readahead, features, waiting, waiting * 3 // 4, MAX_WRITE, 1, pages, 0)
    return _reply(unique, body)


class DirectoryPage:
    """A reply to ReadDirectory, with as many entries as fit."""

    __slots__ = ("_left", "_parts", "_plus")

    def __init__(self, size: int, plus: bool) -> None:
        """Start an empty page. `size` and `plus` come from the request."""
        self._left = size
        self._plus = plus
        self._parts: list[bytes] = []

    def add(
        self,
        name: bytes,
        offset: int,
        found: Attributes,
        node: int = 0,
        entry_valid: float = 0.0,
        attribute_valid: float = 0.0,
    ) -> bool:
        """Add a directory entry to the page. Return False if it does not fit and must start the next page.

        offset:          the position after this entry; never 0.
        node:            the entry's FUSE node. It is sent only in READDIRPLUS replies, where it counts as a lookup.
                         Use 0 for `.`, `..` and entries that the kernel does not need yet.
        entry_valid:     seconds for which the name may be cached.
        attribute_valid: seconds for which the attributes may be cached.
        """
        if not self._plus:
            return self.add_name(name, offset, found.ino, found.mode)
        looked_up = _entry(node, found, entry_valid, attribute_valid)
        return self._append(looked_up + _named(name, offset, found.ino, found.mode))

    def add_name(self, name: bytes, offset: int, inode: int, mode: int) -> bool:
        """Add an entry to a plain READDIR reply (not READDIRPLUS). Only the file type in `mode` is sent."""
        return self._append(_named(name, offset, inode, mode))

    def _append(self, entry: bytes) -> bool:
        if len(entry) > self._left:
            return False
        self._left -= len(entry)
        self._parts.append(entry)
        return True

    def reply(self, unique: int) -> bytes:
        """Return the reply. A page without entries marks the end of the directory."""
        return _reply(unique, self.content())

    def content(self) -> bytes:
        """Return the encoded entries without a header.

        They can be cached, and turned into a reply later with the module-level function `content`.
        """
        return b"".join(self._parts)


def invalidate_inode(node: int, offset: int = 0, length: int = 0) -> Notification:
    """Return a notification that makes the kernel discard a node's attributes and part of its cached content.

    offset: first byte to discard; negative to discard only the attributes.
    length: number of bytes, or 0 for everything from `offset` on.
    """
    size = _HEAD.size + _INVALIDATE_INODE.size
    body = _INVALIDATE_INODE.pack(node, offset, length)
    return Notification(node, _HEAD.pack(size, _INVAL_INODE, 0) + body, waits=offset >= 0)


def unique_of(reply: bytes) -> int:
    """Return the number of the request that this reply answers."""
    unique: int = _HEAD.unpack_from(reply)[2]
    return unique


def _reply(unique: int, body: bytes) -> bytes:
    return _HEAD.pack(_HEAD.size + len(body), 0, unique) + body


def _entry(node: int, found: Attributes, entry_valid: float, attribute_valid: float) -> bytes:
    entry_seconds, entry_ns = _split(entry_valid)
    seconds, ns = _split(attribute_valid)
    return _ENTRY.pack(node, 0, entry_seconds, seconds, entry_ns, ns) + found.encode()


def _named(name: bytes, offset: int, inode: int, mode: int) -> bytes:
    return _DIRENT.pack(inode, offset, len(name), mode >> 12) + name + _TO_EIGHT[len(name) & 7]


def _split(valid: float) -> tuple[int, int]:
    seconds = int(valid)
    return seconds, int((valid - seconds) * _NS)
