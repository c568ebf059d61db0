"""Fixtures: fake nodes behind the real socket server, which runs in its own thread so that clients can block."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import uvloop

from clusterd.server.connections.server import ControlServer
from clusterd.server.handlers.operations import OPERATIONS
from tests.clusterd.fake import FakeBackend
from transport.core import SilentLog


class ServedNode:
    """A fake node and its socket."""

    def __init__(self, path: str, **options: Any) -> None:
        self.path = path
        self.backend = FakeBackend()
        self.backend.record._authority = options.get("authority") or self.backend.record._authority
        self.server = ControlServer(self.backend, OPERATIONS, path, SilentLog(), record=self.backend.record, **options)
        self._loop = uvloop.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)

    def start(self) -> None:
        self._thread.start()
        asyncio.run_coroutine_threadsafe(self.server.start(), self._loop).result(5)

    def run_in_loop(self, work: Callable[[], Any]) -> Any:
        """Call a function in the server's event loop, which owns the backend. Return its result."""

        async def run() -> Any:
            return work()

        return asyncio.run_coroutine_threadsafe(run(), self._loop).result(5)

    def drop_connections(self) -> None:
        """Abort all connections, as if the process had been killed."""
        self.run_in_loop(lambda: [connection._transport.abort() for connection in list(self.server._connections)])

    def stop(self) -> None:
        if self._thread.is_alive():
            asyncio.run_coroutine_threadsafe(self.server.close(), self._loop).result(5)
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(5)
            self._loop.close()


@pytest.fixture
def serve(tmp_path: Path) -> Iterator[Callable[..., ServedNode]]:
    """Return a function that starts fake nodes: `serve(name="clusterd.sock", **server_options)`. They stop after the
    test."""
    running: list[ServedNode] = []

    def start(name: str = "clusterd.sock", **options: Any) -> ServedNode:
        served = ServedNode(str(tmp_path / name), **options)
        served.start()
        running.append(served)
        return served

    yield start
    for served in running:
        served.stop()


@pytest.fixture
def node(serve: Callable[..., ServedNode]) -> ServedNode:
    """A served fake node that accepts requests of a lab."""
    return serve(lab=True)
