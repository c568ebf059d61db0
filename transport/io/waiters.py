"""Lets coroutines wait for results that are identified by a key."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)
Result = TypeVar("Result")


class Waiters(Generic[Key, Result]):
    """Passes each result to all coroutines waiting for its key. If there are none, the result is dropped."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._futures: dict[Key, list[asyncio.Future[Result]]] = {}

    async def wait(self, key: Key, start: Callable[[], object] = lambda: None, timeout: float | None = None) -> Result:
        """Call `start`, then wait for the result for `key` and return it.

        timeout: in seconds; None waits indefinitely.

        Raises TimeoutError if the timeout expires. Also raises any exception from `start`, or the error that was passed
        to `fail` or `fail_all`.
        """
        future = self.add(key)
        try:
            start()
            async with asyncio.timeout(timeout):
                return await future
        finally:
            self.discard(key, future)

    def add(self, key: Key) -> asyncio.Future[Result]:
        """Return a future for the result. The caller must pass the future to `discard` when it stops waiting."""
        future: asyncio.Future[Result] = self._loop.create_future()
        self._futures.setdefault(key, []).append(future)
        return future

    def discard(self, key: Key, future: asyncio.Future[Result]) -> None:
        """Remove a future, even if it has no result yet."""
        futures = self._futures.get(key, [])
        if future in futures:
            futures.remove(future)
            if not futures:
                del self._futures[key]

    def resolve(self, key: Key, result: Result) -> None:
        for future in self._futures.pop(key, ()):
            if not future.done():
                future.set_result(result)

    def fail(self, key: Key, error: Exception) -> None:
        for future in self._futures.pop(key, ()):
            if not future.done():
                future.set_exception(error)

    def fail_all(self, error: Exception) -> None:
        for key in list(self._futures):
            self.fail(key, error)
