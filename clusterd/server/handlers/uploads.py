"""Limits the number of large files that this node uploads to the store at once. Further files wait in a queue.

The store can stage only a limited number of uploads. Beyond that limit, it drops the least recently used one
(cfs/tree/staging.py). Each node therefore stays within its share of the limit, so that active uploads do not displace
each other. Waiting files are held in memory, so their total size is limited too.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from cfs.limits import MIB
from transport.errors import QueueFull, Refused

WAITING_BYTES = 64 * MIB


class Share(NamedTuple):
    """The total size in bytes and the number of uploads that one node may run at once.

    An upload may exceed this share only while it is the node's only one.
    """

    size: int
    uploads: int


class _Waiting(NamedTuple):
    size: int
    started: asyncio.Future[None]


class Uploads:
    """Schedules the uploads of one node.

    share:         returns this node's current share.
    waiting_bytes: limit on the total size of waiting files.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, share: Callable[[], Share], waiting_bytes: int = WAITING_BYTES
    ) -> None:
        self._loop = loop
        self._share = share
        self._limit = waiting_bytes
        self._queue: deque[_Waiting] = deque()
        self._waiting_size = 0  # bytes of waiting files
        self._size = 0  # bytes of active uploads
        self._count = 0

    async def enter(self, size: int) -> None:
        """Wait until an upload of `size` bytes may start. The caller must call `leave` when the upload has ended.

        Uploads start in order of arrival. Raises QueueFull, or the error passed to `refuse`. After an error, `leave`
        must not be called.
        """
        if not self._queue and self._fits(size):
            self._start(size)
            return
        if self._waiting_size + size > self._limit:
            text = f"{len(self._queue)} uploads with a total of {self._waiting_size} bytes are already waiting"
            raise QueueFull(f"{text}: try again later")
        waiting = _Waiting(size, self._loop.create_future())
        self._queue.append(waiting)
        self._waiting_size += size
        try:
            await waiting.started
        except BaseException:
            if waiting in self._queue:
                self._queue.remove(waiting)
                self._waiting_size -= size
                self._start_next()
            elif not waiting.started.cancelled() and waiting.started.exception() is None:
                self.leave(size)  # cancelled just after the upload was allowed to start
            raise

    def leave(self, size: int) -> None:
        """Release the share of an upload that has ended, successfully or not."""
        self._size -= size
        self._count -= 1
        self._start_next()

    def refuse(self, error: Refused) -> None:
        """Fail all waiting uploads with this error."""
        while self._queue:
            waiting = self._queue.popleft()
            self._waiting_size -= waiting.size
            if not waiting.started.done():
                waiting.started.set_exception(error)

    def _fits(self, size: int) -> bool:
        share = self._share()
        return not self._count or (self._count < share.uploads and self._size + size <= share.size)

    def _start(self, size: int) -> None:
        self._size += size
        self._count += 1

    def _start_next(self) -> None:
        while self._queue and self._fits(self._queue[0].size):
            waiting = self._queue.popleft()
            self._waiting_size -= waiting.size
            if not waiting.started.done():
                self._start(waiting.size)
                waiting.started.set_result(None)
