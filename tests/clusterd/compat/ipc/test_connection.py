"""Programs are served in order and within limits, whatever they do. libqb is their client."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
import socket
import struct
import time
from collections.abc import Callable
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest

from clusterd.auth.credentials import Peer
from clusterd.compat.ipc import connection, server
from clusterd.compat.ipc.listener_protocol import Kind, Request, private_socket
from clusterd.compat.listener import handshake
from clusterd.compat.service import Credentials
from tests.clusterd.compat.ipc.libqb import LibqbClient
from tests.clusterd.compat.ipc.served import DISCONNECT, ECHO, EVENTS, FAIL, IGNORE, POSTPONE, Site, site
from tests.harness.processes import ROOT
from tests.harness.waiting import wait_until_async

pytestmark = [pytest.mark.system, pytest.mark.needs("libqb")]


async def in_thread(function: Callable[..., Any], *arguments: Any) -> Any:
    return await asyncio.to_thread(function, *arguments)


async def connect(running: Site) -> LibqbClient:
    client: LibqbClient = await in_thread(LibqbClient, running.service.name)
    return client


async def test_postponed_request_is_repeated_before_others(tmp_path: Path) -> None:
    async with site(tmp_path) as running:
        client = await connect(running)
        for ident in (POSTPONE, IGNORE, IGNORE):
            client.send(ident)
        await wait_until_async(lambda: running.services.connections)
        session = running.session
        await asyncio.sleep(0.01)
        assert session.received == []
        session.postpone = False
        session.client.resume()
        await wait_until_async(lambda: len(session.received) == 3)
        assert [message[0] for message in session.received] == [POSTPONE, IGNORE, IGNORE]
        client.close()


async def test_only_calls_in_a_row_are_polled_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Polling serves the next calls, and ends when the program pauses. Only the source's clock can be replaced."""
    now = [1.0]
    source = ModuleType(connection.__name__)
    exec((ROOT / "clusterd/compat/ipc/connection.py").read_text(), vars(source))
    vars(source).update(POLL=0.0001, time=SimpleNamespace(monotonic=lambda: now[0], time=time.time))
    monkeypatch.setattr(server, "Connection", source.Connection)
    async with site(tmp_path) as running:
        client = await connect(running)

        async def call_and_check() -> bool:
            served = len(running.session.received)
            client.send(ECHO)
            await wait_until_async(lambda: len(running.session.received) > served)
            return next(iter(running.services.connections))._polling

        await wait_until_async(lambda: running.services.connections)
        assert [await call_and_check() for _ in range(3)] == [False, True, True]
        now[0] += 2 * source.POLL
        await wait_until_async(lambda: not next(iter(running.services.connections))._polling)
        assert not await call_and_check()
        client.close()


async def test_full_request_ring_makes_the_program_try_again(tmp_path: Path) -> None:
    """The server stops reading while a request is postponed, and later receives each accepted request once."""
    async with site(tmp_path) as running:
        client = await connect(running)

        def fill() -> int:
            sent = 0
            client.send(POSTPONE)
            while True:
                try:
                    client.send(IGNORE, struct.pack("=I", sent) + bytes(1000))
                except BlockingIOError:
                    return sent
                sent += 1

        sent = await in_thread(fill)
        assert sent > 50
        session = running.session
        session.postpone = False
        session.client.resume()
        await wait_until_async(lambda: len(session.received) == sent + 1)
        assert [struct.unpack_from("=I", one, 16)[0] for one in session.received[1:]] == list(range(sent))
        client.close()


async def test_program_that_does_not_read_is_disconnected(tmp_path: Path) -> None:
    async with site(tmp_path) as running:
        client, other = await connect(running), await connect(running)
        await in_thread(client.call, EVENTS, bytes(math.isqrt(2 * connection.MAX_QUEUED)))  # that many, that long
        await wait_until_async(lambda: running.session.closed or running.service.sessions[0].closed)
        assert "does not read its events" in running.services.refusals[-1].reason
        assert (await in_thread(other.call, ECHO, b"still served"))[24:] == b"still served"
        client.close()
        other.close()


@pytest.mark.parametrize(("request_id", "reason"), [(FAIL, "internal error"), (DISCONNECT, "it wanted to")])
async def test_reason_of_a_disconnection_is_stored_and_logged(tmp_path: Path, request_id: int, reason: str) -> None:
    """A bug in a service affects only the program that triggers it."""
    async with site(tmp_path) as running:
        client, other = await connect(running), await connect(running)
        await in_thread(client.send, request_id)
        await wait_until_async(lambda: running.services.refusals)
        refusal = running.services.refusals[0]
        assert (refusal.service, refusal.credentials.pid) == (running.service.name, os.getpid())
        assert reason in refusal.reason
        assert any(reason in line for line in running.log.lines)
        assert (await in_thread(other.call, ECHO, b"x"))[24:] == b"x"
        assert list(running.services.closed.values()) == [1]
        client.close()
        other.close()


