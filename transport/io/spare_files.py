"""Keeps a spare copy of a small file, so that the content survives the loss of either copy.

The spare of FILE is FILE.spare. It contains the bytes of FILE and a checksum. A write is complete once both files are
on disk. If a crash interrupts a write, the files differ, and either content is acceptable. Readers prefer FILE, because
administrators and earlier versions of this software do not update the spare.
"""

from __future__ import annotations

import errno
import json
import os
from collections.abc import Callable
from pathlib import Path

from transport.checksum import append_checksum, strip_checksum
from transport.core import Log
from transport.errors import WireError
from transport.io.files import QUARANTINED, write_durably

SPARE = ".spare"
MAX_BYTES = 4 << 20
"""More than any of these files can contain. The rest of a longer one is not read."""

IsValid = Callable[[bytes], bool]


def spare_of(path: Path) -> Path:
    return path.with_name(path.name + SPARE)


def read_file(path: Path) -> bytes | None:
    """Return the content of a file, or None if the file does not exist.

    Return b"" after an I/O error or file system corruption. Raises OSError for any other error.
    """
    try:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC), "rb") as file:
            return file.read(MAX_BYTES) or b""
    except FileNotFoundError:
        return None
    except OSError as error:
        if error.errno in (errno.EIO, errno.EBADMSG, errno.EUCLEAN):
            return b""
        raise


def read_spare(path: Path) -> bytes | None:
    """Return the content of the spare copy of `path`, or None if that copy is missing or damaged.

    Raises OSError for other failures, such as missing permissions.
    """
    try:
        return strip_checksum(read_file(spare_of(path)) or b"")
    except WireError:
        return None


def read_intact(path: Path, is_valid: IsValid) -> bytes | None:
    """Return the content of `path`, falling back to its spare copy if the file is missing or damaged.

    Return None if neither copy is intact. Raises OSError for other failures, such as missing permissions.
    """
    data, spare = read_file(path), read_spare(path)
    if data is not None and is_valid(data) and (spare is None or not is_damaged_copy(data, spare)):
        return data
    return spare if spare is not None and is_valid(spare) else None


def is_json(data: bytes) -> bool:
    """Return True if `data` is a JSON object."""
    try:
        return isinstance(json.loads(data), dict)
    except (ValueError, RecursionError):
        return False


def is_damaged_copy(data: bytes, original: bytes) -> bool:
    """Return True if `data` looks like a damaged copy of `original`: truncated, zeroed, or with one flipped bit.

    For files without a checksum, this is how damage is distinguished from a deliberate edit.
    """
    if len(data) < len(original):
        return original.startswith(data)
    if len(data) > len(original) or data == original:
        return False
    return not any(data) or (int.from_bytes(data) ^ int.from_bytes(original)).bit_count() == 1


def write_both(path: Path, data: bytes) -> None:
    """Replace a file and its spare durably. Raises OSError."""
    write_durably(path, data)
    write_durably(spare_of(path), append_checksum(data))


def remove_both(path: Path) -> None:
    """Delete a file and its spare copy. Raises OSError if that fails.

    The spare is deleted first. Otherwise, it could be left behind and later be used to restore the file.
    """
    spare_of(path).unlink(missing_ok=True)
    path.unlink(missing_ok=True)


def replace_damaged(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Copy a damaged file to NAME.damaged, then replace the original with `data`. Raises OSError if that fails.

    Renaming the file would be unsafe. After a power failure between the two steps, the file would appear never to have
    existed.
    """
    if (damaged := read_file(path)) is not None:
        write_durably(path.with_name(path.name + QUARANTINED), damaged)
    write_durably(path, data, mode)


def update_spare(path: Path, data: bytes, log: Log) -> None:
    """Bring the spare copy of `path` up to date. Raises OSError if that fails.

    data: the verified content of `path`.

    An outdated spare is deleted first, so that it cannot survive if the write fails.
    """
    spare, found = spare_of(path), read_spare(path)
    if found == data:
        return
    if found is None and spare.exists():
        log.warning(f"state: {spare} was damaged: restoring it from {path.name}")
    else:
        spare.unlink(missing_ok=True)
    replace_damaged(spare, append_checksum(data))
