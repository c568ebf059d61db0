"""Runs blocking work on a storage that may hang, such as NFS without its server.

A thread cannot be interrupted, so a thread that hangs is abandoned. Until it returns, its storage gets no new work.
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
BRIEF = 20.0
"""Seconds without a sign of life after which a query is abandoned, or a step of an operation that is ending."""
LONG = 120.0
"""Seconds without a sign of life after which any other step of an operation is abandoned."""
_POLL = 1.0  # seconds between two checks of a thread


class StorageWork:
    """The threads of one node that use a storage."""

    def __init__(self) -> None:
        self._abandoned: dict[asyncio.Future[Any], str] = {}  # thread -> the name of its storage

    def list_hanging(self) -> list[str]:
        """Return the names of the storages on which an abandoned thread is still waiting."""
        return sorted(set(self._abandoned.values()))

    async def ask(self, storage: Storage, work: Callable[[], _T]) -> _T:
        """Run a short query in a thread, and return its result. Raises Unavailable if the storage hangs."""
        return await self.run(storage, None, "", lambda _: work())

    async def step(self, storage: Storage, activity: Activity, text: str, work: Callable[[], _T]) -> _T:
        """Do the same as `run`, for work that gives no signs of life."""
        return await self.run(storage, activity, text, lambda _: work())

    async def run(
        self, storage: Storage, activity: Activity | None, text: str, work: Callable[[Callable[[str], None]], _T]
    ) -> _T:
        """Run a step of an operation in a thread, and return its result. Raises Unavailable if the storage hangs.

        text: what to report as the operation's progress.
        work: is passed a function that it must call regularly, as a sign of life, with a text that says how far it
              is. That function raises an error if the work has been abandoned or the operation has been aborted.
        """
        hint = f"check {storage.location} and its server"
        not_responding = Unavailable(f"storage {storage.name} is not responding", hint)
        alive_at = time.monotonic()
        progress = text

        def report_alive(state: str) -> None:
            nonlocal alive_at, progress
            progress = f"{text}: {state}"
            alive_at = time.monotonic()
            if thread in self._abandoned:
                raise not_responding
            if activity:
                activity.check()

        if storage.name in self._abandoned.values():
            raise not_responding

        thread = asyncio.ensure_future(asyncio.to_thread(work, report_alive))
        while True:
            finished, _ = await asyncio.wait([thread], timeout=_POLL)
            if finished:
                return thread.result()

            timeout = LONG if activity and not activity.is_ending else BRIEF
            if time.monotonic() > alive_at + timeout:
                self._abandoned[thread] = storage.name
                thread.add_done_callback(self._forget)
                raise not_responding
            if activity:
                await activity.progress(progress)

    def _forget(self, thread: asyncio.Future[Any]) -> None:
        """Forget an abandoned thread that has returned at last."""
        del self._abandoned[thread]
        if not thread.cancelled():
            thread.exception()  # otherwise, asyncio logs that the exception was never retrieved
