"""The mount's connection to its daemon (clusterd/mount/daemon_client.py)."""

from __future__ import annotations

import asyncio
import errno
from typing import Any

import pytest

from clusterd.client.errors import NoDaemon, NoQuorum, OutcomeUnknown
from clusterd.control.tree_steps import mark_of, step
from clusterd.handlers.tree_stream import PIECE, events
from clusterd.mount import daemon_client
from clusterd.mount.daemon_client import DaemonClient
from clusterd.mount.events import Failure, KernelChange
from clusterd.mount.filesystem import FileSystem
from tests.cfs.building import put
from tests.clusterd.mount.daemon import Store
from tests.clusterd.mount.test_filesystem import ME, begun
from tests.transport.security.world import ListLog


def test_a_daemon_that_is_back_but_shows_nothing(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """An acknowledged write returns after OUTCOME_TIMEOUT, even if the restarted daemon sends no tree."""
    monkeypatch.setattr(daemon_client, "OUTCOME_TIMEOUT", 0.1)
    monkeypatch.setattr(daemon_client, "RETRY_DELAYS", (0.01,))
    mount = store.mount()
    mount.held, mount.behind = [], True
    ends = begun(mount, mount.save(ME, "file", b"new"))
    mount.answer(mount.held[0])
    calls = 0

    class Client:
        async def follow(self, known: Any) -> Any:
            nonlocal calls
            calls += 1
            if calls < 3:
                raise NoDaemon("gone")
            await asyncio.Event().wait()
            yield {}

    async def some_time() -> None:
        session = DaemonClient("nowhere", mount.system, mount.pump, ListLog())
        session._client = Client()  # type: ignore[assignment]
        task = asyncio.create_task(session.follow())
        async with asyncio.timeout(10):
            while calls < 3 or not ends:
                await asyncio.sleep(0)
        task.cancel()

    asyncio.run(some_time())
    assert (calls, ends) == (3, [None])


def test_a_daemon_that_comes_back_is_found_soon(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    """A restarted daemon is found within 0.2 seconds, however long it was away."""
    pauses: list[float] = []
    log = ListLog()

    class Client:
        async def follow(self, known: Any) -> Any:
            if len(pauses) == 20:
                raise asyncio.CancelledError
            raise NoDaemon("no daemon answers")
            yield {}

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)

    async def some_time() -> None:
        session = DaemonClient("nowhere", FileSystem(0, 0, store.mount(), int), lambda: None, log)
        session._client = Client()  # type: ignore[assignment]
        with pytest.raises(asyncio.CancelledError):
            await session.follow()

    monkeypatch.setattr(asyncio, "sleep", sleep)
    asyncio.run(some_time())
    assert max(pauses) <= 0.2
    assert log.lines == ["daemon: unreachable, not mounting yet: no daemon answers {}"]


def test_incomplete_step_is_discarded_if_a_new_connection_is_lost_too(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A large file that is sent again after two lost connections contains no duplicate pieces."""
    monkeypatch.setattr(daemon_client, "RETRY_DELAYS", (0.0,))
    mount = store.mount()
    mount.behind = True
    content = bytes(PIECE) + b"end"
    store.done(put("file", content))
    mark = mark_of(store.state, "n1", 1, "h", None)
    sent = list(events(step(store.state, mount.system.mark, mark), mark))
    connections = [sent, sent[:1], []]

    class Client:
        async def follow(self, known: Any) -> Any:
            for event in connections.pop():
                yield event
            if not connections:
                raise asyncio.CancelledError
            raise NoDaemon("connection lost")

    async def follow() -> None:
        session = DaemonClient("nowhere", mount.system, mount.pump, ListLog())
        session._client = Client()  # type: ignore[assignment]
        with pytest.raises(asyncio.CancelledError):
            await session.follow()

    asyncio.run(follow())
    assert mount.run(ME, mount.content(ME, "file")) == content


@pytest.mark.parametrize("refusals, result", [(5, 77), (10_000, Failure(errno.EROFS))])
def test_change_outlasts_a_short_loss_of_quorum(refusals: int, result: object, store: Store) -> None:
    """A change refused during a short loss of quorum is retried, because shells ignore errors from close."""
    asked = 0

    class Client:
        async def new_operation_id(self, timeout: float) -> str:
            return "id"

        async def transaction(self, *_: object, **__: object) -> dict[str, int]:
            nonlocal asked
            asked += 1
            if asked <= refusals:
                raise NoQuorum("this node is not quorate")
            return {"revision": 77}

    async def outcome() -> object:
        session = DaemonClient("nowhere", FileSystem(0, 0, store.mount(), int), lambda: None, ListLog())
        session._client = Client()  # type: ignore[assignment]
        async with asyncio.timeout(3):
            return await session._outcome(KernelChange(1, []))

    assert asyncio.run(outcome()) == result


@pytest.mark.parametrize("before, result", [(None, 77), (OutcomeUnknown("gone"), Failure(errno.ETIMEDOUT))])
def test_change_with_an_id_of_an_old_history(before: Exception | None, result: object, store: Store) -> None:
    """A change with an id from an old history is retried with a new id, unless an attempt may have succeeded."""
    history, asked = "old", 0

    class Client:
        async def connect(self) -> Client:
            return self

        def discard_log_index(self) -> None:
            nonlocal history
            history = "new"

        async def new_operation_id(self, timeout: float) -> str:
            return history

        async def transaction(self, *_: object, operation_id: str, **__: object) -> dict[str, int]:
            nonlocal asked
            asked += 1
            if asked == 1 and before is not None:
                raise before
            if operation_id == "old":
                raise OutcomeUnknown("begun when the log was longer", reason="stale")
            return {"revision": 77}

    async def outcome() -> object:
        session = DaemonClient("nowhere", FileSystem(0, 0, store.mount(), int), lambda: None, ListLog())
        session._client = Client()  # type: ignore[assignment]
        async with asyncio.timeout(3):
            return await session._outcome(KernelChange(1, []))

    assert asyncio.run(outcome()) == result
