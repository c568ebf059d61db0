"""Tests that the concurrent calls of one asynchronous client travel together, and keep their own deadlines."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Callable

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


@pytest.fixture
async def unanswered() -> AsyncIterator[tuple[AsyncConnection, socket.socket]]:
    """Yield a connection, and the socket of a daemon that hangs."""
    ours, theirs = socket.socketpair()
    with theirs:
        theirs.setblocking(False)
        connection = AsyncConnection(ours, *await asyncio.open_unix_connection(sock=ours))
        yield connection, theirs
        connection._writer.transport.abort()
        await connection.close()


def call(connection: AsyncConnection, seconds: float, data: bytes = b"") -> asyncio.Task[object]:
    return asyncio.create_task(connection.exchange("fs_put", {"data": data}, time.monotonic() + seconds))


async def test_each_call_ends_at_its_own_deadline(unanswered: tuple[AsyncConnection, socket.socket]) -> None:
    connection, _ = unanswered
    patient, second, first = (call(connection, seconds) for seconds in (60, 0.05, 0.01))
    for hasty in (first, second):
        await asyncio.wait([hasty], timeout=10)
        assert isinstance(hasty.exception(), TimeoutError)
    assert not patient.done()
    await connection.close()
    with pytest.raises(ConnectionResetError):
        await patient


async def test_a_daemon_that_hangs_costs_bounded_memory(unanswered: tuple[AsyncConnection, socket.socket]) -> None:
    connection, _ = unanswered
    for _ in range(20):
        with pytest.raises(TimeoutError):
            await call(connection, 0.002, bytes(500_000))
    assert connection._writer.transport.get_write_buffer_size() < 2_000_000


async def test_calls_that_wait_for_room_keep_their_order(unanswered: tuple[AsyncConnection, socket.socket]) -> None:
    connection, daemon = unanswered
    marks = [b"<%02d>" % number for number in range(40)]
    calls = [call(connection, 60, bytes(500_000) + mark) for mark in marks[:5]]
    received = bytearray()
    while not all(mark in received for mark in marks):
        received += await asyncio.get_running_loop().sock_recv(daemon, 100_000)
        calls += [call(connection, 60, mark) for mark in marks[len(calls) :][:1]]
    assert sorted(marks, key=received.index) == marks
    await connection.close()
    await asyncio.gather(*calls, return_exceptions=True)
