"""Decodes FUSE requests. replies.py encodes the replies.

Source: include/uapi/linux/fuse.h, protocol 7.28 (Linux 4.20) and later. Integers are in the machine's byte order.

libfuse and its Python binding are not used. The binding cannot refuse POSIX locks, so they would silently apply to one
host only. It also uses the kernel's node number as the inode number, and needs a compiler. The protocol is a stable
kernel interface, and a codec without I/O also runs in the simulator.

A request has three sections:
- The header: length u32, opcode u32, unique u64, node u64, uid u32, gid u32, pid u32, extension length u16 (in units
  of 8 bytes), padding u16.
- The numeric arguments.
- The names, each terminated by a NUL byte.
"""

from __future__ import annotations

import struct
from collections.abc import Callable

from clusterd.mount.fuse.requests import (
    Access,
    Allocate,
    Body,
    Create,
    Destroy,
    Flush,
    Forget,
    Fsync,
    GetAttributes,
    GetLock,
    GetXattr,
    Initialize,
    Interrupt,
    IoControl,
    Link,
    ListXattr,
    Lookup,
    MakeDirectory,
    MakeNode,
    Open,
    OpenDirectory,
    Read,
    ReadDirectory,
    ReadLink,
    Release,
    ReleaseDirectory,
    RemoveDirectory,
    RemoveXattr,
    Rename,
    Request,
    Seek,
    SetAttributes,
    SetLock,
    SetXattr,
    StatFs,
    SymbolicLink,
    Unknown,
    Unlink,
    Write,
)
from transport.errors import WireError

HEAD = struct.Struct("=IIQQIIIHH")
_FORGET = 2
_NS = 1_000_000_000

_U64 = struct.Struct("=Q")
_COUNT = struct.Struct("=I4x")
_FORGOTTEN = struct.Struct("=QQ")
_GETATTR = struct.Struct("=I4xQ")
_SETATTR = struct.Struct("=I4xQQ8xqq8xII4xI4xII4x")
_RENAME2 = struct.Struct("=QI4x")
_WRITE = struct.Struct("=QQI12xI4x")
_LOCK = struct.Struct("=QQQQI4xI4x")

_Decoder = Callable[[memoryview], Body]


def decode(data: bytes | memoryview) -> Request:
    """Decode one request, as returned by a single read of /dev/fuse.

    The result keeps no reference to `data`. Raises WireError if the request is malformed.
    """
    view = memoryview(data)
    if len(view) < HEAD.size:
        raise WireError(f"request: {len(view)} bytes, expected at least {HEAD.size}")
    length, opcode, unique, node, uid, gid, pid, extensions, _ = HEAD.unpack_from(view)
    end = length - 8 * extensions
    if length != len(view) or end < HEAD.size:
        raise WireError(f"request {opcode}: length {length}, extensions {8 * extensions}, but {len(view)} bytes read")
    rest = view[HEAD.size : end]
    decoder = _DECODERS.get(opcode)
    try:
        if decoder is not None:
            body = decoder(rest)
        elif opcode == _FORGET:
            body = Forget(((node, *_U64.unpack(rest)),))
        else:
            body = Unknown(opcode)
    except struct.error as error:
        raise WireError(f"request {opcode}: invalid body of {len(rest)} bytes: {error}") from error
    return Request(unique, node, uid, gid, pid, body)


def _numbers(layout: str, made: Callable[..., Body]) -> _Decoder:
    """Return a decoder for a request body that has only numbers. The decoder passes them to the constructor `made`."""
    unpack = struct.Struct("=" + layout).unpack
    return lambda rest: made(*unpack(rest))


def _named(layout: str, made: Callable[..., Body], count: int = 1) -> _Decoder:
    """Return a decoder for a request body that has numbers followed by `count` names.

    The decoder passes the names, then the numbers, to the constructor `made`.
    """
    head = struct.Struct("=" + layout)
    return lambda rest: made(*_names(rest[head.size :], count), *head.unpack_from(rest))


def _names(rest: memoryview, count: int) -> list[bytes]:
    *names, end = bytes(rest).split(b"\0")
    if len(names) != count or end or not all(names):
        raise WireError(f"request: {len(rest)} bytes do not contain exactly {count} names")
    return names


def _batch_forget(rest: memoryview) -> Forget:
    (nodes,) = _COUNT.unpack_from(rest)
    counts = tuple((node, count) for node, count in _FORGOTTEN.iter_unpack(rest[_COUNT.size :]))
    if len(counts) != nodes:
        raise WireError(f"forget: {len(counts)} nodes, expected {nodes}")
    return Forget(counts)


