"""Releasing the memory of startup unmaps pages of files, and loses no data."""

from __future__ import annotations

import ctypes
import mmap
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from markupsafe import _speedups

from clusterd.host.memory import AddressRange, find_ring_code, release_startup_memory

SIZE = 64 * mmap.PAGESIZE


@pytest.fixture
def mapped(tmp_path: Path) -> Iterator[mmap.mmap]:
    """Map a file privately, as the dynamic linker does."""
    path = tmp_path / "library"
    path.write_bytes(b"x" * SIZE)
    with path.open("rb") as file, mmap.mmap(file.fileno(), SIZE, access=mmap.ACCESS_COPY) as memory:
        yield memory


def make_read_only(memory: mmap.mmap) -> int:
    """Remove the permission to write, and return the address."""
    address = ctypes.addressof(ctypes.c_char.from_buffer(memory))
    assert ctypes.CDLL(None).mprotect(*AddressRange(address, SIZE).as_arguments(), mmap.PROT_READ) == 0
    return address


def resident_bytes(address: int) -> int:
    mapping = Path("/proc/self/smaps").read_text().partition(f"\n{address:x}-")[2]
    return int(mapping.partition("\nRss:")[2].split()[0]) * 1024


def test_unchanged_pages_are_released_and_return_when_used(mapped: mmap.mmap):
    """They are no longer resident, so locking the memory does not keep them."""
    address = make_read_only(mapped)
    assert mapped[:] == b"x" * SIZE and resident_bytes(address) == SIZE
    release_startup_memory()
    assert resident_bytes(address) == 0
    assert mapped[:] == b"x" * SIZE


def test_pages_that_were_changed_before_they_became_read_only_are_kept(mapped: mmap.mmap):
    """The dynamic linker treats its tables of addresses like this (RELRO)."""
    mapped[:1] = b"y"
    make_read_only(mapped)
    release_startup_memory()
    assert mapped[:2] == b"yx"


def test_small_libraries_stay_in_memory():
    """The ring first uses some of them when a node fails, and must not wait for the disk then."""
    address = ctypes.cast(ctypes.CDLL(_speedups.__file__).PyInit__speedups, ctypes.c_void_p).value
    assert address is not None
    ctypes.string_at(address, 1)
    release_startup_memory()
    with Path("/proc/self/pagemap").open("rb", buffering=0) as pages:
        assert os.pread(pages.fileno(), 8, address // mmap.PAGESIZE * 8)[7] & 0x80  # the page is present


def test_the_ring_code_includes_the_interpreter():
    """The daemon locks all of it, so that rarely used functions never wait for the disk."""
    address = ctypes.cast(ctypes.pythonapi.PyList_Sort, ctypes.c_void_p).value
    assert address is not None
    assert any(code.start <= address < code.start + code.size for code in find_ring_code())
