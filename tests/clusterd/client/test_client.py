"""The clients: typed errors, refusals that prove that nothing happened, streams that resume, and no daemon code."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable
from pathlib import Path

import pytest

from cfs.errors import DiskFailed, Exists, Expired, StagingGone
from clusterd.client import (
    AsyncClient,
    Client,
    ClientError,
    Conflict,
    Failed,
    LimitExceeded,
    NoDaemon,
    NoQuorum,
    NotFound,
    OutcomeUnknown,
    UsageError,
    aioconnection,
    calls,
    protocol,
)
from clusterd.control import frames, sockets
from clusterd.server.connections.connection import Connection
from clusterd.server.connections.uploads import PIECE_BYTES
from tests.clusterd.conftest import ServedNode
from tests.clusterd.fake import UNKNOWN
from transport import errors


def test_file_of_maximum_size_is_written_and_read(node: ServedNode):
    """Large files are split into frames and joined again without help from the caller."""
    data = bytes(range(256)) * 4096
    with Client(node.path) as client:
        assert client.put("large", data)["size"] == 1 << 20
        assert client.cat("large")["data"] == data


async def test_a_closed_connection_is_freed_at_once(node: ServedNode):
    """It can refer to a large answer, which would otherwise stay in memory until the next garbage collection."""
    client = AsyncClient(node.path)
    await client.ping()
    connection = weakref.ref(client._connection)
    await client.close()
    assert connection() is None


@pytest.mark.parametrize("size", [PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES, 1 << 20])
def test_large_file_is_sent_in_pieces(node: ServedNode, size: int):
    """A file above the piece size is sent in pieces before the request."""
    data = (bytes(range(251)) * (size // 251 + 1))[:size]
    with Client(node.path) as client:
        revision = client.put("a", data)["revision"]
        assert client.cas("a", data[::-1], revision)["size"] == size
        client.transaction([{"op": "put", "path": "b", "data": data}])
        assert (client.cat("a")["data"], client.cat("b")["data"]) == (data[::-1], data)


async def test_the_async_client_sends_a_large_file_beside_other_calls(node: ServedNode):
    """The pieces of a file and its request stay together, even if other calls are made concurrently."""
    async with AsyncClient(node.path) as client:
        files = {f"{number}": bytes([number]) * (PIECE_BYTES + number) for number in range(4)}
        await asyncio.gather(*(client.put(*one) for one in files.items()), *(client.ping() for _ in files))
        assert {name: (await client.cat(name))["data"] for name in files} == files


def test_a_file_above_the_limit_is_refused_before_it_is_sent(node: ServedNode):
    """A file above the limit raises LimitExceeded, and the connection stays usable."""
    with Client(node.path) as client:
        with pytest.raises(LimitExceeded):
            client.put("large", bytes((1 << 20) + 1))
        assert client.ping()


def test_errors_are_typed(node: ServedNode):
    """Every error code raises its own class."""
    with Client(node.path) as client:
        client.put("a", b"1")
        with pytest.raises(Conflict) as conflict:
            client.cas("a", b"2", 0)
        assert conflict.value.current_revision == 1
        with pytest.raises(NotFound):
            client.cat("nothing")
        with pytest.raises(UsageError):
            client.put("../escape", b"")
        with pytest.raises(UsageError, match="cannot be encoded as UTF-8"):
            client.put("not\udcffutf8", b"")
        node.backend.quorate = False
        with pytest.raises(NoQuorum) as refused:
            client.put("a", b"3")
        assert (refused.value.exit_status, refused.value.node) == (4, 1)
        node.backend.quorate = True
        node.backend.fail = UNKNOWN
        with pytest.raises(OutcomeUnknown):
            client.put("a", b"4")


def test_the_same_operation_id_is_the_same_operation(node: ServedNode):
    """A write repeated with the same id is carried out only once (docs/reference/guarantees.md, S3)."""
    with Client(node.path) as client:
        first = client.put("a", b"1", operation_id="c" * 32)
        assert client.put("a", b"1", operation_id="c" * 32) == first
        assert client.outcome("c" * 32)["outcome"] == "done"
        assert client.ls()["revision"] == 1


def test_dead_socket_raises_no_daemon(tmp_path: Path):
    """A missing socket file and one without a listener raise NoDaemon."""
    with pytest.raises(NoDaemon, match="no daemon is listening"):
        Client(str(tmp_path / "nothing")).status()
    with socket.socket(socket.AF_UNIX) as one, sockets.short_path(str(tmp_path / "dead")) as path:
        one.bind(path)
    with pytest.raises(NoDaemon, match="no daemon is listening"):
        Client(str(tmp_path / "dead")).put("a", b"")


def test_write_to_a_daemon_that_does_not_answer_is_never_sent(tmp_path: Path):
    """A request is sent only after the daemon's greeting, so a daemon that does not answer has not received it."""
    path = str(tmp_path / "stopped")
    with sockets.listen(path) as server:
        with pytest.raises(NoDaemon, match=r"no response .* within 0\.05 s"):
            Client(path, timeout=0.05).put("a", b"x")
        server.setblocking(True)
        accepted, _ = server.accept()
        with accepted:
            reader = frames.Reader(1 << 20, 100)
            reader.feed(accepted.recv(1 << 16))
            assert reader.next_message() == {"hello": 1, "client": "client"}
            assert reader.next_message() is None


