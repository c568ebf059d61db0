"""Updates the semaphores in libqb's ring buffers, which are shared with other processes.

This process must not access the shared memory directly (see mapped_file.py). Instead, it uses the futex operation
FUTEX_WAKE_OP, with which the kernel adds to the value and wakes a waiting thread.

glibc's semaphore (sem_t) is a 64-bit integer. The low half is the value, and the high half counts the threads that are
waiting for the value to change. `sem_post` is thus an addition followed by a wake-up, just like this operation.

The kernel's addition is a full memory barrier, even on aarch64. A client that sees the new value therefore also sees
everything written to the ring buffer before it.
"""

from __future__ import annotations

import ctypes
import os

from clusterd.compat.ipc.mapped_file import LIBRARY, MappedFile

_FUTEX = {"x86_64": 202, "aarch64": 98}  # system call numbers
_WAKE_OP = 5
_ADD = 1 << 28  # FUTEX_OP_ADD. The comparison is "equal to -1", which is never true, so that no second futex is woken
_NEVER = 0xFFF
MAX_CHANGE = 2047
"""The operand has 12 bits, one of them for the sign."""

_syscall = LIBRARY.syscall
_syscall.restype = ctypes.c_long


def _operation(change: int) -> ctypes.c_long:
    return ctypes.c_long(_ADD | (change & 0xFFF) << 12 | _NEVER)


class SharedSemaphore:
    """A semaphore in a file that another process also maps.

    offset: the semaphore's position in the file, in bytes.

    Raises OSError on architectures other than x86_64 and aarch64.
    """

    def __init__(self, file: MappedFile, offset: int) -> None:
        number = _FUTEX.get(os.uname().machine)
        if number is None:
            raise OSError(f"libqb's IPC is not supported on {os.uname().machine}")
        address = ctypes.c_void_p(file.start + offset)
        # The arguments are converted only once: futex(address, FUTEX_WAKE_OP, 1 thread, 0 threads, address, operation)
        self._arguments = (
            ctypes.c_long(number),
            address,
            ctypes.c_int(_WAKE_OP),
            ctypes.c_int(1),
            ctypes.c_void_p(None),
            address,
        )
        self._add_one = _operation(1)
        self._take_one = _operation(-1)

    def add(self, count: int) -> None:
        """Add `count` (at most MAX_CHANGE) to the semaphore, and wake a waiting thread.

        Raises OSError if the file was truncated.
        """
        self._change(self._add_one if count == 1 else _operation(count))

    def take(self, count: int) -> None:
        """Subtract `count` (at most MAX_CHANGE) from the semaphore. Raises OSError if the file was truncated."""
        self._change(self._take_one if count == 1 else _operation(-count))

    def _change(self, operation: ctypes.c_long) -> None:
        if _syscall(*self._arguments, operation) < 0:
            raise OSError("the semaphore is no longer accessible")
