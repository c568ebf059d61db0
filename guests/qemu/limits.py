"""Computes the resource limits of a QEMU process: memory, threads and file size.

The limits protect the host if a VM compromises QEMU. They are far above what a VM needs, because QEMU is killed
when it reaches its memory limit. The page cache counts towards that limit, but the kernel reclaims it first.
"""

from __future__ import annotations

import fcntl
import mmap
import os
from collections.abc import Collection
from typing import NamedTuple

from guests.config.machine import Machine
from guests.qemu.volumes import Image

_MIB = 1 << 20  # bytes
_GIB = 1 << 30  # bytes
_SECTOR = 512  # bytes

_BASE = _GIB  # QEMU itself, graphics, TLS, and the buffers of a migration
_TRANSLATED = 2 * _GIB  # without KVM: up to 1 GiB of translated code, and its tables
_PER_CPU = 64 * _MIB  # its thread, the kernel's state, and the requests in its queues
_PER_DISK = 512 * _MIB  # a transfer has up to 16 requests of 32 MiB in flight; qcow2 caches 32 MiB
_MAX_BITMAPS = 2 * _GIB  # per disk, because QEMU can write any size into a qcow2 header; reached at 32 TiB
_THREADS = 256  # in addition to those of the vCPUs; up to 64 of them wait for disks
_THREAD_STACK = 8 * _MIB  # reserved, but hardly used
_QUEUE_STACKS = 256 * _MIB  # also only reserved; a queue has 256 requests
_METADATA = 64 * _MIB  # of a small qcow2 image
_MAX_LIMIT = 1 << 62  # fits into the kernel's 64-bit values

_GET_SEALS = 1034  # F_GET_SEALS


class Limits(NamedTuple):
    """The resource limits of one QEMU. Sizes are in bytes.

    memory:    the total memory of QEMU's control group.
    tasks:     the number of threads and processes.
    mapped:    the private memory that QEMU may reserve, used or not. For hosts without control groups.
    file_size: the maximum size of any file. A process has only one such limit, so it must fit the largest disk.
    """

    memory: int
    tasks: int
    mapped: int
    file_size: int


def compute_limits(machine: Machine | None, images: Collection[Image]) -> Limits:
    """Return the resource limits for a QEMU process. This call blocks, and may raise OSError.

    machine: the VM's hardware, or None if the process only copies disks.
    """
    cpus = machine.sockets * machine.cores if machine else 0
    memory = _BASE + cpus * _PER_CPU
    if machine is not None:
        # Add an eighth for page tables and for the tracking of changed pages.
        memory += machine.memory * _MIB * 9 // 8
        if not machine.kvm:
            memory += _TRANSLATED

    file_size = _METADATA
    for image in images:
        size = read_size(image)
        memory += _PER_DISK + min(size // 16384, _MAX_BITMAPS)  # 32 bitmaps with one bit for 64 KiB

        is_writable = len(image.descriptors) > 1
        if not is_writable:
            continue

        # A qcow2 image keeps the blocks of its snapshots, and may allocate every block again. A raw disk needs the
        # qcow2 overhead too, because replication stores the changes of any disk in a qcow2 image.
        largest = largest_file(size)
        if image.format == "qcow2":
            largest += os.fstat(image.descriptors[0]).st_size
        file_size = max(file_size, largest)
        if _is_in_memory(image):
            memory += min(largest, _read_capacity(image) or largest)

    tasks = _THREADS + 2 * cpus
    queues = max(1, cpus) * len(images)
    mapped = memory + tasks * _THREAD_STACK + queues * _QUEUE_STACKS
    return Limits(
        memory=min(memory, _MAX_LIMIT),
        tasks=min(tasks, _MAX_LIMIT),
        mapped=min(mapped, _MAX_LIMIT),
        file_size=min(file_size, _MAX_LIMIT),
    )


def largest_file(size: int) -> int:
    """Return the size in bytes that the image of a disk of `size` bytes may reach, without snapshots."""
    return size * 9 // 8 + _METADATA


def read_size(image: Image) -> int:
    """Return the size in bytes that a VM sees of an image. Source: QEMU's docs/interop/qcow2, "Header"."""
    if image.window:
        return image.window

    if image.format != "qcow2":
        file_size = os.lseek(image.descriptors[0], 0, os.SEEK_END)
        sectors = (file_size + _SECTOR - 1) // _SECTOR
        return sectors * _SECTOR

    with mmap.mmap(-1, 4096) as header:  # aligned, as O_DIRECT requires
        os.preadv(image.descriptors[0], [header], 0)
        return int.from_bytes(header[24:32])


def _read_capacity(image: Image) -> int:
    """Return the size in bytes of an image's file system, or 0 if it has no limit."""
    status = os.fstatvfs(image.descriptors[0])
    return status.f_blocks * status.f_frsize


def _is_in_memory(image: Image) -> bool:
    """Return True for a file on tmpfs, whose pages count as QEMU's memory and cannot be freed."""
    try:
        fcntl.fcntl(image.descriptors[0], _GET_SEALS)
    except OSError:
        return False
    return True
