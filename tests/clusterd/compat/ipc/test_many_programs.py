"""Hundreds of programs connect or end at once: more than the socket to clusterd-compat has room for messages."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import resource
import socket
import struct
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from clusterd.compat.listener import handshake
from clusterd.compat.service import Credentials
from tests.clusterd.compat.ipc.served import Site, site
from tests.harness.waiting import wait_until_async

PROGRAMS = 400
FILES = 10 * PROGRAMS
"""The test has the open files of all three sides."""


@pytest.fixture
async def running(tmp_path: Path) -> AsyncIterator[Site]:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, FILES), hard))
    async with site(tmp_path) as made:
        made.service.max_message = 100
        yield made
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.fixture
def programs(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[socket.socket]]:
    """Yield the sockets of root's programs, which are not connected yet."""
    monkeypatch.setattr(handshake, "credentials_of", lambda _: Credentials(pid=1, uid=0, gid=0))
    monkeypatch.setattr("os.chown", lambda *_: None)
    with contextlib.ExitStack() as opened:
        yield [opened.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(PROGRAMS)]


def connect(sock: socket.socket, running: Site) -> None:
    """Connect and send the first message. Like libqb, do not wait for room in the backlog."""
    sock.setblocking(False)
    sock.connect(b"\0" + running.service.name.encode().ljust(107, b"\0"))
    sock.send(struct.pack("=i4xi4xI4x", -1, 24, 100))


async def read_error(sock: socket.socket) -> int:
    """Return the errno in the answer to the first message, or 0."""
    error: int = struct.unpack_from("=i", await asyncio.get_running_loop().sock_recv(sock, 65536), 16)[0]
    return -error


@pytest.mark.full
async def test_all_programs_that_connect_at_once_are_served(running: Site, programs: list[socket.socket]) -> None:
    for sock in programs:
        connect(sock, running)
    assert [await read_error(sock) for sock in programs] == [0] * PROGRAMS


@pytest.mark.slow
async def test_all_programs_that_waited_for_the_ring_are_served(running: Site, programs: list[socket.socket]) -> None:
    running.service.error = errno.EAGAIN
    for sock in programs:
        connect(sock, running)
        await asyncio.sleep(0)
    running.service.error = 0
    assert [await read_error(sock) for sock in programs] == [0] * PROGRAMS
    await wait_until_async(lambda: len(running.services.connections) == PROGRAMS)


@pytest.mark.slow
async def test_programs_that_end_at_once_do_not_disconnect_others(running: Site, programs: list[socket.socket]) -> None:
    """The remaining one could be Pacemaker. The files of the others are removed."""
    for sock in programs:
        connect(sock, running)
        assert await read_error(sock) == 0
    await wait_until_async(lambda: len(running.services.connections) == PROGRAMS)
    (place,) = Path("/dev/shm").glob(f"clusterd-{running.service.name}-*")
    for sock in programs[1:]:
        sock.close()
    await wait_until_async(lambda: len(list(place.iterdir())) <= 1)
    assert len(running.services.connections) == len(list(place.iterdir())) == 1
