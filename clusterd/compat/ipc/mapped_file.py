"""Maps files that other processes can change. Only the kernel ever accesses the mapped memory.

A client may truncate its file at any time. Accessing the missing part of the mapping would kill this process with
SIGBUS, whereas a system call only returns an error. This process therefore never touches the mapping itself. The
mapping keeps the file in memory and provides addresses for system calls, such as a semaphore's (semaphore.py).

Data is written by having the kernel copy it into the mapping. write(2) is avoided because it waits for the file's lock.
A client could hold that lock indefinitely by writing from memory backed by its own FUSE file system. Reading the file
takes no lock.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import struct

# PyDLL keeps the interpreter lock, because these calls do not block.
LIBRARY = ctypes.PyDLL(None)
_SIZE = ctypes.c_size_t
LIBRARY.mmap.restype = ctypes.c_void_p
LIBRARY.mmap.argtypes = (ctypes.c_void_p, _SIZE, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long)
LIBRARY.munmap.argtypes = LIBRARY.mlock.argtypes = (ctypes.c_void_p, _SIZE)
_VECTOR = struct.Struct("PN")  # struct iovec: address, length
_copy = LIBRARY.process_vm_readv
_copy.restype = ctypes.c_ssize_t
_copy.argtypes = (ctypes.c_int, ctypes.c_char_p, _SIZE, ctypes.c_char_p, _SIZE, _SIZE)
_FAILED = ctypes.c_void_p(-1).value


class MappedFile:
    """A memory mapping of the first `size` bytes of a file.

    The mapping is locked in memory if this process is allowed to do so. Otherwise, its pages could be swapped out, and
    reading them back would delay cluster traffic. Raises OSError if the file cannot be mapped.
    """

    def __init__(self, file: int, size: int) -> None:
        access = mmap.PROT_READ | mmap.PROT_WRITE
        start = LIBRARY.mmap(None, size, access, mmap.MAP_SHARED, file, 0)
        if start == _FAILED or start is None:
            raise OSError("cannot map the file")
        self.start: int = start
        self._size = size
        LIBRARY.mlock(start, size)

    def write(self, offset: int, data: bytes) -> None:
        """Copy `data` into the mapping. Raises OSError if the file was truncated, or its memory cannot be allocated."""
        length = len(data)
        assert 0 <= offset <= self._size - length
        source = ctypes.c_char_p(data)
        target = _VECTOR.pack(self.start + offset, length)
        origin = _VECTOR.pack(ctypes.c_void_p.from_buffer(source).value, length)
        if _copy(os.getpid(), target, 1, origin, 1, 0) != length:
            raise OSError("the file is no longer accessible: it was truncated, or /dev/shm is full")

    def close(self) -> None:
        """Remove the mapping. Must be called only once."""
        LIBRARY.munmap(self.start, self._size)
