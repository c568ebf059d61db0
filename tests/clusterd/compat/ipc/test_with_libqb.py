"""libqb's own client connects to the server."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.clusterd.compat.ipc.libqb import LibqbClient
from tests.clusterd.compat.ipc.served import ECHO, EVENTS, site
from tests.harness.waiting import wait_until_async

pytestmark = [pytest.mark.system, pytest.mark.needs("libqb")]


async def test_requests_are_answered(tmp_path: Path) -> None:
    def talk(name: str) -> list[bytes]:
        client = LibqbClient(name)
        found = [client.call(ECHO, body)[24:] for body in (b"", b"a", b"word", bytes(50_000), b"end")]
        client.close()
        return found

    async with site(tmp_path) as running:
        assert await asyncio.to_thread(talk, running.service.name) == [b"", b"a", b"word", bytes(50_000), b"end"]
        await wait_until_async(lambda: running.session.closed)


async def test_events_arrive_in_order(tmp_path: Path) -> None:
    """The response announces an event for each byte. More than fit into the ring."""

    def talk(name: str) -> list[bytes]:
        client = LibqbClient(name)
        client.call(EVENTS, bytes(1000))
        found = [client.event()[24:] for _ in range(1000)]
        client.close()
        return found

    async with site(tmp_path) as running:
        assert await asyncio.to_thread(talk, running.service.name) == [bytes(1000)] * 1000
