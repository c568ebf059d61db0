"""Limits the size of QEMU's log and console files, even while the service is stopped.

QEMU writes to pipes instead of these files. A small process copies from the pipes to the files, and exits with QEMU.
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
"""Number of bytes that are kept when a file is trimmed."""
LIMIT = 16 * KEPT
"""Maximum size of a file, in bytes."""


def relay_output(descriptors: Collection[int], lock: int) -> None:
    """Redirect file descriptors to pipes, and fork a process that copies from the pipes to the original files.

    Raises OSError on failure.

    descriptors: the descriptors to redirect. Their files must be open for reading and appending.
    lock:        the descriptor of a lock file. It is closed in this process, and stays open in the forked process
                 until all output has been copied.
    """
    files = {}
    for number in descriptors:
        reading, writing = os.pipe()
        files[reading] = os.dup(number)
        os.dup2(writing, number)
        os.close(writing)
    if os.fork() == 0:
        try:
            isolate({lock, *files, *files.values()})
            _copy(files)
        finally:
            os._exit(0)
    for descriptor in (lock, *files, *files.values()):
        os.close(descriptor)


def _trim(descriptor: int, room: int) -> None:
    """Cut a file down to its last KEPT bytes if adding `room` bytes would make it exceed LIMIT. Raises OSError."""
    if (size := os.fstat(descriptor).st_size) + room > LIMIT:
        end = os.pread(descriptor, KEPT, size - KEPT)
        os.ftruncate(descriptor, 0)
        os.write(descriptor, end)


def trim_file(path: Path) -> None:
    """Shorten a file that has grown beyond LIMIT.

    This is for files to which the service writes directly.
    """
    with suppress(OSError):
        descriptor = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CLOEXEC)
        try:
            _trim(descriptor, 0)
        finally:
            os.close(descriptor)


def isolate(kept: set[int]) -> None:
    """Close all but the `kept` descriptors in a helper process, and prevent QEMU from tracing that process."""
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
