"""Runs blocking work on a storage that may hang, such as NFS without its server.

A thread cannot be interrupted, so it is left behind. No other one follows it until it has returned.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Any, TypeVar

from guests.config.storage import Storage
from guests.qemu.volumes import Unavailable
from guests.service.activity import Activity

_T = TypeVar("_T")
BRIEF, LONG = 20.0, 120.0
"""Seconds without a sign of life after which a query, and a step of an operation, are given up."""


class StorageWork:
    """The threads of one node that use a storage."""

    def __init__(self) -> None:
        self._left: dict[asyncio.Future[Any], str] = {}  # with the name of the storage

    def list_hanging(self) -> list[str]:
        """Return the names of the storages that have not finished some work that was given up."""
        return sorted(set(self._left.values()))

    async def ask(self, storage: Storage, work: Callable[[], _T]) -> _T:
        """Run a short query. Raises Unavailable if the storage hangs."""
        return await self.run(storage, None, "", lambda _: work())

    async def step(self, storage: Storage, activity: Activity, text: str, work: Callable[[], _T]) -> _T:
        """Do the same as `run`, for work that gives no signs of life."""
        return await self.run(storage, activity, text, lambda _: work())

    async def run(
        self, storage: Storage, activity: Activity | None, text: str, work: Callable[[Callable[[], None]], _T]
    ) -> _T:
        """Run a step of an operation, and report `text` as its progress. Raises Unavailable if the storage hangs.

        work: its argument is a function to call now and then, as a sign of life. That raises an error to abort.
        """
        hint = f"check {storage.location} and its server"
        failure, alive = Unavailable(f"storage {storage.name} is not responding", hint), time.monotonic()

        def check() -> None:
            nonlocal alive
            alive = time.monotonic()
            if running in self._left:
                raise failure
            if activity:
                activity.check()

        if storage.name in self._left.values():
            raise failure
        running = asyncio.ensure_future(asyncio.to_thread(work, check))
        while not (await asyncio.wait([running], timeout=1.0))[0]:
            if time.monotonic() > alive + (LONG if activity and not activity.is_ending else BRIEF):
                self._left[running] = storage.name
                running.add_done_callback(lambda done: (self._left.pop(done), done.cancelled() or done.exception()))
                raise failure
            if activity:
                await activity.progress(text)
        return running.result()
