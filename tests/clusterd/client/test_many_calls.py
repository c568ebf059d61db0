"""Tests that the concurrent calls of one asynchronous client travel together."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from clusterd.client import AsyncClient
from clusterd.client.aioconnection import AsyncConnection
from tests.clusterd.conftest import ServedNode


async def test_writers_do_not_queue_behind_each_other(
    serve: Callable[..., ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Calls that once queue for a lock of the client would pass it in single file for as long as they keep coming."""
    sizes, flush = list[int](), AsyncConnection._flush
    monkeypatch.setattr(AsyncConnection, "_flush", lambda self: (sizes.append(len(self._unsent)), flush(self)))
    async with AsyncClient(serve().path) as client:
        await client.connect()
        async with client._connecting, client._refreshing, asyncio.timeout(10):
            await asyncio.gather(*(client.put(f"f{number}", b"x") for number in range(20)))
    assert sizes == [1, 19]
