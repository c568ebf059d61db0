"""The mount's connections to its daemon (clusterd/mount/daemon_client.py and daemon_connection.py)."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path
from typing import Any

import pytest

from cfs.errors import Conflict, Denied, DiskFailed, Expired, NoSpace, NoSuchEntry, StagingGone
from clusterd.client import protocol
from clusterd.control import frames
from clusterd.control.codes import PROTOCOL
from clusterd.control.errors import ConfigRefused, describe
from clusterd.control.tree_steps import mark_of, step
from clusterd.mount import daemon_client
from clusterd.mount.daemon_client import DaemonClient
from clusterd.mount.events import Failure, Fetch, KernelChange
from clusterd.server.handlers.tree_stream import PIECE, events
from tests.cfs.building import put
from tests.clusterd.mount.daemon import Store
from tests.clusterd.mount.test_filesystem import ME, begun
from tests.harness.waiting import wait_until_async
from tests.transport.security.world import ListLog
from transport.errors import ClusterError, NoQuorum, OutcomeUnknown, QueueFull, Refused

HANG_UP, SILENCE = "hang up", "silence"
HELLO = {"hello": PROTOCOL, "version": "1", "node": {"id": 1, "name": "n1"}, "cluster": "c", "may": ["write"]}
HELLO |= {"log_index": 0, "piece_bytes": 1 << 18}
STALE = Expired("begun when the log was longer", never=True)


class Daemon:
    """A scripted daemon on a socket, and a mount that is connected to it.

    answers:  the results or errors for the next requests other than pings, or HANG_UP or SILENCE. The last repeats.
    streams:  the events for the next subscriptions. All but the last are followed by a lost connection.
    requests: the names of all requests but subscriptions.
    ids:      the operation ids of all changes.
    """

    def __init__(self, store: Store, path: Path) -> None:
        self.path, self.log, self.mount = str(path), ListLog(), store.mount()
        self.answers: list[Any] = []
        self.streams: list[list[Mapping[str, Any]]] = [[]]
        self.requests: list[str] = []
        self.ids: list[str] = []
        self.log_index = 1
        self.session = DaemonClient(self.path, self.mount.system, self.mount.pump, self.log)
        self.following: asyncio.Task[None] | None = None
        self.server: asyncio.Server | None = None
        self._subscribed = asyncio.Event()

    async def start(self) -> None:
        """Start both sides, and wait until the last subscription has begun."""
        self.server = await asyncio.start_unix_server(self._serve, self.path)
        self.following = asyncio.create_task(self.session.follow())
        await asyncio.wait_for(self._subscribed.wait(), 10)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        incoming = frames.Reader(1 << 20, 1000)
        writer.write(frames.pack({**HELLO, "max_file_bytes": 1000, "log_index": self.log_index}))
        try:
            while data := await reader.read(4096):
                incoming.feed(data)
                while (message := incoming.next_message()) is not None:
                    if "op" in message and not self._answer(message, lambda each: writer.write(frames.pack(each))):
                        return
        finally:
            writer.close()

    def _answer(self, request: Mapping[str, Any], send: Callable[[Mapping[str, Any]], None]) -> bool:
        """Answer a request. Return False to close the connection."""
        ident, name = request["id"], request["op"]
        if name == "fs_follow":
            send({"id": ident, "ok": {"sub": ident}})
            for event in self.streams[0]:
                send({"sub": ident, "event": event})
            if len(self.streams) > 1:
                del self.streams[0]
                return False
            self._subscribed.set()
            return True
        self.requests.append(name)
        if name == "ping":
            send({"id": ident, "ok": {"log_index": self.log_index}})
            return True
        self.ids.append(request["args"].get("operation_id"))
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, ClusterError):
            send({"id": ident, "error": describe(answer, 1)})
        elif isinstance(answer, dict):
            send({"id": ident, "ok": answer})
        elif answer not in (HANG_UP, SILENCE):
            send({"id": ident, "ok": {"revision": answer}})
        return bool(answer != HANG_UP)

    async def outcome(self, *answers: Any, part: Any = None) -> object:
        """Make a change that gets these answers, and return its result."""
        self.answers, result = list(answers), asyncio.get_running_loop().create_future()
        self.mount.system.on_changed = lambda _, outcome: result.set_result(outcome)  # type: ignore[assignment,method-assign]
        self.session.change(KernelChange(1, [part] if part else []))
        return await asyncio.wait_for(result, 10)


@pytest.fixture
async def daemon(store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Daemon]:
    monkeypatch.setattr(daemon_client, "RETRY_DELAYS", (0.001,))
    monkeypatch.setattr(protocol, "FRESH", 1000.0)
    monkeypatch.chdir(tmp_path)  # the path of a socket must be short
    made = Daemon(store, Path("socket"))
    yield made
    if made.following is not None and made.server is not None:
        made.following.cancel()
        await asyncio.wait((made.following,))
        made.server.close()


async def test_a_daemon_that_is_back_but_shows_nothing(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """An acknowledged write returns after OUTCOME_TIMEOUT, even if the restarted daemon sends no tree."""
    monkeypatch.setattr(daemon_client, "OUTCOME_TIMEOUT", 0.1)
    mount, daemon.streams = daemon.mount, [[], [], []]
    mount.held, mount.behind = [], True
    ends = begun(mount, mount.save(ME, "file", b"new"))
    mount.answer(mount.held[0])
    await daemon.start()
    await wait_until_async(lambda: ends)
    assert ends == [None]


async def test_a_daemon_that_comes_back_is_found_soon(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """A restarted daemon is found within 0.2 seconds, however long it was away."""
    pauses: list[float] = []

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 20:
            raise asyncio.CancelledError

    monkeypatch.undo()
    monkeypatch.setattr(asyncio, "sleep", sleep)
    with pytest.raises(asyncio.CancelledError):
        await daemon.session.follow()
    assert max(pauses) <= 0.2
    assert daemon.log.lines == ["daemon: unreachable, no files yet: no daemon is listening on socket {}"]


async def test_incomplete_step_is_discarded_if_a_new_connection_is_lost_too(daemon: Daemon, store: Store) -> None:
    """A large file that is sent again after two lost connections contains no duplicate pieces."""
    mount, content = daemon.mount, bytes(PIECE) + b"end"
    mount.behind = True
    store.done(put("file", content))
    mark = mark_of(store.state, "n1", 1, "h", None)
    sent = list(events(step(store.state, mount.system.mark, mark), mark))
    daemon.streams = [[], sent[:1], sent]
    await daemon.start()
    await wait_until_async(daemon.session.first_tree.is_set)
    assert mount.run(ME, mount.content(ME, "file")) == content


async def test_a_mistake_in_the_mirror_ends_the_mount(daemon: Daemon) -> None:
    """The process must restart, because its files would no longer be updated."""
    daemon.streams = [[{"entries": [["too short"]]}]]
    await daemon.start()
    assert daemon.following is not None
    with pytest.raises(ValueError, match="not enough values"):
        await asyncio.wait_for(daemon.following, 10)


async def test_a_change_is_a_single_request(daemon: Daemon) -> None:
    await daemon.start()
    assert (await daemon.outcome(77), daemon.requests) == (77, ["fs_transaction"])


@pytest.mark.parametrize("prepared", [False, True])
async def test_an_old_log_index_is_renewed_once(daemon: Daemon, prepared: bool) -> None:
    """The request may start before the change, while the program is still writing."""
    await daemon.start()
    assert daemon.session._calls is not None
    daemon.session._calls.hello.discard_log_index()
    daemon.log_index = 0xABC
    if prepared:
        daemon.session.prepare()
        await wait_until_async(lambda: daemon.requests)
    assert await daemon.outcome(77) == 77
    assert (daemon.requests, daemon.ids[0][-4:]) == (["ping", "fs_transaction"], "-abc")


async def test_change_outlasts_a_short_loss_of_quorum(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """A change refused during a short loss of quorum is retried, because shells ignore errors from close."""
    await daemon.start()
    assert await daemon.outcome(*[NoQuorum("this node is not quorate")] * 5, 77) == 77
    monkeypatch.setattr(daemon_client, "REFUSAL_TIMEOUT", 0.02)
    assert await daemon.outcome(NoQuorum("this node is not quorate")) == Failure(errno.EROFS)


async def test_change_with_an_id_of_an_old_history(daemon: Daemon) -> None:
    """A change with an id from an old history is retried with a new id, unless an attempt may have succeeded."""
    await daemon.start()
    daemon.log_index = 0xABC
    assert await daemon.outcome(STALE, 77) == 77
    assert [ident.partition("-")[2] for ident in daemon.ids] == ["1", "abc"]
    assert await daemon.outcome(OutcomeUnknown("gone"), STALE, 77) == Failure(errno.ETIMEDOUT)


async def test_a_change_is_repeated_on_the_next_connection_with_its_id(daemon: Daemon) -> None:
    await daemon.start()
    assert await daemon.outcome(HANG_UP, 77) == 77
    assert daemon.ids == [daemon.ids[0]] * 2


def final(refusal: Refused) -> Refused:
    refusal.final = True
    return refusal


LOST, FULL, UNKNOWN = OutcomeUnknown("a new ring"), DiskFailed("the disk is full"), Failure(errno.ETIMEDOUT)


@pytest.mark.parametrize(
    ("answers", "result"),
    [
        ([LOST, FULL], UNKNOWN),
        ([HANG_UP, FULL], UNKNOWN),
        ([LOST, NoQuorum("alone")], UNKNOWN),
        ([LOST, QueueFull("busy")], UNKNOWN),
        ([HANG_UP, Denied("the rights have changed")], UNKNOWN),
        ([HANG_UP, ConfigRefused("this version is already active")], UNKNOWN),
        ([HANG_UP, Conflict("checked before it was proposed", 5)], UNKNOWN),
        ([LOST, NoSpace("no room for a chunk")], UNKNOWN),
        ([LOST, FULL, FULL, 77], 77),
        ([LOST, FULL, final(NoSuchEntry("gone"))], Failure(errno.ENOENT)),
        ([HANG_UP, final(Conflict("changed", 5))], Failure(errno.ESTALE, 5)),
        ([LOST, final(StagingGone("dropped")), NoQuorum("alone")], Failure(errno.EROFS)),
        ([NoSuchEntry("gone")], Failure(errno.ENOENT)),
        ([FULL], Failure(errno.EROFS)),
        ([QueueFull("busy")], Failure(errno.EAGAIN)),
        ([STALE], Failure(errno.EROFS)),
    ],
    ids=lambda value: "-".join(type(one).__name__ for one in value) if isinstance(value, list) else "",
)
async def test_only_an_unknown_outcome_is_reported_as_such(
    daemon: Daemon, monkeypatch: pytest.MonkeyPatch, answers: list[Any], result: object
) -> None:
    """The refusal of a retry proves nothing about an earlier attempt. The time is up after the last answer."""
    monkeypatch.setattr(daemon_client, "monotonic", lambda: 1.0 if len(daemon.ids) <= len(answers) else 1000.0)
    await daemon.start()
    assert await daemon.outcome(*answers) == result


async def test_a_lock_that_was_taken_after_all_is_reported(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """The mount asks for the outcome of the failed mkdir until the daemon knows it."""
    unwanted: list[tuple[str, int]] = []
    monkeypatch.setattr(daemon.mount.system, "on_unwanted_lock", lambda *lock: unwanted.append(lock))
    await daemon.start()
    later = NoQuorum("catching up"), {"outcome": "unknown"}, {"outcome": "done", "revision": 77}
    assert await daemon.outcome(LOST, STALE, *later, part={"op": "mkdir", "path": "priv/lock/a"}) == UNKNOWN
    await wait_until_async(lambda: unwanted)
    assert (unwanted, daemon.requests[2:], len(set(daemon.ids))) == ([("priv/lock/a", 77)], ["fs_outcome"] * 3, 1)


async def test_calls_to_a_silent_daemon_end(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each call ends at its own deadline, although they share a timer."""
    texts: list[bytes | None] = []
    monkeypatch.setattr(daemon_client, "OUTCOME_TIMEOUT", 0.02)
    monkeypatch.setattr(daemon_client, "GRACE", 0.0)
    monkeypatch.setattr(daemon_client, "DEFAULT_TIMEOUT", 0.2)
    monkeypatch.setattr(daemon.mount.system, "on_fetched", lambda _, text: texts.append(text))
    await daemon.start()
    daemon.session.fetch(Fetch(1, ".members"))
    assert await daemon.outcome(SILENCE) == Failure(errno.ETIMEDOUT)
    await wait_until_async(lambda: texts)
    assert texts == [None]


