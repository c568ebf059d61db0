"""Notifies open pages within a second after something has changed in the cluster.

One task watches the daemon on behalf of all browsers. A page receives no content, only a counter that increases with
each change. The page then requests its changed parts with its user's permissions.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable

from starlette.responses import StreamingResponse

from clusterd.client import AsyncClient, ClientError

MIN_INTERVAL = 1.0
"""Minimum number of seconds between two notifications."""
FIGURES = 5.0
"""Seconds after which pages are notified even without an event, because latencies and loads change all the time."""
_RETRY = 1.0
_LIFETIME = 600.0  # then the browser connects again


class Changes:
    """Counts the changes in the cluster."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._number = 0
        self._changed = asyncio.Condition()

    async def follow(self) -> None:
        """Watch the daemon for changes until cancelled. A stop or start of the daemon also counts as a change."""
        while True:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._follow_events())
                group.create_task(self._follow_files())
                group.create_task(self._follow_figures())

    async def _follow_events(self) -> None:
        while True:
            with contextlib.suppress(ClientError):
                async for _ in self._client.events():
                    await self.notify()
            await self.notify()
            await asyncio.sleep(_RETRY)

    async def _follow_files(self) -> None:
        while True:
            with contextlib.suppress(ClientError):
                async for _ in self._client.watch(reconnect=False):
                    await self.notify()
            await asyncio.sleep(_RETRY)

    async def _follow_figures(self) -> None:
        while True:
            await asyncio.sleep(FIGURES)
            await self.notify()

    async def notify(self) -> None:
        """Count a change, so that open pages request their changed parts."""
        async with self._changed:
            self._number += 1
            self._changed.notify_all()

    async def numbers(self) -> AsyncIterator[int]:
        """Yield the change counter now and whenever it increases, but at most once per MIN_INTERVAL."""
        seen = -1
        while True:
            async with self._changed:
                while self._number == seen:
                    await self._changed.wait()
                seen = self._number
            yield seen
            await asyncio.sleep(MIN_INTERVAL)


def stream(changes: Changes, wait_until_revoked: Callable[[], Awaitable[object]]) -> StreamingResponse:
    """Return a response that streams the change counter as server-sent events until the user's session ends."""

    async def events() -> AsyncIterator[str]:
        revoked = asyncio.ensure_future(wait_until_revoked())
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_LIFETIME):
                    async for number in changes.numbers():  # at least every FIGURES seconds
                        if revoked.done():
                            revoked.result()
                            return
                        yield f"data: {number}\n\n"
        finally:
            revoked.cancel()

    return StreamingResponse(events(), media_type="text/event-stream", headers={"cache-control": "no-store"})
