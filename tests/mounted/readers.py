"""Reads files in the ways that programs do. As a program, it answers each line `WAY PATH` with a line of hex digits."""

from __future__ import annotations

import mmap
import os
import sys
from collections.abc import Callable
from functools import partial

from clusterd.host.kernel import create_memory_file


def read_to_end(size: int, file: int) -> bytes:
    return b"".join(iter(partial(os.read, file, size), b""))


def read_stated_size(file: int) -> bytes:
    """Trust the size from fstat, as tar and rsync do. They fill a file that ends too early with zeros."""
    size = os.fstat(file).st_size
    return os.read(file, size).ljust(size, b"\0")


def map_privately(file: int) -> bytes:
    with mmap.mmap(file, 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as mapped:
        return mapped[:]


def send_file(file: int) -> bytes:
    """Copy with sendfile(2), as BusyBox's cat does. The kernel does not ask for the size then."""
    with os.fdopen(create_memory_file("copy"), "w+b") as copy:
        while os.sendfile(copy.fileno(), file, None, 1 << 20):
            pass
        copy.seek(0)
        return copy.read()


WAYS: dict[str, Callable[[int], bytes]] = {
    "read": partial(read_to_end, 1 << 20),
    "small-reads": partial(read_to_end, 1000),
    "fstat": read_stated_size,
    "mmap": map_privately,
    "sendfile": send_file,
}


def read(way: str, path: str) -> bytes:
    """Return the content of a file, or the text of the error. The way `hold` only opens it, and leaves it open."""
    try:
        file = os.open(path, os.O_RDONLY)
        if way == "hold":
            return b""
        try:
            return WAYS[way](file)
        finally:
            os.close(file)
    except OSError as error:
        return str(error).encode()


if __name__ == "__main__":
    for line in sys.stdin:
        print(read(*line.split()).hex(), flush=True)
