"""Tests the choice of the address on which a node transfers guests, and who can reach its ports."""

from __future__ import annotations

import asyncio
import select
import socket
from types import SimpleNamespace
from typing import Any

import pytest

from guests.service.transfer import connections
from guests.service.transfer.connections import own_address


@pytest.mark.parametrize(
    ("listed", "bound", "expected"),
    [("10.0.0.1", None, "10.0.0.1"), ("hp1.lan", "10.0.0.1:5405", "10.0.0.1"), ("hp1", "[fd00::1]:5405", "fd00::1")],
)
async def test_a_host_name_is_replaced_by_the_daemons_address(listed: str, bound: str | None, expected: str) -> None:
    async def links() -> Any:
        return {"links": [{"link": 1, "local": "10.0.1.1:5406"}, {"link": 0, "local": bound}]}

    host: Any = SimpleNamespace(cluster=SimpleNamespace(links=links))
    me: Any = {"name": "hp1", "addresses": [listed, "10.0.1.1"]}
    assert await own_address(host, me, "") == expected


def is_answered(connection: socket.socket, listener: socket.socket) -> bool:
    """Return True if a connection gets through. On loopback, the kernel completes it within `connect`."""
    connection.setblocking(False)
    connection.connect_ex(listener.getsockname())
    return bool(select.select([], [connection], [], 0.02)[1])


@pytest.mark.system
@pytest.mark.needs("root")  # some kernels let only root filter a TCP socket
@pytest.mark.parametrize(
    ("source", "stranger"), [("127.0.0.2", "127.0.0.3"), ("127.0.0.2", "127.0.0.2"), ("::1", "::1")]
)
def test_a_port_answers_only_the_source(source: str, stranger: str) -> None:
    with (
        connections.reserve(source, 2) as reserved,
        connections.reserve(stranger, 1) as (other,),
        connections.listen(source, source, connections.ports_of(reserved)) as listener,
    ):
        assert not is_answered(other, listener)
        assert all(is_answered(one, listener) for one in reserved)


def test_every_port_is_filtered(monkeypatch: pytest.MonkeyPatch) -> None:
    filtered: list[object] = []
    monkeypatch.setattr(connections, "accept_only", lambda *given: filtered.append(given))
    with connections.listen("127.0.0.1", "127.0.0.2", [7]) as listener:
        assert filtered == [(listener, "127.0.0.2", [7])]


async def test_silent_and_wrong_connections_do_not_delay_the_one_with_the_token() -> None:
    """They reach the port where the kernel lets only root filter a socket. Only the newest of them are kept."""
    with (
        connections.reserve("127.0.0.1", 100) as reserved,
        connections.listen("127.0.0.1", "127.0.0.1", connections.ports_of(reserved)) as listener,
    ):
        port = listener.getsockname()[1]
        accepting = asyncio.create_task(connections.accept_memory(listener, b"key", lambda: None))
        for one in reserved[:-2]:
            await connections.connect(one, "127.0.0.1", port)
        async with asyncio.timeout(connections.CONNECTION_TIMEOUT / 2):
            assert await asyncio.get_running_loop().sock_recv(reserved[0], 1) == b""
            await connections.connect(reserved[-2], "127.0.0.1", port, b"wrong")
            await connections.connect(reserved[-1], "127.0.0.1", port, b"key")
            with await accepting as accepted:
                assert accepted.getpeername() == reserved[-1].getsockname()
