"""Streams end with their user's rights. Only the connection that ends all sessions can finish its command."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from clusterd.auth.credentials import WebUser
from clusterd.client import AsyncClient, Client, Denied
from clusterd.web.changes import Changes, stream
from clusterd.web.revocation import wait_until_revoked
from tests.clusterd.conftest import ServedNode
from tests.clusterd.server.connections.test_credentials import Users

ADMIN = WebUser("admin", "admin")


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("server.connections.connection", "web.revocation"):
        monkeypatch.setattr(f"clusterd.{module}.CHECK_INTERVAL", 0.01)


@pytest.mark.parametrize("left", [{}, {"t2": WebUser("admin", "viewer")}], ids=["revoked", "demoted"])
async def test_a_silent_stream_ends_with_the_reason(serve: Callable[..., ServedNode], left: dict[str, WebUser]):
    users = Users()
    async with AsyncClient(serve(users=users).path, credential="t2") as admin:
        await admin.put("a", b"x")
        changes = admin.watch(revision=0, reconnect=False)
        await anext(changes)
        users.known = left
        with pytest.raises(Denied, match="no longer valid"):
            await asyncio.wait_for(anext(changes), 5)


async def test_the_stream_of_a_page_ends_with_the_session(
    serve: Callable[..., ServedNode], monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("clusterd.web.changes.MIN_INTERVAL", 0.01)
    users = Users()
    path = serve(users=users).path
    changes = Changes(AsyncClient(path))
    async with asyncio.timeout(5):
        async for _ in stream(changes, lambda: wait_until_revoked(path, "t1", "read")).body_iterator:
            users.known.clear()
            await changes.notify()


async def test_a_daemon_that_is_stopped_revokes_nothing():
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(wait_until_revoked("/nowhere", "t2", "write"), 0.05)


@pytest.mark.full
async def test_each_answer_of_the_daemon_renews_the_patience(serve: Callable[..., ServedNode]):
    waiting = asyncio.create_task(wait_until_revoked(serve(users=Users()).path, "t1", "read", 0.5))
    assert not (await asyncio.wait([waiting], timeout=0.7))[0]
    waiting.cancel()


def test_only_the_connection_that_ends_all_sessions_continues(
    serve: Callable[..., ServedNode], monkeypatch: pytest.MonkeyPatch
):
    """An earlier change that has ended no session earns nothing."""
    users = Users()
    users.known["t2 extended"] = ADMIN
    served = serve(users=users)
    rotate = served.backend.rotate_key

    async def end_sessions(dry_run: bool) -> Any:
        if not dry_run:
            del users.known["t2"]
        return await rotate(dry_run)

    monkeypatch.setattr(served.backend, "rotate_key", end_sessions)
    with Client(served.path, credential="t2") as earlier, Client(served.path, credential="t2") as admin:
        earlier.rotate_key(dry_run=True)
        admin.rotate_key()
        admin.put("a", b"x")
        with pytest.raises(Denied):
            earlier.put("a", b"y")