async def test_async_client_waits_while_the_backlog_is_full(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Like the blocking client, the asynchronous client waits, because the daemon may be busy only for a moment."""
    failures = [BlockingIOError()]

    def connect(path: str, timeout: float | None) -> socket.socket:
        if failures:
            raise failures.pop()
        return sockets.connect(path, timeout)

    monkeypatch.setattr(aioconnection, "connect", connect)
    async with AsyncClient(node.path) as client:
        assert (await client.ping())["contract"] == 1


def test_another_protocol_on_the_socket_raises_failed(tmp_path: Path):
    """An answer in another protocol, here HTTP, raises Failed."""
    path = str(tmp_path / "other")
    with sockets.listen(path) as server:
        server.setblocking(True)

        def answer() -> None:
            accepted, _ = server.accept()
            with accepted:
                accepted.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

        threading.Thread(target=answer, daemon=True).start()
        with pytest.raises(Failed, match="is not clusterd"):
            Client(path).ping()


def test_a_daemon_that_restarts_is_found_again(serve: Callable[..., ServedNode]):
    """After a restart of the daemon, reads succeed and a write has a known outcome."""
    first = serve()
    reader, writer = Client(first.path), Client(first.path)
    reader.ping()
    writer.ping()
    first.stop()
    serve()
    assert reader.ping()
    assert writer.put("a", b"")["revision"] == 1


def test_a_daemon_that_dies_during_a_write_leaves_its_outcome_unknown(serve: Callable[..., ServedNode]):
    """A write raises OutcomeUnknown if the connection ends before its answer."""
    served = serve()
    served.backend.hang = True
    client = Client(served.path)
    client.ping()
    death = threading.Timer(0.1, served.drop_connections)
    death.start()
    with pytest.raises(OutcomeUnknown, match="closed the connection") as caught:
        client.put("a", b"", operation_id="d" * 32)
    death.join()
    assert caught.value.operation_id == "d" * 32


def test_operation_id_has_the_log_index_of_its_creation(node: ServedNode):
    """An operation id keeps the log index of the first attempt, however often the operation is repeated
    (docs/reference/guarantees.md, S3)."""
    with Client(node.path) as client:
        node.backend.fail = UNKNOWN
        with pytest.raises(OutcomeUnknown):
            client.put("a", b"")
        node.backend.log_index = 0x2000
        client.put("b", b"")
        first, second = node.backend.calls
        client.put("a", b"", operation_id=first)
    assert [ident.partition("-")[2] for ident in (first, second)] == ["1f3a", "1f3a"]
    assert node.backend.calls[2] == first
    with Client(node.path) as other:
        other.put("a", b"", operation_id=first)
    assert node.backend.calls[3] == first


def test_old_log_index_is_refreshed(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """An old log index is refreshed before the next id is created. Otherwise, the id would expire early."""
    with Client(node.path) as client:
        client.put("a", b"")
        node.backend.log_index = 0x2000
        monkeypatch.setattr(protocol, "FRESH", -1.0)
        client.put("b", b"")
    assert [ident.partition("-")[2] for ident in node.backend.calls] == ["1f3a", "2000"]


def test_an_id_can_be_made_and_kept_before_the_write(node: ServedNode):
    """An id created before the write can be used both for the write and to query its outcome."""
    with Client(node.path) as client:
        ident = client.new_operation_id()
        assert client.outcome(ident)["outcome"] == "unknown"
        client.put("a", b"", operation_id=ident)
        assert client.outcome(ident)["outcome"] == "done"


async def test_a_daemon_that_ignores_the_credential_is_refused(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Otherwise, every user would have the web service's own permissions."""
    greet = Connection._greet
    monkeypatch.setattr(Connection, "_greet", lambda self, version, credential: greet(self, version, None))
    with Client(node.path, credential="anna:guess") as client, pytest.raises(Failed, match="ignored"):
        await asyncio.to_thread(client.status)
    async with AsyncClient(node.path, credential="anna:guess") as caller:
        with pytest.raises(Failed, match="ignored"):
            await caller.status()


@pytest.mark.parametrize("failure", [StagingGone("gone"), Expired("late", "0" * 32, never=True)])
def test_spent_id_of_the_client_is_replaced(node: ServedNode, failure: Exception):
    """If an id that the client created is spent, the write is repeated under a new id."""
    with Client(node.path) as client:
        node.backend.fail = failure
        client.put("a", b"x")
        first, second = node.backend.calls
        assert first[:32] != second[:32]


def test_id_of_a_write_that_may_be_done_is_not_replaced(node: ServedNode):
    """A write that may have been done raises OutcomeUnknown and is not repeated."""
    with Client(node.path) as client:
        node.backend.fail = Expired("late", "0" * 32)
        with pytest.raises(OutcomeUnknown) as caught:
            client.put("a", b"x")
        assert caught.value.expired
        assert not caught.value.spent
        assert len(node.backend.calls) == 1


@pytest.mark.parametrize("failure", [StagingGone("gone"), Expired("late", "0" * 32, never=True)])
def test_id_of_the_caller_is_never_replaced(node: ServedNode, failure: Exception):
    """A spent id that the caller passed raises an error: the caller may have used it before."""
    with Client(node.path) as client:
        node.backend.fail = failure
        with pytest.raises((Failed, OutcomeUnknown)) as caught:
            client.put("a", b"x", operation_id="e" * 32)
        assert caught.value.spent
        assert node.backend.calls == ["e" * 32]


REPEATED = f"{'e' * 32}-1"


@pytest.mark.parametrize("refusal", [errors.NoQuorum("alone"), DiskFailed("full"), errors.QueueFull("busy")])
def test_a_refused_repetition_is_tried_again(node: ServedNode, monkeypatch: pytest.MonkeyPatch, refusal: Exception):
    """The first attempt may have made the change, so only a later answer can give the outcome."""
    monkeypatch.setattr(calls, "_REPEAT_DELAY", 0.001)
    with Client(node.path) as client:
        node.backend.fail = refusal
        assert client.put("a", b"x", operation_id=REPEATED)["size"] == 1


def test_a_repetition_without_a_daemon_stays_unknown(tmp_path: Path):
    with pytest.raises(OutcomeUnknown, match="the repetition was refused: no daemon") as caught:
        Client(str(tmp_path / "none")).put("a", b"x", operation_id=REPEATED, timeout=0.01)
    assert caught.value.operation_id == REPEATED


@pytest.mark.parametrize("final", [False, True])
def test_only_a_stored_refusal_ends_a_repetition(node: ServedNode, final: bool):
    node.backend.fail = Exists("there")
    node.backend.fail.final = final
    with Client(node.path) as client, pytest.raises(Conflict if final else OutcomeUnknown):
        client.put("a", b"x", operation_id=REPEATED)


@pytest.mark.parametrize(("own", "hint"), [(False, "nothing was changed"), (True, "an earlier attempt may have")])
def test_a_first_attempt_is_refused_at_once(node: ServedNode, own: bool, hint: str):
    """The client cannot know whether the caller has used an id of its own before."""
    with Client(node.path) as client, pytest.raises(NoQuorum) as caught:
        node.backend.fail = errors.NoQuorum("alone")
        client.put("a", b"x", operation_id="e" * 32 if own else client.new_operation_id())
    assert hint in caught.value.hint


async def test_async_client_replaces_only_its_own_spent_ids(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """The asynchronous client refreshes the log index, and replaces only spent ids of its own."""
    async with AsyncClient(node.path) as client:
        await client.put("a", b"")
        node.backend.fail = StagingGone("gone")
        await client.put("a", b"")
        monkeypatch.setattr(protocol, "FRESH", -1.0)
        node.backend.log_index = 0x2000
        await client.put("b", b"")
        node.backend.fail = StagingGone("gone")
        with pytest.raises(Failed):
            await client.put("a", b"", operation_id="e" * 32)
    assert [ident.partition("-")[2] for ident in node.backend.calls] == ["1f3a", "1f3a", "1f3a", "2000", ""]
    assert len(set(node.backend.calls)) == 5


@pytest.mark.parametrize("answer", [b"\0\0\0\1\xc1", frames.pack({"id": 1})])
def test_undecodable_answer_leaves_the_outcome_unknown(tmp_path: Path, answer: bytes):
    """An answer that cannot be decoded raises OutcomeUnknown, because the request was sent."""
    path = str(tmp_path / "odd")
    hello = {"hello": 1, "version": "", "node": {"id": 1, "name": ""}, "cluster": "", "may": ["write"]}
    with sockets.listen(path) as server:
        server.setblocking(True)

        def serve() -> None:
            accepted, _ = server.accept()
            with accepted:
                accepted.recv(1 << 16)
                accepted.sendall(
                    frames.pack({**hello, "max_file_bytes": 9, "log_index": 0, "piece_bytes": PIECE_BYTES})
                )
                accepted.recv(1 << 16)
                accepted.sendall(answer)
                accepted.recv(1 << 16)

        threading.Thread(target=serve, daemon=True).start()
        with Client(path) as client, pytest.raises(OutcomeUnknown, match="is not clusterd") as caught:
            client.put("a", b"", operation_id="f" * 32)
    assert caught.value.operation_id == "f" * 32


def test_watch_continues_after_a_restart(serve: Callable[..., ServedNode]):
    """After the daemon has restarted, a watch continues after the last change received."""
    first = serve()
    with Client(first.path) as client:
        client.put("a", b"")
    watch = Client(first.path).watch(revision=0)
    assert next(watch)["path"] == "a"
    first.stop()
    second = serve()
    second.backend.changes = first.backend.changes
    second.backend.revision = 1
    with Client(second.path) as client:
        client.put("b", b"")
    assert next(watch)["path"] == "b"


def test_a_listing_of_many_pages_is_one_listing(node: ServedNode):
    """`ls` returns the entries of all pages in one listing."""
    node.backend.revision = 1
    for number in range(2500):
        node.backend._enter(f"f{number:05d}", "file", b"")
    with Client(node.path) as client:
        listing = client.ls()
    assert [entry["path"] for entry in listing["entries"]] == [f"f{number:05d}" for number in range(2500)]
    assert listing["more"] is False


async def test_pages_are_fetched_when_they_are_wanted(node: ServedNode, monkeypatch: pytest.MonkeyPatch):
    """Both clients fetch a page only when the caller asks for it."""
    for number in range(2500):
        node.backend._enter(f"f{number:05d}", "file", b"")
    asked = []
    listed = node.backend.files.ls
    monkeypatch.setattr(node.backend, "ls", lambda *arguments: asked.append(arguments) or listed(*arguments))
    with Client(node.path) as client:
        pages = client.pages()
        assert len(next(pages)["entries"]) == len(next(pages)["entries"]) == 1000
    async with AsyncClient(node.path) as client:
        assert [len(page["entries"]) async for page in client.pages()] == [1000, 1000, 500]
    assert len(asked) == 2 + 3


async def test_the_async_client_makes_calls_at_once_and_streams(node: ServedNode):
    """Many calls share one connection, and each stream has its own."""
    import asyncio

    async with AsyncClient(node.path) as client:
        answers = await asyncio.gather(*(client.put(f"f{n}", b"x") for n in range(20)), client.quorum())
        assert sorted(answer["revision"] for answer in answers[:20]) == list(range(1, 21))
        verdicts = client.watch_quorum()
        assert (await anext(verdicts))["quorate"] is True
        node.run_in_loop(lambda: node.backend.set_quorate(False))
        assert (await anext(verdicts))["quorate"] is False
        await verdicts.aclose()
        with pytest.raises(NoQuorum):
            await client.put("x", b"")
        changes = client.watch(revision=18)
        assert [(await anext(changes))["revision"] for _ in range(2)] == [19, 20]
        await changes.aclose()
        assert len((await client.ls())["entries"]) == 20


async def test_the_async_client_finds_a_restarted_daemon(serve: Callable[..., ServedNode]):
    """The asynchronous client connects again after a restart of the daemon."""
    first = serve()
    async with AsyncClient(first.path) as client:
        await client.ping()
        first.stop()
        with pytest.raises(ClientError):
            await client.ping()
        second = serve()
        assert await client.ping()
        second.stop()
        serve()
        assert (await client.put("a", b""))["revision"] == 1


def loaded(code: str) -> set[str]:
    done = subprocess.run(
        [sys.executable, "-c", f"{code}\nimport sys\nprint(*sys.modules)"], capture_output=True, text=True, check=True
    )
    return set(done.stdout.split())


def test_the_client_imports_no_daemon_code_and_only_msgpack():
    """Importing the package loads none of the daemon's modules and nothing that is slow to load."""
    modules = loaded("import clusterd.client")
    ours = {name for name in modules if name.split(".")[0] in ("clusterd", "transport", "cfs", "quorum")}
    assert ours <= {
        "clusterd",
        "clusterd.client",
        "clusterd.client.calls",
        "clusterd.client.connection",
        "clusterd.client.errors",
        "clusterd.client.protocol",
        "clusterd.client.sync",
        "clusterd.control",
        "clusterd.control.client_errors",
        "clusterd.control.codes",
        "clusterd.control.frames",
        "clusterd.control.sockets",
        "transport",
        "transport.errors",
    }
    heavy = {"pydantic", "rich", "typer", "asyncio", "uvloop", "cryptography", "dataclasses", "pathlib", "structlog"}
    assert not modules & heavy
