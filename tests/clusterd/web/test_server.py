"""The HTTPS server with its configuration and certificate."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest
from starlette.applications import Starlette
from websockets.asyncio.client import connect

from clusterd.client import NoDaemon
from clusterd.web import __main__ as web
from clusterd.web import limits
from clusterd.web.__main__ import Server
from clusterd.web.tls import Identity
from tests.transport.security.world import ListLog

STATUS = {"cluster": {"standalone": True}, "node": {"name": "hp1"}, "nodes": [], "store": {"revision": 1}}


async def test_header_cannot_set_the_clients_address():
    """Headers cannot change the client's address, not even on local connections."""
    seen: list[Any] = []

    async def app(scope: Any, receive: Any, send: Any) -> None:
        seen.append(scope["client"])

    server: Any = Server(app, Identity())  # type: ignore[arg-type]
    headers = [(b"x-forwarded-for", b"192.0.2.9"), (b"x-forwarded-proto", b"https")]
    scope = {"type": "http", "client": ("127.0.0.1", 4000), "scheme": "https", "headers": headers}
    await server.config.loaded_app(scope, None, None)
    assert seen == [("127.0.0.1", 4000)]


async def test_silent_connections_are_closed(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture):
    """Idle connections and incomplete requests are closed without a log message."""
    monkeypatch.setattr(limits, "REQUEST_TIMEOUT", 0.1)
    server: Any = Server(Starlette(), Identity())
    server.config.ssl = None
    listening = web.listen("127.0.0.1", 0)
    serving = asyncio.create_task(server.serve([listening]))
    silent = [await asyncio.open_connection("127.0.0.1", listening.getsockname()[1]) for _ in range(10)]
    for _, writing in silent[:5]:
        writing.write(b"GET / HT")
    try:
        for reading, _ in silent:
            with contextlib.suppress(ConnectionError):
                assert await asyncio.wait_for(reading.read(), 5) == b""
        assert caplog.records == []
    finally:
        for _, writing in silent:
            writing.close()
        server.stop()
        await serving


async def test_responses_have_the_current_date(monkeypatch: pytest.MonkeyPatch):
    """No timer sets it, so that an idle service does not wake up."""
    server: Any = Server(Starlette(), Identity())
    server.config.ssl = None
    listening = web.listen("127.0.0.1", 0)
    serving = asyncio.create_task(server.serve([listening]))
    for now, date in ((0.0, b"Thu, 01 Jan 1970"), (86400.0, b"Fri, 02 Jan 1970")):
        monkeypatch.setattr(time, "time", lambda now=now: now)
        reading, writing = await asyncio.open_connection("127.0.0.1", listening.getsockname()[1])
        writing.write(b"GET / HTTP/1.1\r\nHost: node\r\n\r\n")
        assert b"date: " + date in await reading.read()  # reads until the server closes the connection
        writing.close()
    server.stop()
    await serving


async def test_websockets_stay_open(monkeypatch: pytest.MonkeyPatch):
    """The time limit for requests does not apply to them."""
    monkeypatch.setattr(limits, "REQUEST_TIMEOUT", 0.05)

    async def app(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "websocket.accept"})
        await asyncio.sleep(2 * limits.REQUEST_TIMEOUT)
        await send({"type": "websocket.send", "text": "still open"})
        await receive()

    server: Any = Server(app, Identity())  # type: ignore[arg-type]
    server.config.ssl = None
    listening = web.listen("127.0.0.1", 0)
    serving = asyncio.create_task(server.serve([listening]))
    async with connect(f"ws://127.0.0.1:{listening.getsockname()[1]}", proxy=None) as browser:
        assert await browser.recv() == "still open"
    server.stop()
    await serving


async def test_a_certificate_that_changes_while_it_is_loaded_is_loaded_again():
    """Otherwise, hosts with a new token would be refused for up to ten minutes."""
    loaded, revision = list[int](), 41

    async def refresh(_: object) -> bool:
        nonlocal revision
        loaded.append(revision)
        revision += len(loaded) == 1  # replaced right after it was read
        return True

    async def status() -> object:
        return {**STATUS, "store": {"revision": revision}}

    async def watch(path: str, after: int | None = None, **_: object) -> AsyncIterator[object]:
        if after is None or after >= revision:
            raise asyncio.CancelledError  # nothing changes any more
        yield path

    identity, client = SimpleNamespace(refresh=refresh, own_problem=""), SimpleNamespace(status=status, watch=watch)
    with pytest.raises(asyncio.CancelledError):
        await web._keep_certificate_current(identity, client, SimpleNamespace(), ListLog())  # type: ignore[arg-type]
    assert loaded == [41, 42]


async def test_each_outage_of_the_daemon_is_logged_once(monkeypatch: pytest.MonkeyPatch):
    """An outage as short as a restart of the daemon is not logged."""
    short, lasting = [False] * 4 + [True], [False] * 9 + [True]
    log, available = ListLog(), [*short, *lasting, *short, *lasting]

    async def refresh(_: object) -> bool:
        if not available:
            raise asyncio.CancelledError
        if not available.pop(0):
            raise NoDaemon("no daemon answers")
        return False

    async def status() -> object:
        return STATUS

    async def wait_for_change(*_: object) -> None: ...

    monkeypatch.setattr(web, "_RETRY", 0.0)
    monkeypatch.setattr(web, "_wait_for_change", wait_for_change)
    identity = SimpleNamespace(refresh=refresh, own_problem="")
    client, server = SimpleNamespace(status=status), SimpleNamespace()
    with pytest.raises(asyncio.CancelledError):
        await web._keep_certificate_current(identity, client, server, log)  # type: ignore[arg-type]
    assert log.lines == ["certificate: check failed, retrying every second: no daemon answers {}"] * 2