def marked(store: Store, writable: bool) -> Mapping[str, Any]:
    return {"mark": mark_of(store.state, "n1", 1, "h", None if writable else NoQuorum("alone"))}


async def test_a_change_waits_until_the_next_daemon_accepts_it(
    daemon: Daemon, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither the last marks of the old daemon nor the first ones of the new daemon end the wait."""
    monkeypatch.setattr(daemon_client, "REFUSAL_TIMEOUT", 0.0)
    daemon.streams = [[{"restarting": {}}, marked(store, True)], [marked(store, False)]]
    await daemon.start()
    await wait_until_async(lambda: daemon.mount.system.connected)
    outcome = asyncio.ensure_future(daemon.outcome(77))
    await wait_until_async(lambda: daemon.session._parked or outcome.done())
    assert daemon.requests == []
    daemon.session._on_event(marked(store, True))
    assert await outcome == 77


@pytest.mark.parametrize(("answer", "result"), [(NoQuorum("leaving"), errno.EROFS), (LOST, errno.ETIMEDOUT)])
async def test_the_wait_for_a_restart_is_limited(
    daemon: Daemon, monkeypatch: pytest.MonkeyPatch, answer: ClusterError, result: int
) -> None:
    """The announcement arrives while the change is in progress."""
    monkeypatch.setattr(daemon_client, "RESTART_TIMEOUT", 0.05)
    await daemon.start()
    outcome = asyncio.ensure_future(daemon.outcome(answer))
    await wait_until_async(lambda: daemon.ids)
    daemon.session._on_event({"restarting": {}})
    assert await asyncio.wait_for(outcome, 5) == Failure(result)
    assert not daemon.mount.system._core.restarting
