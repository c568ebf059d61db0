"""Measures, converts and merges untrusted disk images. All functions block, and may raise Failed or OSError.

The work is done by a QEMU process without a VM, in the usual sandbox (launcher.py). qemu-img is not used, because it
can only open images by name and would therefore need their owner's permissions.

If a qcow2 header names an external data file, QEMU always opens that file. That is detected for a source
(other_files.py), but only afterwards. Callers should pass images that they have checked and nobody else can modify.
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
import stat
import struct
from collections.abc import AsyncIterator, Collection, Coroutine, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple, TypeVar

from clusterd.client import Failed
from clusterd.text import format_size
from guests.qemu.allocation import count_data, count_vhdx_data
from guests.qemu.free_space import AlmostFull, Space, wait_until_full
from guests.qemu.instance import Instance
from guests.qemu.launcher import Launcher
from guests.qemu.monitor import QemuGone
from guests.qemu.other_files import NeedsOtherFile, require_no_other_file
from guests.qemu.paths import sync_path
from guests.qemu.volumes import Image, read_header

_FORMATS = {  # by the first bytes; all others are raw
    "qcow": rb"QFI\xfb\0\0\0\x01",
    "qcow2": rb"QFI\xfb",
    "qed": rb"QED\0",
    "vmdk": rb"KDMV|COWD",
    "vhdx": rb"vhdxfile",
    "vpc": rb"conectix",
    "vdi": rb".{64}\x7f\x10\xda\xbe",
    "parallels": rb"WithoutFreeSpace|WithouFreSpacExt",
    "luks": rb"LUKS\xba\xbe",
    "bochs": rb"Bochs Virtual HD Image",
    "cloop": rb"#!/bin/sh\n#V2\.0 Format\n",
}
_WITH_BACKING = ("qcow", "qcow2", "qed", "vmdk")
_LIST_OF_EXTENTS = rb"KDMV.{8}\0{8}|(#[^\n]*\n| *\r?\n)*version=[123]\r?\n"  # VMDK: without a capacity, or as text
_COMPRESSED = rb"\x1f\x8b\x08|\xfd7zXZ\0|\x28\xb5\x2f\xfd|BZh.1AY&SY|PK\x03\x04"
_QCOW2_TABLES = struct.Struct("!4xI12xI12xIQ24xQ")  # version, cluster bits, size and offset of L1, features
_EXTENDED_ENTRIES = 1 << 4
_OFFSET = (1 << 56) - 512  # the bits of a table's entry that hold an offset
_NOT_PLAIN = 1 << 62 | 1  # a cluster is compressed, which fails by itself if it is missing, or all zeros
_MAY_EXPAND = ("qcow", "qcow2", "vmdk", "cloop", "bochs")  # with compression; QEMU reports all of bochs as data
_MAX_COMPRESSION = 4096  # zstd packs a disk that repeats one byte into about a 2,500th
_MAX_ROUNDING = 2  # the last block may be only partly in the file
_MAX_EMPTY_SIZE = 64 << 40  # bytes; the limit of VHDX. The copy of an empty disk needs time and tables too
_MAX_SIZE_RATIO = 16384  # for larger disks; the tables of a backup alone take an 8,192nd of its disk
_COUNT_TIMEOUT = 120.0  # seconds to read the tables of a small file
_MIN_COUNT_RATE = 1 << 20  # bytes of the file for each further second
_BUSY_TIMEOUT = 3600.0  # seconds; QEMU may not answer while it flushes a slow disk
_T = TypeVar("_T")


class Implausible(Failed):
    """An image claims far more than its file can hold. The message continues a sentence about the image."""


class Measured(NamedTuple):
    """The sizes of an image, in bytes.

    size:   its virtual size.
    growth: how much more data it has than its file has bytes, because it is compressed. A copy needs at least this.
    """

    size: int
    growth: int


class ImageFile(NamedTuple):
    """A file or a block device, and the format of its content. locks: see Image."""

    path: Path
    format: str
    locks: bool = True


def detect_format(path: Path) -> str:
    """Return an image's format, under the name that QEMU uses for it.

    Raises NeedsOtherFile if merely opening the image would make QEMU open another file.
    """
    with path.open("rb") as file:
        start = file.read(2048)
    if re.match(_LIST_OF_EXTENTS, start, re.DOTALL) or read_header(path).needs_other_file:
        raise NeedsOtherFile

    for name, magic in _FORMATS.items():
        if re.match(magic, start, re.DOTALL):
            return name
    return "raw"


def is_compressed(path: Path) -> bool:
    """Return True for a file that was packed by gzip, xz, zstd, bzip2 or zip."""
    with path.open("rb") as file:
        return bool(re.match(_COMPRESSED, file.read(16), re.DOTALL))


def is_truncated(path: Path) -> bool:
    """Return True if a qcow2 image refers to clusters beyond its end, which QEMU would silently read as zeros.

    Pass only an image whose header QEMU has accepted. Source: QEMU's docs/interop/qcow2, "Cluster mapping".
    """
    with path.open("rb") as file:
        version, cluster_bits, l1_entries, l1_offset, features = _QCOW2_TABLES.unpack(file.read(_QCOW2_TABLES.size))
        file_size = file.seek(0, os.SEEK_END)
        cluster_size = 1 << cluster_bits

        # An extended L2 entry has a second word, which holds no offset.
        has_extended_entries = version > 2 and features & _EXTENDED_ENTRIES
        words_per_entry = 2 if has_extended_entries else 1

        # The L1 table points to the L2 tables. An offset of 0 stands for a table that is not allocated.
        l1_table = _read_table(file, l1_offset, 8 * l1_entries)
        l2_offsets = {entry & _OFFSET & -cluster_size for entry in l1_table} - {0}
        if l1_entries > 0 and l1_offset >= file_size:
            return True

        # The L2 tables point to the data clusters.
        for l2_offset in l2_offsets:
            if l2_offset >= file_size:
                return True
            l2_table = _read_table(file, l2_offset, cluster_size)
            for entry in l2_table[::words_per_entry]:
                if not entry & _NOT_PLAIN and entry & _OFFSET >= file_size:
                    return True
        return False


def _read_table(file: BinaryIO, offset: int, size: int) -> list[int]:
    """Return the 64-bit words of a qcow2 table of `size` bytes. Those beyond the end of the file are 0."""
    file.seek(offset)
    table = file.read(size).ljust(size, b"\0")
    return [word for (word,) in struct.iter_unpack("!Q", table)]


def measure_image(launcher: Launcher, name: str, source: ImageFile) -> Measured:
    """Measure an image, and check that copying it takes an effort in proportion to its file.

    Raises NeedsOtherFile if the image refers to other files, and Implausible if it claims too much.

    name: a name for the helper QEMU process.
    """
    with source.path.open("rb") as file:
        file_size = file.seek(0, os.SEEK_END)

    async def measure() -> Measured:
        async with _launch(launcher, name, source, None) as qemu:
            size = await _add_source(qemu, source.format)
            if source.format == "raw":
                return Measured(size, growth=0)
            data = await _check_plausible(qemu, source, size, file_size)
            return Measured(size, growth=max(0, data - file_size))

    return _run(measure())


async def _check_plausible(qemu: Instance, source: ImageFile, size: int, file_size: int) -> int:
    """Return the bytes of data on the node `source`, a disk of `size` bytes. Raises Implausible."""
    actual = f"its file has only {format_size(file_size)}"
    if size > max(_MAX_EMPTY_SIZE, file_size * _MAX_SIZE_RATIO):
        raise Implausible(f"claims a disk of {format_size(size)}, but {actual}")

    limit = file_size * (_MAX_COMPRESSION if source.format in _MAY_EXPAND else _MAX_ROUNDING)
    seconds = _COUNT_TIMEOUT + file_size / _MIN_COUNT_RATE
    try:
        async with asyncio.timeout(seconds):
            if source.format == "vhdx":
                data = await asyncio.to_thread(count_vhdx_data, source.path)
            else:
                data = await count_data(qemu, "source", size, limit)
    except TimeoutError:
        await qemu.kill()
        raise Implausible(f"has tables that QEMU could not read within {seconds:.0f} s, although {actual}") from None

    if data > limit:
        raise Implausible(f"claims at least {format_size(data)} of data, but {actual}")
    return data


def convert_image(
    launcher: Launcher, name: str, source: ImageFile, target: ImageFile, spaces: Collection[Space] = ()
) -> None:
    """Copy the disk content of `source` to the beginning of `target`, and flush `target`.

    name:   a name for the helper QEMU process.
    spaces: raise AlmostFull as soon as one of these is almost full.
    """

    async def kill_when_full(qemu: Instance) -> AlmostFull:
        error = await wait_until_full(spaces)
        qemu.process.send(signal.SIGKILL)
        return error

    async def convert() -> None:
        async with _launch(launcher, name, source, target) as qemu:
            size = await _add_source(qemu, source.format)

            # A mirror needs two nodes of the same size, but the target may be larger.
            start_of_target = {"driver": "raw", "node-name": "start", "file": "target", "size": size}
            sparse = {"discard": "unmap", "detect-zeroes": "unmap"}
            await qemu.execute("blockdev-add", start_of_target | sparse)

            watcher = asyncio.create_task(kill_when_full(qemu))
            try:
                await _run_job(qemu, "blockdev-mirror", {"target": "start", "sync": "full"})
            except QemuGone:
                if watcher.done():
                    raise watcher.result() from None
                raise
            finally:
                watcher.cancel()
                await asyncio.wait([watcher])

    _run(convert())
    sync_path(target.path)


def merge_image(launcher: Launcher, name: str, changes: Path, base: ImageFile) -> None:
    """Write the allocated blocks of the qcow2 image `changes` to `base`, and flush them. This is idempotent."""

    async def merge() -> None:
        async with _launch(launcher, name, ImageFile(changes, "qcow2"), base) as qemu:
            await _add_source(qemu, "qcow2", backing="target")
            await _run_job(qemu, "block-commit", {})

    _run(merge())
    sync_path(base.path)


@asynccontextmanager
async def _launch(
    launcher: Launcher, name: str, source: ImageFile, target: ImageFile | None
) -> AsyncIterator[Instance]:
    """Start a helper QEMU process with the block nodes `bytes` (the source image) and `target`, and yield it.

    The source is opened as a raw file, so that a forged size in its header cannot increase QEMU's resource limits.
    """
    images = {"bytes": partial(_open, source._replace(format="raw"), os.O_RDONLY)}
    if target is not None:
        images["target"] = partial(_open, target, os.O_RDONLY, os.O_RDWR)
    async with launcher.launch_helper(name, images) as qemu:
        yield qemu


def _open(image: ImageFile, *modes: int) -> Image:
    descriptors = tuple(os.open(image.path, mode | os.O_CLOEXEC) for mode in modes)
    is_device = stat.S_ISBLK(os.fstat(descriptors[0]).st_mode)
    return Image(descriptors, image.format, is_device, direct=False, locks=image.locks)


async def _add_source(qemu: Instance, image_format: str, backing: str | None = None) -> int:
    """Add the block node `source`, which interprets the raw node `bytes` as an image of this format.

    Return the image's virtual size. Raises NeedsOtherFile.
    """
    nodes_before = await qemu.execute("query-named-block-nodes", {"flat": True})

    options: dict[str, object] = {"driver": image_format, "node-name": "source", "file": "bytes", "read-only": True}
    if image_format in _WITH_BACKING:
        options["backing"] = backing  # None keeps QEMU from opening the backing file that the header names
    await qemu.execute("blockdev-add", options)

    await require_no_other_file(qemu, len(nodes_before) + 1)

    nodes = await qemu.execute("query-named-block-nodes", {"flat": True})
    image = next((node["image"] for node in nodes if node["node-name"] == "source"), None)
    if image is None:
        raise QemuGone("QEMU does not report the image")
    if backing is None and "backing-filename" in image:
        raise NeedsOtherFile
    return int(image["virtual-size"])


async def _run_job(qemu: Instance, command: str, arguments: Mapping[str, object]) -> None:
    """Run a block job that copies from the node `source`, and wait until QEMU has flushed everything."""
    await qemu.execute(command, {"job-id": "copy", "device": "source", "auto-dismiss": False, **arguments})

    is_complete = False
    while True:
        jobs = await qemu.execute("query-jobs", timeout=_BUSY_TIMEOUT)
        for job in jobs:
            if job["status"] == "concluded":
                if "error" in job or not is_complete:
                    reason = job.get("error", "its job was cancelled")
                    raise Failed(f"QEMU cannot copy the image: {reason}")
                return
            if job["status"] == "ready" and not is_complete:
                await qemu.execute("job-complete", {"id": "copy"}, timeout=_BUSY_TIMEOUT)
                is_complete = True
        await qemu.wait_change(1.0)


def _run(work: Coroutine[Any, Any, _T]) -> _T:
    """Run a coroutine in a new event loop on a separate thread. On Ctrl-C, cancel it and wait until it ends."""
    with closing(asyncio.new_event_loop()) as loop, ThreadPoolExecutor(1) as thread:
        task = loop.create_task(work)
        try:
            return thread.submit(loop.run_until_complete, task).result()
        finally:
            loop.call_soon_threadsafe(task.cancel)
