"""Keeps the files with a QEMU's output small, also while the service is stopped.

QEMU gets pipes instead of these files. A small process copies from the pipes to the files, and ends with QEMU.
"""

from __future__ import annotations

import os
import resource
import select
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path

from clusterd.host import kernel
from clusterd.host.children import NOBODY

KEPT = 64 << 10
"""Bytes of a file that are kept when it is trimmed."""
LIMIT = 16 * KEPT
"""Bytes that a file may have."""


def relay_output(descriptors: Collection[int], lock: int) -> None:
    """Replace open files with pipes of the same numbers, and fork the process that fills the files. Raises OSError.

    descriptors: open for reading and appending.
    lock:        a descriptor that only the new process keeps, until it has copied everything.
    """
    files = {}
    for number in descriptors:
        reading, writing = os.pipe()
        files[reading] = os.dup(number)
        os.dup2(writing, number)
        os.close(writing)
    if os.fork() == 0:
        try:
            _isolate({lock, *files, *files.values()})
            _copy(files)
        finally:
            os._exit(0)
    for descriptor in (lock, *files, *files.values()):
        os.close(descriptor)


def _trim(descriptor: int, room: int) -> None:
    """Shorten a file to its end if it has no room for so many more bytes. Raises OSError."""
    if (size := os.fstat(descriptor).st_size) + room > LIMIT:
        end = os.pread(descriptor, KEPT, size - KEPT)
        os.ftruncate(descriptor, 0)
        os.write(descriptor, end)


def trim_file(path: Path) -> None:
    """Shorten a file that the service appends to, or a QEMU that version 0.3.0 has started."""
    with suppress(OSError):
        descriptor = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CLOEXEC)
        try:
            _trim(descriptor, 0)
        finally:
            os.close(descriptor)


def _isolate(kept: set[int]) -> None:
    """Close QEMU's disks and sockets, and get out of QEMU's reach."""
    for number in {*map(int, os.listdir("/proc/self/fd"))} - kept:  # noqa: PTH208
        with suppress(OSError):  # that of the listing
            os.close(number)
    resource.setrlimit(resource.RLIMIT_FSIZE, (LIMIT, LIMIT))
    kernel.forbid_tracing()  # imports ctypes, which `nobody` may be unable to read
    if os.geteuid() == 0:
        os.setgroups([])
        os.setgid(NOBODY)
        os.setuid(NOBODY)
        kernel.forbid_tracing()  # a change of the user resets it


def _copy(files: Mapping[int, int]) -> None:
    """Copy from each pipe to its file, until all pipes are closed."""
    pipes, left = select.poll(), len(files)
    for pipe in files:
        pipes.register(pipe, select.POLLIN)
    while left:
        for pipe, _ in pipes.poll():
            if data := os.read(pipe, KEPT):
                with suppress(OSError):  # a full disk must not stop the guest
                    _trim(files[pipe], len(data))
                    os.write(files[pipe], data)
            else:
                pipes.unregister(pipe)
                left -= 1
