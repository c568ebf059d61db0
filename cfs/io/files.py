"""Wraps the store's file system calls, so that tests can make any of them fail.

All functions raise OSError on failure. When `sync` or `write_atomic` returns, the data is on disk.
"""

from __future__ import annotations

import errno
import os
import zlib
from pathlib import Path


def write(fd: int, data: bytes, offset: int) -> None:
    """Write all of `data` at `offset`. If the call fails because the disk is full, some data may have been written."""
    view = memoryview(data)
    while view:
        done = os.pwrite(fd, view, offset)
        view, offset = view[done:], offset + done


def sync(fd: int) -> None:
    """Flush the file's content and size to disk."""
    os.fdatasync(fd)


def sync_path(path: Path) -> None:
    """Flush a file's content, or a directory's entries, to disk."""
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


def replace(source: Path, target: Path) -> None:
    """Rename a file or directory, and flush both parent directories to disk."""
    source.replace(target)
    sync_path(target.parent)
    if source.parent != target.parent:
        sync_path(source.parent)


def write_new(path: Path, data: bytes) -> None:
    """Write a new file with mode 0600 and flush its content to disk. The caller must sync the parent directory."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    try:
        write(fd, data, 0)
        sync(fd)
    finally:
        os.close(fd)


def write_atomic(path: Path, data: bytes) -> None:
    """Replace a file atomically. After a crash, the file has either the old or the new content."""
    temporary = path.with_name(path.name + ".new")
    write_new(temporary, data)
    replace(temporary, path)


def checked_line(text: str) -> bytes:
    """Return the content of a one-line file: `text`, followed by its CRC-32."""
    return f"{text} {zlib.crc32(text.encode()):08x}\n".encode()


def write_line(path: Path, text: str) -> None:
    """Write a one-line file, atomically replacing any old one."""
    write_atomic(path, checked_line(text))


def read_line(path: Path) -> str | None:
    """Return the text of a one-line file, or None if the file does not exist. Raises ValueError if it is damaged."""
    try:
        raw = path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        raise ValueError(f"{path.name}: {error.strerror}") from error
    text, _, check = raw.decode("utf-8", "replace").rstrip("\n").rpartition(" ")
    if check != f"{zlib.crc32(text.encode()):08x}":
        raise ValueError(f"{path.name}: checksum does not match")
    return text
