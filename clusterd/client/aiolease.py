"""Provides leases for the asynchronous client. lease.py is the blocking counterpart.

async with cluster.lease("backup") as lease:
    work = asyncio.create_task(...)
    await asyncio.wait({work, asyncio.create_task(lease.lost())}, return_when=asyncio.FIRST_COMPLETED)
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

from clusterd.client.errors import Failed, NoDaemon
from clusterd.client.lease import DAEMON_GONE, Grant, wait_timeout

if TYPE_CHECKING:
    from clusterd.client.aio import AsyncClient


class AsyncLease(Grant):
    """A lease of the asynchronous client, held in an `async with` block."""

    def __init__(self, client: AsyncClient, name: str, text: str, wait: float | None) -> None:
        super().__init__(name)
        self._client = client
        self._wait = wait
        self._arguments = {"name": name, "text": text, "wait": wait != 0}
        self._held = asyncio.Event()
        self._following: asyncio.Task[str] | None = None

    async def __aenter__(self) -> AsyncLease:
        self.token = self.before = 0
        self._held.clear()
        following = self._following = asyncio.create_task(self._follow())
        held = asyncio.create_task(self._held.wait())
        try:
            await asyncio.wait((following, held), timeout=wait_timeout(self._wait), return_when=asyncio.FIRST_COMPLETED)
            if self.token:
                return self
            if following.done():
                raise Failed(f"lease {self.name}: {following.result()}")
            raise self.timed_out(wait_timeout(self._wait) or 0)
        except BaseException:
            await self.release()
            raise
        finally:
            held.cancel()

    async def __aexit__(self, *_: object) -> None:
        await self.release()

    async def _follow(self) -> str:
        """Watch the lease until it ends. Return the reason."""
        try:
            async with contextlib.aclosing(self._client._stream("lease", self._arguments, farewell=True)) as events:
                async for event in events:
                    if lost := self.on_event(event):
                        return lost
                    if self.token:
                        self._held.set()
        except NoDaemon:
            if not self.token:
                raise
        return DAEMON_GONE

    async def lost(self) -> str:
        """Wait until the lease is lost. Return the reason. Raises CancelledError if `release` is called meanwhile."""
        if self._following is None:
            return "the lease was released"
        return await asyncio.shield(self._following)

    async def release(self) -> None:
        """Release the lease, or leave the queue for it."""
        following, self._following = self._following, None
        if following is not None:
            following.cancel()
            await asyncio.wait((following,))
