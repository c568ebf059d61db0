"""Keeps a long-running service small, by releasing memory that is used only at startup."""

from __future__ import annotations

import contextlib
import ctypes
import gc
import mmap
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_COMPILED_CORES = "__mypyc"  # ends the name of their module
_SMALL = 128 << 10
"""Mappings of up to this many bytes stay in memory. A small module such as `bisect` may first run when a node fails."""


class AddressRange(NamedTuple):
    """A range of this process's memory."""

    start: int
    size: int

    def as_arguments(self) -> tuple[ctypes.c_void_p, ctypes.c_size_t]:
        """Return the address and the size for a function of the C library."""
        return ctypes.c_void_p(self.start), ctypes.c_size_t(self.size)


def release_startup_memory() -> None:
    """Return free heap memory to the kernel, and unmap the pages of large libraries. Call this before locking memory.

    Loading and initializing a library touches many pages that are never needed again. Locking would keep them all in
    memory. Pages that are still needed return from the page cache when they are next used.
    """
    gc.collect()
    # Another thread may be loading a library, whose mappings still change. Opening a library waits until it is done.
    earlier = set(_unchanged_mappings())
    libc = ctypes.CDLL(None)
    with contextlib.suppress(AttributeError):  # only glibc has this function
        libc.malloc_trim(0)
    for mapping in earlier.intersection(_unchanged_mappings()):
        if mapping.size > _SMALL:
            libc.madvise(*mapping.as_arguments(), mmap.MADV_DONTNEED)


def find_ring_code() -> list[AddressRange]:
    """Return the address ranges that hold the machine code of the interpreter and the compiled protocol modules.

    Code that those modules run only at import time is excluded.
    """
    mappings = list(_unchanged_mappings())

    def mapping_at(address: int) -> list[AddressRange]:
        return [one for one in mappings if one.start <= address < one.start + one.size]

    found = mapping_at(_address_of(ctypes.pythonapi, "PyEval_EvalCode"))
    for name, module in list(sys.modules.items()):
        if name.endswith(_COMPILED_CORES):
            end = _address_of(ctypes.CDLL(module.__file__), "startup_code")  # see packaging/compile/build.py
            found += [AddressRange(one.start, end - one.start) for one in mapping_at(end)]
    return found


def _address_of(library: ctypes.CDLL, symbol: str) -> int:
    """Return the address of a symbol, or 0 if the library does not export it."""
    try:
        return ctypes.addressof(ctypes.c_char.in_dll(library, symbol))
    except ValueError:
        return 0


def _unchanged_mappings() -> Iterator[AddressRange]:
    """Yield the read-only, private file mappings that have no modified pages (see smaps in proc(5)).

    Even a read-only mapping can have modified pages, because the dynamic linker writes to some pages before it protects
    them. Unmapping those pages would lose the changes.
    """
    addresses = b""
    with contextlib.suppress(OSError), Path("/proc/self/smaps").open("rb") as smaps:
        for line in smaps:
            fields = line.split()
            if not fields[0].endswith(b":"):
                addresses = fields[0] if fields[1] in (b"r--p", b"r-xp") and fields[4] != b"0" else b""
            elif fields[0] in (b"Anonymous:", b"Swap:") and fields[1] != b"0":
                addresses = b""
            elif fields[0] == b"VmFlags:" and addresses:  # the last line of a mapping
                start, end = (int(address, 16) for address in addresses.split(b"-"))
                yield AddressRange(start, end - start)
