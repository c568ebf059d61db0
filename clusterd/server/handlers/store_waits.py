"""Waits for the store to reopen after a membership change, and for barriers that confirm reads."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import count

from cfs.events import ReadFailed, ReadReady
from clusterd.server.handlers.context import HandlerContext
from transport.errors import NoQuorum
from transport.io.waiters import Waiters

REOPEN_TIMEOUT = 0.5
"""Seconds that a write waits for a closed store, unless the store is known to be reopening (`Replica.is_reopening`).
Other refusals must reach the client within 1 s."""


class Reopening:
    """Lets writes wait while a quorate node's store reopens.

    After a membership change, the store is closed for a few milliseconds, until the members have the new epoch on disk.
    It takes longer if they have to wait for the arbiter, or for a member that has returned.

    changed: called whenever the tree state that clients see (`Mark`) may have changed, such as whether it is writable.
    """

    def __init__(self, context: HandlerContext, changed: Callable[[], None]) -> None:
        self._context = context
        self._loop = context.loop
        self._changed = changed
        self._waiting: Waiters[None, bool] = Waiters(context.loop)
        self._closed_at: float | None = None  # None while the store accepts writes

    def on_store_status(self) -> None:
        """Check whether the store accepts writes. Must be called whenever its status has changed."""
        usable = self._context.node.replica.write_refusal() is None
        if usable:
            self._closed_at = None
        elif self._closed_at is None:
            self._closed_at = self._loop.time()
            self._loop.call_later(REOPEN_TIMEOUT, self._check_again, self._closed_at)
        self._changed()
        if usable:
            self.release(True)

    def _check_again(self, closed_at: float) -> None:
        """Report that `expected` may have changed, and repeat that until it has."""
        if closed_at == self._closed_at:
            if self.expected():
                self._loop.call_later(REOPEN_TIMEOUT, self._check_again, closed_at)
            self._changed()

    def release(self, retry: bool) -> None:
        """Wake up all operations that are waiting for the store to reopen.

        retry: whether these operations should be retried.
        """
        self._waiting.resolve(None, retry)

    async def wait(self) -> bool:
        """Wait until the store has reopened. Return True if the operation should be retried.

        Returns False immediately on a node without quorum.
        """
        if not self._context.stays_quorate():
            return False
        released = self._waiting.add(None)
        try:
            await asyncio.wait([released], timeout=REOPEN_TIMEOUT)
            while not released.done() and self.expected():
                await asyncio.wait([released], timeout=REOPEN_TIMEOUT)
            return released.done() and released.result()
        finally:
            self._waiting.discard(None, released)

    def expected(self) -> bool:
        """Return True if a write would currently wait for the store instead of being refused."""
        just_closed = self._closed_at is not None and self._loop.time() < self._closed_at + REOPEN_TIMEOUT
        return (just_closed or self._context.views.is_reopening()) and self._context.stays_quorate()


class Barriers:
    """Makes reads linearizable: a read after `confirm` sees every write acknowledged before the call."""

    def __init__(self, context: HandlerContext, reopening: Reopening) -> None:
        self._context = context
        self._reopening = reopening
        self._tokens = count(1)
        self._waiting: Waiters[int, None] = Waiters(context.loop)

    async def confirm(self) -> None:
        """Wait until a new read barrier is confirmed, so that a following read is linearizable.

        Raises NoQuorum if the barrier cannot be confirmed.
        """
        try:
            await self._confirm_once()
        except NoQuorum:
            if not await self._reopening.wait():
                raise
            await self._confirm_once()

    async def _confirm_once(self) -> None:
        token, context = next(self._tokens), self._context
        await self._waiting.wait(token, lambda: context.driver.call_core(context.node.start_read, token))

    def on_barrier(self, event: ReadReady | ReadFailed) -> None:
        if isinstance(event, ReadReady):
            self._waiting.resolve(event.token, None)
        else:
            self._waiting.fail(event.token, NoQuorum(f"the read cannot be confirmed: {event.reason}"))
