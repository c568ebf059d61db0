"""Keeps a copy or an import from filling a file system or a pool. That would pause the VMs there, or harm the host."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import NamedTuple

from clusterd.client import ClientError, Failed
from clusterd.text import format_size
from guests.config.storage import Volume
from guests.qemu.volumes import Volumes

RESERVE = 256 << 20
"""Bytes that a copy leaves free."""
_MAX_WRITE_RATE = 4 << 30  # bytes per second; the more space is free, the later it needs to be checked again
_MIN_INTERVAL = 0.05  # seconds between two checks
_MAX_INTERVAL = 2.0  # seconds


class AlmostFull(Failed):
    """A copy would leave less than RESERVE free."""


class Space(NamedTuple):
    """A file system or a pool to which a copy writes.

    name:      for messages, such as `storage local`.
    hint:      what to do if it is almost full.
    read_free: returns its free bytes, or None if writing allocates nothing. It may block.
    """

    name: str
    hint: str
    read_free: Callable[[], int | None]


def space_of(volumes: Volumes, volume: Volume) -> Space:
    """Return the space that an existing volume takes its blocks from."""
    storage = volume.storage
    if storage.kind == "dir":
        hint = "free up space there, such as in `dump`, or choose another storage"
        return Space(f"storage {storage.name}", hint, lambda: volumes.free_space(volume))
    hint = "free up space in its pool, or choose another storage"
    return Space(f"storage {storage.name}", hint, lambda: volumes.free_pool_space(storage))


def require_space(space: Space, needed: int = 0) -> int | None:
    """Raise AlmostFull unless `needed` more bytes would leave the reserve free. This call blocks.

    Return the bytes that are free beyond both, or None if that is unknown.
    """
    free = None
    with suppress(ClientError, OSError):  # the copy fails by itself
        free = space.read_free()
    if free is None:
        return None

    rule = f"a copy must leave {format_size(RESERVE)} free"
    if free < RESERVE:
        raise AlmostFull(f"{space.name} is almost full: {rule}", space.hint)
    if free < RESERVE + needed:
        shortage = f"{space.name} has {format_size(free)} free, and the image needs at least {format_size(needed)}"
        raise AlmostFull(f"{shortage}; {rule}", space.hint)
    return free - RESERVE - needed


async def wait_until_full(spaces: Collection[Space]) -> AlmostFull:
    """Watch the spaces during a copy, and return the error as soon as one of them is almost full."""
    while True:
        interval = _MAX_INTERVAL
        for space in spaces:
            try:
                spare = await asyncio.to_thread(require_space, space)
            except AlmostFull as error:
                return error
            if spare is not None:
                interval = min(interval, spare / _MAX_WRITE_RATE)
        await asyncio.sleep(max(interval, _MIN_INTERVAL))