@pytest.mark.parametrize("method", ["check_access", "connect"])
async def test_bug_while_a_program_connects_affects_only_this_program(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    async with site(tmp_path) as running:
        other = await connect(running)
        with monkeypatch.context() as broken:
            broken.setattr(running.service, method, lambda _: 1 // 0)
            with pytest.raises(OSError):  # which one depends on how far the library has come
                client = await connect(running)
                await in_thread(client.call, ECHO)
        assert (await in_thread(other.call, ECHO, b"x"))[24:] == b"x"
        other.close()


async def test_program_is_refused_if_the_daemon_has_too_many_open_files(tmp_path: Path) -> None:
    """The kernel then passes only some of the files. The other programs stay connected."""
    async with site(tmp_path) as running:
        other = await connect(running)
        request = Request(Kind.SERVE, 99, Credentials(1, 0, 0), running.service.name, "program")
        running.link.serve(request, [0, 1])
        await wait_until_async(lambda: running.services.refusals)
        assert running.services.refusals[0].reason == "refused: clusterd has too many open files"
        assert (await in_thread(other.call, ECHO, b"x"))[24:] == b"x"
        other.close()


async def test_repeated_refusal_is_logged_once(tmp_path: Path) -> None:
    async with site(tmp_path) as running:
        running.service.error = errno.EACCES
        for _ in range(3):
            with pytest.raises(PermissionError):
                await connect(running)
        assert len(running.services.refusals) == 3
        lines = [line for line in running.log.lines if "refused" in line]
        assert len(lines) == 1
        assert f"pid {os.getpid()}" in lines[0]
        assert lines[0].endswith("refused: no permission {}")


async def test_too_many_programs_are_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "MAX_CONNECTIONS", 1)
    async with site(tmp_path) as running:
        client = await connect(running)
        with pytest.raises(OSError, match="Too many open files"):
            await connect(running)
        client.close()
        await wait_until_async(lambda: not running.services.connections)
        (await connect(running)).close()


@pytest.mark.system
@pytest.mark.needs("root")
async def test_one_user_cannot_use_all_connections(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise, Proxmox VE's web server could keep Pacemaker from connecting."""
    monkeypatch.setattr(server, "MAX_OF_USER", 1)
    async with site(tmp_path) as running:
        with monkeypatch.context() as other_user:
            other_user.setattr(handshake, "credentials_of", lambda _: Credentials(pid=1, uid=1000, gid=1000))
            clients = [await connect(running)]
            with pytest.raises(OSError, match="Too many open files"):
                await connect(running)
        clients += [await connect(running), await connect(running)]
        for client in clients:
            client.close()


async def test_a_user_cannot_fill_the_log(tmp_path: Path) -> None:
    """Its refused programs can change their names."""
    async with site(tmp_path) as running:
        for number in range(100):
            program = Credentials(pid=number, uid=1000, gid=1000)
            running.server.report(Request(Kind.CHECK, 1, program, "cpg", f"name {number}"), "refused", "no rights")
        assert len(running.log.lines) < 20
        running.server.report(Request(Kind.CHECK, 1, Credentials(1, 0, 0), "cpg", "crmd"), "disconnected", "too slow")
        assert "crmd" in running.log.lines[-1]


async def test_users_cannot_keep_others_from_connecting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every local user can connect, but only few of a user's programs may wait at the same time."""
    monkeypatch.setattr(handshake, "_MAX_WAITING", 3)
    async with site(tmp_path) as running:
        address = b"\0" + running.service.name.encode().ljust(107, b"\0")
        with contextlib.ExitStack() as opened, monkeypatch.context() as other_user:
            other_user.setattr(handshake, "credentials_of", lambda _: Credentials(pid=1, uid=1000, gid=1000))
            silent = [opened.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(4)]
            for sock in silent:
                sock.connect(address)
                sock.setblocking(False)
            assert await asyncio.get_running_loop().sock_recv(silent[3], 1) == b""
            other_user.undo()
            (await connect(running)).close()
            with pytest.raises(BlockingIOError):
                silent[2].recv(1)


async def test_program_waits_until_the_daemon_is_ready(tmp_path: Path) -> None:
    async with site(tmp_path) as running:
        running.service.error = errno.EAGAIN
        connecting = asyncio.ensure_future(connect(running))
        done, _ = await asyncio.wait([connecting], timeout=0.1)
        assert not done
        running.service.error = 0
        (await connecting).close()


async def test_program_does_not_wait_forever(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handshake, "RING_TIMEOUT", 0.05)
    async with site(tmp_path) as running:
        running.service.error = errno.EAGAIN
        with pytest.raises(BlockingIOError):
            await connect(running)
        assert not running.services.refusals


async def test_programs_are_disconnected_when_the_daemon_ends(tmp_path: Path) -> None:
    """The new daemon accepts them without a restart of clusterd-compat. The old files are removed."""
    async with site(tmp_path) as running:
        client = await connect(running)
        (place,) = Path("/dev/shm").glob(f"clusterd-{running.service.name}-*")
        assert len(list(place.iterdir())) == 1
        running.server.close()
        with pytest.raises(OSError, match="not connected"):
            await in_thread(client.call, ECHO)
        await wait_until_async(lambda: not list(place.iterdir()))
        running.server.start()
        (await connect(running)).close()
        client.close()


async def test_programs_are_disconnected_when_the_listener_ends(tmp_path: Path) -> None:
    async with site(tmp_path) as running:
        client = await connect(running)
        running.link.close()
        await wait_until_async(lambda: running.session.closed)
        with pytest.raises(OSError, match="not connected"):
            await in_thread(client.call, ECHO)
        client.close()


async def test_files_are_removed_when_a_program_ends(tmp_path: Path) -> None:
    async with site(tmp_path) as running:
        (place,) = Path("/dev/shm").glob(f"clusterd-{running.service.name}-*")
        (await connect(running)).close()
        await wait_until_async(lambda: running.services.closed)
        await wait_until_async(lambda: not list(place.iterdir()))


async def test_other_users_cannot_pass_programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """They could claim to be root."""
    async with site(tmp_path):
        monkeypatch.setattr(os, "geteuid", lambda: 1)
        monkeypatch.setattr(server, "peer_of", lambda _: Peer(pid=1, uid=1000, gid=1000))
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
            sock.setblocking(False)
            await asyncio.get_running_loop().sock_connect(sock, private_socket(str(tmp_path / "clusterd.sock")))
            assert await asyncio.get_running_loop().sock_recv(sock, 1) == b""
