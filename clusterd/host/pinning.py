"""Pins a file by a descriptor, so that it cannot be replaced between a check and its use."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


def name_of(descriptor: int) -> Path:
    """Return a path through which this process and its children can access an open file, even if the file is moved."""
    return Path(f"/proc/{os.getpid()}/fd/{descriptor}")


@contextmanager
def pin(path: str | Path, *, follow: bool = False) -> Iterator[Path]:
    """Pin a file with an O_PATH descriptor, and yield a path that always refers to that file.

    O_PATH avoids actually opening the file, which can have side effects for a device. An OSError raised inside the
    `with` block shows the original path instead of the yielded one.

    follow: if True and the file is a symbolic link, pin its target instead.
    Raises OSError if the file cannot be pinned.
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