def _get_attributes(rest: memoryview) -> GetAttributes:
    flags, handle = _GETATTR.unpack(rest)
    return GetAttributes(handle if flags & 1 else None)


def _set_attributes(rest: memoryview) -> SetAttributes:
    """Decode a SETATTR request. Fields that its `valid` bitmask does not select are set to None."""
    valid, handle, size, atime, mtime, atime_ns, mtime_ns, mode, uid, gid = _SETATTR.unpack(rest)
    return SetAttributes(
        handle=handle if valid & 1 << 6 else None,
        size=size if valid & 1 << 3 else None,
        mode=mode if valid & 1 << 0 else None,
        uid=uid if valid & 1 << 1 else None,
        gid=gid if valid & 1 << 2 else None,
        atime=atime * _NS + atime_ns if valid & 1 << 4 else None,
        mtime=mtime * _NS + mtime_ns if valid & 1 << 5 else None,
        atime_now=bool(valid & 1 << 7),
        mtime_now=bool(valid & 1 << 8),
    )


def _rename(rest: memoryview) -> Rename:
    (to_node,) = _U64.unpack_from(rest)
    name, to_name = _names(rest[_U64.size :], 2)
    return Rename(name, to_node, to_name, flags=0)


def _rename2(rest: memoryview) -> Rename:
    to_node, flags = _RENAME2.unpack_from(rest)
    name, to_name = _names(rest[_RENAME2.size :], 2)
    return Rename(name, to_node, to_name, flags)


def _link(rest: memoryview) -> Link:
    (old_node,) = _U64.unpack_from(rest)
    return Link(old_node, *_names(rest[_U64.size :], 1))


def _write(rest: memoryview) -> Write:
    handle, offset, size, flags = _WRITE.unpack_from(rest)
    data = bytes(rest[_WRITE.size :])  # a copy, because the reader reuses its buffer
    if len(data) != size:
        raise WireError(f"write: {len(data)} bytes, expected {size}")
    return Write(handle, offset, data, flags)


def _set_xattr(rest: memoryview) -> SetXattr:
    """Decode a SETXATTR request. Only the attribute's name is decoded, not the arbitrary bytes of its value."""
    name, end, _ = bytes(rest[8:]).partition(b"\0")
    if not name or not end:
        raise WireError("setxattr: no name")
    return SetXattr(name)


def _get_lock(rest: memoryview) -> GetLock:
    handle, owner, start, end, kind, _ = _LOCK.unpack(rest)
    return GetLock(handle, owner, start, end, kind)


def _set_lock(rest: memoryview, wait: bool = False) -> SetLock:
    handle, owner, start, end, kind, flags = _LOCK.unpack(rest)
    return SetLock(handle, owner, start, end, kind, flock=bool(flags & 1), wait=wait)


_DECODERS: dict[int, _Decoder] = {
    1: _named("", Lookup),
    3: _get_attributes,
    4: _set_attributes,
    5: _numbers("", ReadLink),
    6: _named("", SymbolicLink, 2),
    8: _named("II8x", MakeNode),
    9: _named("I4x", MakeDirectory),
    10: _named("", Unlink),
    11: _named("", RemoveDirectory),
    12: _rename,
    13: _link,
    14: _numbers("I4x", Open),
    15: _numbers("QQI20x", Read),
    16: _write,
    17: _numbers("", StatFs),
    18: _numbers("Q16x", Release),
    20: _numbers("Q8x", lambda handle: Fsync(handle, directory=False)),
    21: _set_xattr,
    22: _named("I4x", GetXattr),
    23: _numbers("I4x", ListXattr),
    24: _named("", RemoveXattr),
    25: _numbers("Q16x", Flush),
    26: lambda rest: Initialize(*struct.unpack_from("=IIII", rest)),  # newer kernels send more fields
    27: _numbers("I4x", OpenDirectory),
    28: _numbers("QQI20x", lambda handle, offset, size: ReadDirectory(handle, offset, size, plus=False)),
    29: _numbers("Q16x", ReleaseDirectory),
    30: _numbers("Q8x", lambda handle: Fsync(handle, directory=True)),
    31: _get_lock,
    32: _set_lock,
    33: lambda rest: _set_lock(rest, wait=True),
    34: _numbers("I4x", Access),
    35: _named("II8x", Create),
    36: _numbers("Q", Interrupt),
    38: _numbers("", Destroy),
    39: lambda rest: IoControl(),
    42: _batch_forget,
    43: _numbers("QQQI4x", Allocate),
    44: _numbers("QQI20x", lambda handle, offset, size: ReadDirectory(handle, offset, size, plus=True)),
    45: _rename2,
    46: _numbers("QQI4x", Seek),
}
"""Decoders by opcode: FUSE_LOOKUP is 1, and so on."""
