"""Defines the kernel's requests to a mounted file system: one class for each FUSE request.

Names are bytes, as the kernel sends them. A handle is the number of an open file or directory, assigned in the reply to
Open, OpenDirectory or Create. A node is the number of a file or directory, assigned in the reply to Lookup. wire.py
decodes the requests.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class Lookup:
    name: bytes


@dataclass(slots=True)
class Forget:
    """Reports that the kernel has dropped references to nodes. Has no reply.

    counts: pairs of a node and the number of dropped references. Each lookup of a node adds one.
    """

    counts: tuple[tuple[int, int], ...]


@dataclass(slots=True)
class GetAttributes:
    """Queries the attributes of a node.

    handle: the open file, if the kernel needs the file's size in the middle of an operation. In all other cases,
            including fstat(2), it is None.
    """

    handle: int | None


@dataclass(slots=True)
class SetAttributes:
    """Changes attributes. Fields that are None remain unchanged.

    handle:               the open file if the request comes from ftruncate(2), else None.
    atime, mtime:         nanoseconds since 1970.
    atime_now, mtime_now: True to use the current time.
    """

    handle: int | None = None
    size: int | None = None
    mode: int | None = None
    uid: int | None = None
    gid: int | None = None
    atime: int | None = None
    mtime: int | None = None
    atime_now: bool = False
    mtime_now: bool = False


@dataclass(slots=True)
class ReadLink:
    pass


@dataclass(slots=True)
class SymbolicLink:
    name: bytes
    target: bytes


@dataclass(slots=True)
class MakeNode:
    """Creates a file, device, FIFO or socket.

    mode: includes the file type. The kernel has already applied the umask, as in all requests.
    """

    name: bytes
    mode: int
    device: int


@dataclass(slots=True)
class MakeDirectory:
    name: bytes
    mode: int


@dataclass(slots=True)
class Unlink:
    name: bytes


@dataclass(slots=True)
class RemoveDirectory:
    name: bytes


@dataclass(slots=True)
class Rename:
    """Renames an entry.

    flags: as in renameat2(2).
    """

    name: bytes
    to_node: int
    to_name: bytes
    flags: int


@dataclass(slots=True)
class Link:
    old_node: int
    name: bytes


@dataclass(slots=True)
class Open:
    """Opens a file.

    flags: as in open(2), without O_CREAT or O_EXCL.
    """

    flags: int


@dataclass(slots=True)
class Create:
    name: bytes
    flags: int
    mode: int


@dataclass(slots=True)
class Read:
    handle: int
    offset: int
    size: int


@dataclass(slots=True)
class Write:
    """Writes to an open file.

    offset: the position to write at. With O_APPEND, this is the end of the file according to the kernel.
    flags:  the flags of the open file, as in open(2).
    """

    handle: int
    offset: int
    data: bytes
    flags: int = 0


@dataclass(slots=True)
class Flush:
    """Reports that a descriptor has been closed. The same open file may have other descriptors."""

    handle: int


@dataclass(slots=True)
class Release:
    """Reports that the last descriptor of an open file has been closed."""

    handle: int


@dataclass(slots=True)
class Fsync:
    handle: int
    directory: bool


@dataclass(slots=True)
class OpenDirectory:
    flags: int


@dataclass(slots=True)
class ReadDirectory:
    """Reads a page of directory entries.

    offset: 0, or the offset of the last entry received.
    plus:   True if the reply includes a lookup of each entry.
    """

    handle: int
    offset: int
    size: int
    plus: bool


@dataclass(slots=True)
class ReleaseDirectory:
    handle: int


@dataclass(slots=True)
class StatFs:
    pass


@dataclass(slots=True)
class GetXattr:
    """Reads an extended attribute.

    size: maximum length of the value, or 0 to query its length.
    """

    name: bytes
    size: int


@dataclass(slots=True)
class ListXattr:
    size: int


@dataclass(slots=True)
class SetXattr:
    name: bytes


@dataclass(slots=True)
class RemoveXattr:
    name: bytes


@dataclass(slots=True)
class GetLock:
    """Checks for a conflicting lock on the bytes from `start` to `end`, inclusive.

    kind: F_RDLCK, F_WRLCK or F_UNLCK.
    """

    handle: int
    owner: int
    start: int
    end: int
    kind: int


@dataclass(slots=True)
class SetLock:
    """Sets or releases a lock, with fields as in GetLock.

    flock: True if requested with flock(2), for the whole file.
    wait:  True to wait until the lock is free.
    """

    handle: int
    owner: int
    start: int
    end: int
    kind: int
    flock: bool
    wait: bool


@dataclass(slots=True)
class Access:
    mask: int


@dataclass(slots=True)
class Interrupt:
    """Reports that the program waiting for request `unique` has received a signal.

    That request may now be answered with EINTR. The Interrupt itself has no reply.
    """

    unique: int


@dataclass(slots=True)
class Allocate:
    """Reserves space for a file.

    mode: as in fallocate(2).
    """

    handle: int
    offset: int
    length: int
    mode: int


@dataclass(slots=True)
class Seek:
    """Searches for the next data or hole in a file.

    whence: SEEK_DATA or SEEK_HOLE. The kernel handles all other values itself.
    """

    handle: int
    offset: int
    whence: int


@dataclass(slots=True)
class Initialize:
    """Starts the connection. Offers the kernel's protocol version and features (`Feature` in replies.py)."""

    major: int
    minor: int
    max_readahead: int
    flags: int


@dataclass(slots=True)
class Destroy:
    pass


@dataclass(slots=True)
class IoControl:
    pass


@dataclass(slots=True)
class Unknown:
    opcode: int


Body = (
    Lookup
    | Forget
    | GetAttributes
    | SetAttributes
    | ReadLink
    | SymbolicLink
    | MakeNode
    | MakeDirectory
    | Unlink
    | RemoveDirectory
    | Rename
    | Link
    | Open
    | Create
    | Read
    | Write
    | Flush
    | Release
    | Fsync
    | OpenDirectory
    | ReadDirectory
    | ReleaseDirectory
    | StatFs
    | GetXattr
    | ListXattr
    | SetXattr
    | RemoveXattr
    | GetLock
    | SetLock
    | Access
    | Interrupt
    | Allocate
    | Seek
    | Initialize
    | Destroy
    | IoControl
    | Unknown
)


@dataclass(slots=True)
class Request:
    """A FUSE request with its header.

    unique:        the request's id, which the reply must repeat.
    node:          the file or directory to act on. If the request has a name, this is the parent directory.
    uid, gid, pid: the ids of the calling thread, or 0 for the kernel's own requests.
    """

    unique: int
    node: int
    uid: int
    gid: int
    pid: int
    body: Body


CHANGES = (Create, Flush, Fsync, MakeDirectory, MakeNode, RemoveDirectory, Rename, SetAttributes, Unlink)
"""The requests whose caller may be waiting for a change of the tree."""
