"""Pins a file by a descriptor, so that it cannot be replaced between a check and its use."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


def name_of(descriptor: int) -> Path:
    """Return a path under which this process and its children reach an open file, even after it has been moved."""
    return Path(f"/proc/{os.getpid()}/fd/{descriptor}")


@contextmanager
def pin(path: str | Path, *, follow: bool = False) -> Iterator[Path]:
    """Pin a file with an O_PATH descriptor, and yield a path that always refers to that file. Raises OSError.

    The file is not really opened, because opening a device can have side effects. Errors inside the block show the
    real path. follow: if the file is a symbolic link, pin its target instead.
    """
    descriptor = os.open(path, os.O_PATH | os.O_CLOEXEC | (0 if follow else os.O_NOFOLLOW))
    try:
        yield name_of(descriptor)
    except OSError as error:
        if str(error.filename) == str(name_of(descriptor)):
            error.filename = str(path)
        raise
    finally:
        os.close(descriptor)
