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
    """Return a file's content, None if it is missing, or b"" if the disk cannot read it. Raises OSError otherwise."""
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
    """Return the content stored in the spare of `path`, or None if the spare is missing or damaged. Raises OSError."""
    try:
        return strip_checksum(read_file(spare_of(path)) or b"")
    except WireError:
        return None


def read_intact(path: Path, is_valid: IsValid) -> bytes | None:
    """Return the content of the file if it is intact, else that of its spare, else None. Raises OSError."""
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

    This distinguishes damage from a deliberate change in files without a checksum.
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
    """Delete the spare and then the file, so that a leftover spare cannot restore the file. Raises OSError."""
    spare_of(path).unlink(missing_ok=True)
    path.unlink(missing_ok=True)


def replace_damaged(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Copy a damaged file to NAME.damaged, then replace its content with `data`. Raises OSError.

    The file is copied, not renamed. Otherwise a power cut could make it look as if the file had never existed.
    """
    if (damaged := read_file(path)) is not None:
        write_durably(path.with_name(path.name + QUARANTINED), damaged)
    write_durably(path, data, mode)


def update_spare(path: Path, data: bytes, log: Log) -> None:
    """Make the spare match `data`, the intact content of `path`. Raises OSError.

    An outdated spare is deleted first, so it does not survive a failed write.
    """
    spare, found = spare_of(path), read_spare(path)
    if found == data:
        return
    if found is None and spare.exists():
        log.warning(f"state: {spare} was damaged: restoring it from {path.name}")
    else:
        spare.unlink(missing_ok=True)
    replace_damaged(spare, append_checksum(data))
