"""Provides file operations as programs use them, and measures them on a mount or a disk."""

from __future__ import annotations

import contextlib
import os
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.place import Trouble

NEW = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
"""The flags with which a shell, cp and Python's open(path, "w") open a file."""
AT_ONCE = 1 << 20
"""Bytes requested by one read."""


@contextlib.contextmanager
def scratch(parent: Path) -> Iterator[Path]:
    """Create a directory and delete it after the block."""
    with tempfile.TemporaryDirectory(prefix="clusterd-bench-files-", dir=parent) as path:
        yield Path(path)


@contextlib.contextmanager
def troubled() -> Iterator[None]:
    """Convert errors of file operations to Trouble, because writes are refused if a ring breaks on a busy machine."""
    try:
        yield
    except OSError as error:
        raise Trouble(f"{error.filename or 'a file of a mount'}: {error.strerror}") from error


def write(path: Path, data: bytes, flags: int = NEW, sync: bool = False) -> None:
    """Open, write and close a file."""
    descriptor = os.open(path, flags, 0o640)
    try:
        left = memoryview(data)
        while left:
            left = left[os.write(descriptor, left) :]
        if sync:
            os.fsync(descriptor)
    finally:
        os.close(descriptor)


def replace(path: Path, data: bytes, sync: bool = False, suffix: str = "") -> None:
    """Replace a file: create a new one beside it with O_EXCL, write it and rename it.

    suffix: the end of the new file's name. By default, it has the process id, as with Proxmox VE's programs.
    """
    beside = path.with_name(path.name + (suffix or f".tmp.{os.getpid()}"))
    write(beside, data, os.O_WRONLY | os.O_CREAT | os.O_EXCL, sync)
    beside.rename(path)


def read(path: Path, step: int = AT_ONCE) -> int:
    """Open a file, read it completely and close it. Return the number of bytes."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        size = 0
        while data := os.read(descriptor, step):
            size += len(data)
        return size
    finally:
        os.close(descriptor)


def list_names(path: Path) -> int:
    """List names only, like `ls`. Return their number."""
    with os.scandir(path) as entries:
        return sum(1 for _ in entries)


def list_whole(path: Path) -> int:
    """List names and attributes, like `ls -l`. Return the total size of all files."""
    with os.scandir(path) as entries:
        return sum(entry.stat().st_size for entry in entries)


def timed(work: Callable[[int], object], count: int) -> list[int]:
    """Return the duration of each of work(0), work(1), ..., in nanoseconds."""
    took = []
    for turn in range(count):
        began = time.monotonic_ns()
        work(turn)
        took.append(time.monotonic_ns() - began)
    return took


def together(work: Callable[[int], object], threads: int, count: int) -> tuple[list[int], float]:
    """Run work(0), work(1), ... in several threads. Return their durations in nanoseconds, and the rate per second.

    Raises the OSError of a thread that failed.
    """
    took: list[list[int]] = []
    failed: list[OSError] = []

    def one(first: int) -> None:
        try:
            took.append(timed(lambda turn: work(first + turn * threads), count // threads))
        except OSError as error:
            failed.append(error)

    running = [threading.Thread(target=one, args=(first,), daemon=True) for first in range(threads)]
    began = time.monotonic()
    for thread in running:
        thread.start()
    for thread in running:
        thread.join()
    seconds = time.monotonic() - began
    if failed:
        raise failed[0]
    every = [each for one_took in took for each in one_took]
    return every, len(every) / seconds


@contextlib.contextmanager
def again(*works: Callable[[], object]) -> Iterator[list[list[int]]]:
    """Repeat each operation in its own thread until the end of the block. Yield the durations in nanoseconds.

    At the end of the block, raises the OSError of a thread that failed.
    """
    took: list[list[int]] = [[] for _ in works]
    failed: list[OSError] = []
    enough = threading.Event()

    def one(work: Callable[[], object], times: list[int]) -> None:
        try:
            while not enough.is_set():
                times += timed(lambda _: work(), 1)
        except OSError as error:
            failed.append(error)

    running = [threading.Thread(target=one, args=each, daemon=True) for each in zip(works, took, strict=True)]
    for thread in running:
        thread.start()
    try:
        yield took
    finally:
        enough.set()
        for thread in running:
            thread.join()
    if failed:
        raise failed[0]
