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
    files = {}  # the read end of a pipe -> the original file
    for descriptor in descriptors:
        read_end, write_end = os.pipe()
        files[read_end] = os.dup(descriptor)
        os.dup2(write_end, descriptor)
        os.close(write_end)

    relay_descriptors = (lock, *files, *files.values())
    if os.fork() == 0:
        try:
            isolate(set(relay_descriptors))
            _copy(files)
        finally:
            os._exit(0)

    for descriptor in relay_descriptors:
        os.close(descriptor)


def _trim(descriptor: int, added: int) -> None:
    """Cut a file down to its last KEPT bytes if `added` more bytes would make it exceed LIMIT. Raises OSError."""
    size = os.fstat(descriptor).st_size
    if size + added > LIMIT:
        tail = os.pread(descriptor, KEPT, size - KEPT)
        os.ftruncate(descriptor, 0)
        os.write(descriptor, tail)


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
    descriptors = {int(name) for name in os.listdir("/proc/self/fd")}  # noqa: PTH208
    for descriptor in descriptors - kept:
        with suppress(OSError):  # the listing's own descriptor is already closed
            os.close(descriptor)

    resource.setrlimit(resource.RLIMIT_FSIZE, (LIMIT, LIMIT))
    kernel.forbid_tracing()  # imports ctypes, which `nobody` may be unable to read

    if os.geteuid() == 0:
        os.setgroups([])
        os.setgid(NOBODY)
        os.setuid(NOBODY)
        kernel.forbid_tracing()  # a change of the user resets it


def _copy(files: Mapping[int, int]) -> None:
    """Copy from each pipe to its file, until all pipes are closed."""
    pipes = select.poll()
    for pipe in files:
        pipes.register(pipe, select.POLLIN)

    open_pipes = len(files)
    while open_pipes:
        for pipe, _ in pipes.poll():
            if data := os.read(pipe, KEPT):
                with suppress(OSError):  # a full disk must not stop the VM
                    _trim(files[pipe], len(data))
                    os.write(files[pipe], data)
            else:
                pipes.unregister(pipe)
                open_pipes -= 1
