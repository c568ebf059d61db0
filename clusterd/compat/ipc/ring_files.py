"""Creates the files for libqb's ring buffers.

This module is separate from rings.py so that clusterd-compat stays small. Source: libqb's ringbuffer.c.
"""

from __future__ import annotations

import errno
import os
import struct

_PATH = 4096
_PATHS_AT = 12
_USERS_AT = _PATHS_AT + 2 * _PATH
SEMAPHORE_AT = 8208
FLOW_CONTROL_AT = 8240
HEADER_SIZE = 8252
_PAGE = 4096
_SHARED = 128  # marks a semaphore (sem_t) as shared between processes


def data_size(max_message: int) -> int:
    """Return the size of a ring buffer's data area in bytes, calculated in the same way as in the client library."""
    return (max_message + 13 + _PAGE - 1) // _PAGE * _PAGE


def ring_names(directory: str, service: str) -> list[str]:
    """Return the base paths of the request, response and event ring buffers.

    Each buffer has two files, whose names are the base path plus `-header` or `-data`.
    """
    return [f"{directory}/qb-{ring}-{service}" for ring in ("request", "response", "event")]


def create_files(directory: str, service: str, max_message: int, uid: int, gid: int) -> list[int]:
    """Create a connection's ring buffer files. Return the descriptors of each buffer's header file and data file.

    directory: a new directory. The client owns the files and can change them, but cannot create other files there.

    Raises OSError on any failure, such as a lack of shared memory. The caller must then remove the directory.
    """
    size, names = data_size(max_message), ring_names(directory, service)
    disk = os.statvfs(directory)
    needed = len(names) * (size + HEADER_SIZE + _PAGE)
    if disk.f_blocks and disk.f_bavail * disk.f_frsize < needed:
        raise OSError(errno.ENOSPC, f"a connection needs {needed >> 10} KiB in {os.path.dirname(directory)}")  # noqa: PTH120
    files: list[int] = []
    try:
        for name in names:
            header, data = f"{name}-header", f"{name}-data"
            for path, content, length in ((header, _header(header, data, size), HEADER_SIZE), (data, b"", size)):
                file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
                files.append(file)
                os.write(file, content)
                os.ftruncate(file, length)
                os.chown(file, uid, gid)
    except BaseException:
        for file in files:
            os.close(file)
        raise
    return files


def remove_files(directory: str) -> None:
    """Remove a connection's directory with its files."""
    with os.scandir(directory) as files:
        for file in files:
            os.unlink(file.path)  # noqa: PTH108
    os.rmdir(directory)  # noqa: PTH106


def _header(header: str, data: str, size: int) -> bytes:
    """Return the initial content of a ring buffer's header file.

    header, data: the paths of the header file and the data file.
    size:         the size of the data file in bytes.
    """
    content = bytearray(HEADER_SIZE)
    struct.pack_into("=III", content, 0, 0, 0, size // 4)  # write position, read position, words
    for number, path in enumerate((header, data)):
        encoded, offset = os.fsencode(path), _PATHS_AT + number * _PATH
        content[offset : offset + len(encoded)] = encoded
    struct.pack_into("=i", content, _USERS_AT, 1)  # the client adds itself
    struct.pack_into("=i", content, SEMAPHORE_AT + 8, _SHARED)
    return bytes(content)
