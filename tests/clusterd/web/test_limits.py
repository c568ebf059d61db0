"""Hostile HTTP clients can use only a limited amount of the web service's memory and time."""

from __future__ import annotations

import asyncio
import json
import socket
import struct
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd import __version__
from clusterd.host.sockets import listen
from clusterd.web import limits
from clusterd.web.__main__ import Server
from clusterd.web.app import make_app
from clusterd.web.joining import JoinRoutes
from clusterd.web.limits import MAX_PER_ADDRESS, LimitedSocket
from clusterd.web.tls import Identity
from tests.clusterd.web.test_joining import HP4

HELLO = b"GET /join HTTP/1.1\r\nHost: a\r\n\r\n"
POST = b"POST /join HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n"


class Daemon:
    async def status(self) -> Any:
        return {"cluster": {"name": "prod"}, "node": {"name": "n1"}}

    async def join_back(self, told: dict[str, Any]) -> Any:
        return told

    async def join_check(self, told: dict[str, Any]) -> Any:
        return {"from": told["address"]}

    join = join_measure = join_back


@asynccontextmanager
async def served(identity: Any) -> AsyncIterator[int]:
    """Run a server and yield its port."""
    listening = LimitedSocket(listen("127.0.0.1", 0))
    routes = JoinRoutes(Daemon(), listening.admit).routes  # type: ignore[arg-type]
    server = Server(make_app([*routes], lambda name: False), identity)
    serving = asyncio.create_task(server.serve([listening]))
    try:
        yield listening.getsockname()[1]
    finally:
        server.stop()
        await serving


