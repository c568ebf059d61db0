"""The stream of tree changes (clusterd/server/handlers/change_stream.py)."""

from __future__ import annotations

import weakref
from collections.abc import Callable
from typing import Any, cast

from clusterd.server.handlers import change_stream
from clusterd.server.handlers.change_stream import ChangeStream
from clusterd.server.handlers.node_handlers import _subscribe
from tests.clusterd.fake import FakeBackend, FakeClient


class PatientClient(FakeClient):
    """A client whose turns the test gives."""

    def __init__(self) -> None:
        super().__init__()
        self.waiting: list[Callable[[], object]] = []

    def call_soon(self, callback: Callable[[], object]) -> None:
        self.waiting.append(callback)


def test_a_long_history_is_read_in_several_turns() -> None:
    """Otherwise, a watch that begins with an old revision would block the event loop, even if no change concerns it."""
    backend, client = FakeBackend(), PatientClient()
    for number in range(3 * change_stream._PAGE + 1):
        backend._change("put", f"{number}")
    pages: list[int] = []
    read = backend.changes_since

    def counted(after: int, limit: int) -> Any:
        changes = read(after, limit)
        pages.append(len(changes))
        return changes

    stream = ChangeStream(client, 1, cast(Any, backend), "elsewhere", 0)
    backend.changes_since = counted  # type: ignore[method-assign]
    stream.flush()
    turns = 1
    while client.waiting:
        client.waiting.pop()()
        turns += 1
        assert len(pages) == turns
    assert pages == [change_stream._PAGE] * 3 + [1]
    assert client.sent == []


def test_a_client_that_does_not_read_gets_no_turns() -> None:
    """It receives the changes when its connection calls `flush`."""
    backend, client = FakeBackend(), PatientClient()
    stream = ChangeStream(client, 1, cast(Any, backend), "", 0)
    client.writable = False
    backend._change("put", "a")
    assert client.waiting == []
    client.writable = True
    stream.flush()
    assert len(client.sent) == 1


def test_a_closed_stream_is_freed_without_garbage_collection() -> None:
    """Clients that reconnect often would otherwise fill the memory until the next full collection."""
    backend, watchers = FakeBackend(), list[Callable[..., None]]()
    backend.watch_store = lambda wake: _subscribe(watchers, wake)  # type: ignore[method-assign]
    stream = ChangeStream(PatientClient(), 1, cast(Any, backend), "", 0)
    gone = weakref.ref(stream)
    stream.close()
    del stream
    assert (gone(), watchers) == (None, [])
