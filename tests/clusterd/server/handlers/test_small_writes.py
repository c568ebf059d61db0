"""Tests the writes that whole nodes answer without a task."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from cfs.errors import Conflict
from cfs.limits import INLINE_BYTES
from clusterd.control import frames
from clusterd.server.connections.later_answer import LaterAnswer
from clusterd.server.connections.server import ControlServer
from clusterd.server.handlers.operations import OPERATIONS
from tests.clusterd.server.connections.test_server import request
from tests.clusterd.server.handlers.config_clients import Socket, formed
from transport.core import SilentLog


async def result_of(socket: Socket, later: object) -> Any:
    assert isinstance(later, LaterAnswer)
    while later.result is None:
        await socket.step()
    return later.result


async def test_a_small_write_is_answered_by_its_outcome() -> None:
    """Repeated requests get the same answer, whether the first is pending or not, and a refusal is delivered too."""
    socket = Socket(formed(), 1)
    files, ident = socket.backend.files, socket.ident()
    first, second = (files.start_put("a", b"xy", None, ident) for _ in range(2))
    written = await result_of(socket, first)
    assert (written["path"], written["size"]) == ("a", 2) and len(written["durable_on"]) >= 2
    assert await result_of(socket, second) == written
    assert (await result_of(socket, files.start_put("a", b"xy", None, ident)))["revision"] == written["revision"]
    assert isinstance(await result_of(socket, files.start_put("a", b"z", 0, socket.ident())), Conflict)
    assert not files.proposals._callbacks


async def test_an_abandoned_answer_keeps_nothing() -> None:
    """Otherwise, a client could fill the memory by repeating and cancelling a pending write."""
    socket = Socket(formed(), 1)
    later = socket.backend.files.start_put("a", b"x", None, socket.ident())
    assert isinstance(later, LaterAnswer)
    later.abandon()
    assert not socket.backend.files.proposals._callbacks


@pytest.mark.parametrize("alone", [True, False])
async def test_a_write_does_not_overtake_earlier_requests(tmp_path: Path, alone: bool) -> None:
    """Requests that a client sends together are applied in their order."""
    socket = Socket(formed(), 1)
    server = ControlServer(socket.backend, OPERATIONS, str(tmp_path / "s"), SilentLog())
    await server.start()
    _, writer = await asyncio.open_unix_connection(tmp_path / "s")
    new = {"path": "x", "data": b"new"}
    changes: list[tuple[str, dict[str, Any]]] = [
        ("fs_put", {"path": "x", "data": b"old"}),
        ("fs_rm", {"path": "x"}),
        ("fs_put", new) if alone else ("fs_transaction", {"parts": [{"op": "put", **new}]}),
    ]
    sent = [request(n, name, operation_id=socket.ident(), **more) for n, (name, more) in enumerate(changes)]
    writer.write(b"".join(frames.pack(message) for message in [{"hello": 1, "client": "test"}, *sent]))
    state = socket.node.replica.state
    before = state.revision
    while state.revision < before + 3:
        await socket.step()
    writer.close()
    await server.close()
    assert state.cat("x") == b"new"


async def test_other_writes_need_a_task() -> None:
    """These are large files, the configuration, and writes that may have to wait for the store."""
    memory = formed()
    socket = Socket(memory, 1)
    files = socket.backend.files
    started = [
        files.start_put("a", bytes(INLINE_BYTES + 1), None, socket.ident()),
        files.start_put("corosync.conf", b"", None, socket.ident()),
    ]
    memory.kill(2)
    memory.kill(3)
    memory.run(2.0)
    started.append(files.start_put("a", b"x", None, socket.ident()))
    for work in started:
        assert asyncio.iscoroutine(work)
        work.close()
    assert not files.proposals._callbacks
