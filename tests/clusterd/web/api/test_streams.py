"""Server-sent events."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from clusterd.web.api import streams
from tests.clusterd.conftest import ServedNode
from tests.clusterd.web.api.conftest import Program
from tests.harness.waiting import wait_until_async


async def read(program: Program, target: str, count: int, **headers: str) -> tuple[int, list[str]]:
    """Return the status of a request and its first `count` events, then disconnect."""
    path, _, query = target.partition("?")
    given = {"authorization": program.headers["authorization"], **headers}
    scope: dict[str, Any] = {
        "type": "http",
        "method": "GET",
        "path": f"/api/v1/{path}",
        "query_string": query.encode(),
        "headers": [(name.replace("_", "-").encode(), value.encode()) for name, value in given.items()],
        "client": ("10.0.0.9", 4000),
    }
    done, asked = asyncio.Event(), False
    status, text = 0, ""

    async def receive() -> dict[str, Any]:
        nonlocal asked
        if asked:
            await done.wait()
            return {"type": "http.disconnect"}
        asked = True
        return {"type": "http.request", "body": b"", "more_body": False}

    async def send(message: Any) -> None:
        nonlocal status, text
        status = message.get("status", status)
        text += message.get("body", b"").decode()
        if text.count("\n\n") >= count:
            done.set()

    async with asyncio.timeout(10):
        await program.app(scope, receive, send)
    return status, text.split("\n\n")[:-1]


async def test_changes_have_their_revision_as_id(node: ServedNode, admin: Program):
    """The first event has no data. It only sets the id with which an interrupted client continues."""
    for content in (b"1", b"2"):
        await asyncio.to_thread(admin.put, "/api/v1/files/a", content=content)
    status, events = await read(admin, "watch?revision=0&path=a", 3)
    assert (status, events[0]) == (200, "id: 0")
    idents = [event.partition("\n")[0] for event in events[1:]]
    assert idents == ["id: 1", "id: 2"]
    assert json.loads(events[1].partition("data: ")[2])["path"] == "a"
    _, events = await read(admin, "watch?revision=0&path=a", 2, last_event_id="1")
    assert [event.partition("\n")[0] for event in events] == ["id: 1", "id: 2"]


async def test_a_history_that_is_gone_is_reported_before_the_stream_begins(node: ServedNode, admin: Program):
    await asyncio.to_thread(admin.put, "/api/v1/files/a", content=b"1")
    node.backend.files.compacted = 1
    for revision in (0, 99):
        status, [*_] = await read(admin, f"watch?revision={revision}", 1)
        assert status == 410


async def test_the_current_verdict_comes_first(viewer: Program):
    status, events = await read(viewer, "quorum/watch", 2)
    assert status == 200 and json.loads(events[1].removeprefix("data: "))["quorate"] is True


async def test_a_stream_ends_with_the_error_of_the_daemon(node: ServedNode, viewer: Program):
    reading = asyncio.create_task(read(viewer, "quorum/watch", 3))
    await wait_until_async(lambda: node.run_in_loop(lambda: any(c._subscriptions for c in node.server._connections)))
    await asyncio.to_thread(node.drop_connections)
    _, events = await reading
    kind, _, data = events[2].partition("\n")
    assert kind == "event: end" and json.loads(data.removeprefix("data: "))["error"]["code"] == "NO_DAEMON"


async def test_a_client_that_disconnects_ends_its_subscription(node: ServedNode, viewer: Program):
    await read(viewer, "quorum/watch", 2)
    await wait_until_async(lambda: node.run_in_loop(lambda: not node.server._connections))


async def test_the_streams_of_a_user_leave_connections_for_others(
    node: ServedNode, viewer: Program, admin: Program, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(streams, "MAX_OF_USER", 1)
    reading = asyncio.create_task(read(viewer, "quorum/watch", 99))
    await wait_until_async(lambda: node.run_in_loop(lambda: any(c._subscriptions for c in node.server._connections)))
    assert (await read(viewer, "quorum/watch", 1))[0] == 429
    assert (await read(admin, "quorum/watch", 1))[0] == 200
    await asyncio.to_thread(node.drop_connections)
    await reading
    assert (await read(viewer, "quorum/watch", 1))[0] == 200