@pytest.fixture
async def port(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[int]:
    """Run a server without TLS and with short timeouts."""
    monkeypatch.setattr(limits, "REQUEST_TIMEOUT", 0.2)
    async with served(SimpleNamespace(context=None)) as port:
        yield port


async def exchange(port: int, *pieces: bytes) -> bytes:
    """Send the pieces, and return everything received until the connection is closed."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        for piece in pieces:
            writer.write(piece)
            await writer.drain()
        return await asyncio.wait_for(reader.read(), 5)
    except ConnectionError:
        return b""
    finally:
        writer.close()


@pytest.mark.parametrize("beginning", [b"", b"GET /join HT", b"GET /join HTTP/1.1\r\nX: ", POST % 100])
async def test_a_request_must_be_complete_in_time(port: int, beginning: bytes):
    """The time for a request does not start again with each byte, nor with its body."""

    async def trickle() -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(beginning)
        try:
            while not reader.at_eof():
                writer.write(b"x" if beginning else b"")
                with suppress(TimeoutError):
                    return await asyncio.wait_for(reader.read(), 0.01)
        except ConnectionError:
            return b""
        finally:
            writer.close()
        return b""

    assert await asyncio.wait_for(trickle(), 5) == b""


async def test_a_connection_ends_after_one_request(port: int):
    """A client cannot keep a connection after its response."""
    assert (await exchange(port, HELLO)).startswith(b"HTTP/1.1 200")


async def test_an_oversized_body_is_refused(port: int):
    """An oversized body is refused with a message."""
    assert b"larger than 65536 bytes" in await exchange(port, POST % (1 << 30), b"x" * 70_000)


@pytest.mark.parametrize(("path", "status"), [(b"/api2/json", b"404"), (b"/join/check", b"405")])
async def test_people_get_a_description(port: int, path: bytes, status: bytes):
    """A browser shows what the service is for. The text contains no version."""
    answer = await exchange(port, b"GET %s HTTP/1.1\r\nHost: a\r\n\r\n" % path)
    assert answer.startswith(b"HTTP/1.1 " + status)
    assert b"This is clusterd-web" in answer and b"clusterctl node invite" in answer
    assert __version__.encode() not in answer


async def test_request_cannot_set_the_clients_address(port: int):
    """Neither headers nor the request body can change the client's address, by which wrong passwords are counted."""
    body = json.dumps({**HP4, "address": "10.9.9.9"}).encode()
    head = (
        (POST % len(body))
        .replace(b"/join", b"/join/check")
        .replace(b"\r\n\r\n", b"\r\nX-Forwarded-For: 10.9.9.9\r\nForwarded: for=10.9.9.9\r\n\r\n")
    )
    assert b'{"from":"127.0.0.1"}' in await exchange(port, head, body)


async def test_endless_headers(port: int):
    """Headers larger than 16 KiB are refused."""
    assert not (await exchange(port, b"GET /join HTTP/1.1\r\n", b"X: " + b"y" * 100_000)).startswith(b"HTTP/1.1 2")


async def test_many_connections_of_one():
    """If an address has too many connections, its oldest one is closed, even if the client never starts TLS."""
    async with served(Identity()) as port:
        opened = [await asyncio.open_connection("127.0.0.1", port) for _ in range(limits.MAX_PER_ADDRESS + 3)]
        for reader, _ in opened[:3]:
            assert await asyncio.wait_for(reader.read(), 5) == b""
        assert not any(reader.at_eof() for reader, _ in opened[3:])
        for _, writer in opened:
            writer.close()


class Crowd:
    """Connections from any addresses to a socket with few places."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(limits, "MAX_CONNECTIONS", 10)
        monkeypatch.setattr(socket.socket, "accept", lambda _: self._next)
        self.listening = LimitedSocket(socket.socket())
        self._ends: list[tuple[str, socket.socket, socket.socket]] = []

    def connect(self, *addresses: str) -> None:
        for address in addresses:
            server, client = socket.socketpair()
            self._next = server, (address, 4000)
            self.listening.accept()
            self._ends.append((address, server, client))

    def connected(self) -> list[str]:
        """Return the addresses whose connections are still open."""
        return [address for address, _, client in self._ends if _is_open(client)]

    def close(self) -> None:
        for one in (self.listening, *(end for _, *ends in self._ends for end in ends)):
            one.close()


def _is_open(client: socket.socket) -> bool:
    client.setblocking(False)
    try:
        return client.recv(1) != b""
    except BlockingIOError:
        return True


@pytest.fixture
def crowd(monkeypatch: pytest.MonkeyPatch) -> Iterator[Crowd]:
    made = Crowd(monkeypatch)
    yield made
    made.close()


@pytest.mark.parametrize(
    ("honest", "others"),
    [
        ("10.0.0.4", [f"10.0.1.{number}" for number in range(50)]),
        ("10.0.0.4", ["10.0.0.66", "10.0.0.67"] * 25),
        ("fd00::4", [f"fd00:0:0:{number:x}::66" for number in range(1, 50)]),
        ("fd00:1::4", [f"fd00:0:0:{number:x}::66" for number in range(50)]),
    ],
    ids=["another network", "the same network", "IPv6, the same network", "IPv6, another network"],
)
def test_a_host_with_many_addresses_replaces_its_own_connections(crowd: Crowd, honest: str, others: list[str]):
    """A new connection finds a place, and it keeps it while one host with many addresses opens others."""
    crowd.connect(*others)
    crowd.connect(honest)
    crowd.connect(*others[:9])
    assert honest in crowd.connected() and len(crowd.connected()) == 10


def test_a_host_with_a_valid_secret_keeps_its_place(crowd: Crowd):
    """Strangers cannot interrupt a join, not even from as many addresses as there are places."""
    crowd.listening.admit("::ffff:10.0.0.4")
    crowd.connect("10.0.0.4", *(f"10.{number}.0.1" for number in range(100)))
    assert crowd.connected()[0] == "10.0.0.4"


def test_connections_that_the_client_has_reset_replace_no_others():
    """Other nodes measure the network with many short connections, also while this process is busy."""
    with LimitedSocket(listen("127.0.0.1", 0)) as listening, socket.create_connection(listening.getsockname()) as kept:
        accepted = [listening.accept()]
        for _ in range(MAX_PER_ADDRESS + 5):
            with socket.create_connection(listening.getsockname()) as short:
                short.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        accepted += [listening.accept() for _ in range(MAX_PER_ADDRESS + 5)]
        kept.setblocking(False)
        with pytest.raises(BlockingIOError):  # it is still open
            kept.recv(1)
        for one, _ in accepted:
            one.close()
