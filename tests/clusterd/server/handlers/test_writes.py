"""Writes of local clients: carried out at most once, completely or not at all."""

from __future__ import annotations

import asyncio
import hashlib
import tracemalloc
from collections.abc import Callable
from typing import Any

import pytest

from cfs.errors import Expired, StagingGone
from cfs.events import Outcome, StoreSettings
from cfs.limits import INLINE_BYTES, MIB, Limits
from cfs.replication.pending import PendingWrites as UnderWay
from cfs.tree.operations import Kind, Operation
from cfs.tree.state import TreeState
from clusterd.client.protocol import WRITE_TIMEOUT
from clusterd.server.handlers.uploads import Share, Uploads
from clusterd.server.handlers.writes import OPENING_BYTES, OperationId, Proposals, parse_operation_id
from tests.cfs.building import op, run
from transport.errors import BadArgument, NoQuorum, OutcomeUnknown, QueueFull, Refused

NAME = "ab" * 16 + "-1"
ONE = parse_operation_id(NAME)
BIG = bytes(range(256)) * (INLINE_BYTES // 256) + b"end"  # five chunks


class Store:
    """The log of one node. Proposed operations wait for `apply`, unless `refuse` returns an error."""

    def __init__(self, window: int = 1000) -> None:
        self.state = TreeState(window=window)
        self.state.advance(1)
        self.seen: list[Operation] = []
        self.refuse: Callable[[Operation], Refused | None] = lambda operation: None
        self.answers: Callable[[Operation], bool] = lambda operation: True
        self.opening: asyncio.Future[bool] | None = None
        self._under_way = UnderWay(StoreSettings())
        self._queue: list[Operation] = []
        self.requests = Proposals(
            asyncio.get_running_loop(),
            1,
            self.propose,
            self._opens,
            lambda ident: self.state.outcome(ident) is not None,
            Uploads(asyncio.get_running_loop(), lambda: Share(2 << 20, 2)),
        )

    async def _opens(self) -> bool:
        return await self.opening if self.opening is not None else False

    def propose(self, operation: Operation) -> None:
        refusal = self.refuse(operation)
        if refusal is not None:
            raise refusal
        known = self.state.outcome(operation.id)
        if known is not None:
            self.requests.on_outcome(Outcome(operation, known, repeated=True))
        elif self._under_way.add(operation, 0.0) is not None:
            self._queue.append(operation)

    async def apply(self) -> None:
        """Apply all proposed operations, including those that follow from the answers."""
        for _ in range(50):
            await asyncio.sleep(0)
            self.answer()

    def answer(self) -> int:
        """Apply and answer the proposed operations. Return their number."""
        queue, self._queue = self._queue, []
        for operation in queue:
            self._under_way.remove(operation.id)
            self.seen.append(operation)
            result = None
            if self.answers(operation):
                result = self.state.apply(Operation.decode(operation.encode()), self.state.index + 1).result
            self.requests.on_outcome(Outcome(operation, result, "quorum was lost"))
        return len(queue)

    def put(self, data: bytes = BIG, ident: OperationId = ONE, path: str = "f") -> asyncio.Task[Outcome]:
        return asyncio.ensure_future(self.requests.put(ident, path, data, None))


def test_an_operation_id_may_contain_a_log_index():
    """Without a log index, the id is unique only for a limited number of log records."""
    assert (ONE.id, ONE.since) == (bytes.fromhex("ab" * 16), 1)
    assert parse_operation_id("ab" * 16) == ("ab" * 16, ONE.id, 0)
    for bad in ("", "ab", "ab" * 16 + "-", "ab" * 17, "ab" * 16 + "-" + "f" * 17, "ab" * 16 + "--1"):
        with pytest.raises(BadArgument):
            parse_operation_id(bad)


async def test_all_operations_of_a_request_carry_its_log_index():
    """Small files, and the chunks and the commit of large ones, carry the log index of the request."""
    store = Store()
    small, large = store.put(b"x"), store.put(BIG, parse_operation_id("cd" * 16 + "-1"), "g")
    await store.apply()
    assert small.result().result is not None
    assert large.result().result is not None
    assert [operation.kind for operation in store.seen] == [Kind.PUT, *[Kind.STAGE] * 5, Kind.PUT_STAGED]
    assert {operation.since for operation in store.seen} == {1}
    assert store.state.cat("g") == BIG


async def test_two_equal_requests_are_one_operation():
    """Two equal requests are carried out once, and get the same outcome."""
    store = Store()
    first, again = store.put(b"x"), store.put(b"x")
    await store.apply()
    assert first.result().result == again.result().result
    assert len(store.seen) == 1


async def test_other_content_under_a_pending_id_is_refused():
    """A request that has the id of a pending one but different content is refused."""
    store = Store()
    first, other = store.put(b"x"), store.put(b"y")
    await store.apply()
    assert first.result().result is not None
    assert isinstance(other.exception(), Refused)
    assert store.state.cat("f") == b"x"


async def test_only_the_stored_outcome_of_a_request_is_final():
    """The refusal of a chunk or of a proposal says nothing about an earlier attempt."""
    store = Store()
    store.put(b"x")
    other = store.put(b"y")
    stored = asyncio.ensure_future(store.requests.put(parse_operation_id("cd" * 16), "no/such", b"", None))
    chunk = asyncio.ensure_future(store.requests.run(Operation(bytes(16), Kind.STAGE, "f", b""), ONE))
    await store.apply()
    assert [task.exception().final for task in (stored, other, chunk)] == [True, False, False]


async def test_two_large_files_under_one_id_are_never_mixed():
    """If two large files are sent under the same id, either one of them is written completely, or neither."""
    store = Store()
    store.answers = lambda operation: operation.kind is not Kind.PUT_STAGED
    first = store.put(BIG)
    await store.apply()
    assert isinstance(first.exception(), OutcomeUnknown)
    store.answers = lambda operation: True
    other = store.put(bytes(len(BIG)))
    await store.apply()
    assert isinstance(other.exception(), Refused)
    again = store.put(BIG)
    await store.apply()
    assert again.result().result is not None
    assert store.state.cat("f") == BIG


async def test_chunks_of_another_size_are_not_reused():
    """A retry stages all chunks again if the first attempt used a different chunk size."""
    store = Store()
    for offset in range(0, len(BIG), INLINE_BYTES):
        chunk = BIG[offset : offset + INLINE_BYTES]
        ident = hashlib.sha256(ONE.id + offset.to_bytes(8, "big") + chunk).digest()[:16]
        run(store.state, Operation(ident, Kind.STAGE, "f", chunk, offset=offset, staging=ONE.id, since=1))
    upload = store.put()
    await store.apply()
    assert upload.result().result is not None
    assert store.state.cat("f") == BIG


async def test_staged_chunks_are_released_from_memory():
    """The daemon holds a large file only once, in addition to the store's copy."""
    store = Store()
    run(store.state, op(Kind.RAISE, data=b"\2"), op(Kind.SET_LIMITS, "", Limits(file_bytes=4 * MIB).encode()))
    upload = store.put(bytes(4 * MIB))
    tracemalloc.start()
    try:
        while not upload.done():
            await asyncio.sleep(0.001)
            store.answer()
            store.seen.clear()
        assert tracemalloc.get_traced_memory()[1] < 6 * MIB
    finally:
        tracemalloc.stop()


class Hours(asyncio.SelectorEventLoop):
    """An event loop whose clock advances instead of waiting."""

    def __init__(self) -> None:
        super().__init__()
        self._now = 0.0
        self._select = self._selector.select
        self._selector.select = self._skip  # type: ignore[attr-defined]

    def time(self) -> float:
        return self._now

    def _skip(self, timeout: float | None = None) -> list[Any]:
        self._now += timeout or 0.0
        return self._select(0)


@pytest.mark.slow
def test_the_largest_file_is_written_within_the_timeout_on_slow_disks():
    """Chunks do not wait for each other while a disk is busy."""

    async def seconds(disk: float) -> float:
        store, loop = Store(), asyncio.get_running_loop()
        run(store.state, op(Kind.SET_LIMITS, "", Limits(file_bytes=16 * MIB).encode()))

        def taken(_: Operation) -> None:
            loop.call_later(disk, store.answer)

        store.refuse = taken
        began = loop.time()
        assert (await store.put(bytes(16 * MIB))).result is not None
        return loop.time() - began

    with asyncio.Runner(loop_factory=Hours) as runner:
        assert runner.run(seconds(0.1)) < 0.6 * WRITE_TIMEOUT


@pytest.mark.parametrize(("size", "batches"), [(MIB, [8, 8, 1]), (MIB + 65536, [1] * 18)])
def test_a_large_file_leaves_time_for_other_requests(size: int, batches: list[int]):
    """A file of more than a mebibyte has only one pending chunk at a time."""

    async def answered() -> list[int]:
        store, together = Store(), []
        run(store.state, op(Kind.SET_LIMITS, "", Limits(file_bytes=2 * MIB).encode()))
        upload = store.put(bytes(size))
        while not upload.done():
            await asyncio.sleep(0.001)
            together.append(store.answer())
        assert upload.result().result is not None
        return [count for count in together if count]

    with asyncio.Runner(loop_factory=Hours) as runner:
        assert runner.run(answered()) == batches


async def test_an_unknown_outcome_of_a_chunk_carries_the_id_of_the_request():
    """A retry under the chunk's id could write the file twice."""
    store = Store()
    store.answers = lambda operation: operation.kind is not Kind.STAGE
    upload = store.put()
    await store.apply()
    error = upload.exception()
    assert isinstance(error, OutcomeUnknown)
    assert error.operation_id == NAME
    store.answers = lambda operation: True
    again = store.put(ident=parse_operation_id(error.operation_id))
    await store.apply()
    assert again.result().result is not None


async def test_no_chunk_follows_a_refused_one():
    """No chunk is proposed after a refused one, so that a retry can continue there."""
    store = Store()
    full = iter([None, QueueFull("full")])
    store.refuse = lambda operation: next(full, None)
    upload = store.put()
    await store.apply()
    assert isinstance(upload.exception(), QueueFull)
    assert [operation.offset for operation in store.seen] == [0]
    again = store.put()
    await store.apply()
    assert again.result().result is not None
    assert store.state.cat("f") == BIG


def evict(store: Store) -> None:
    """Drop the staged chunks, as the store does when other uploads need the space."""
    limits = Limits(staging_count=1)
    run(store.state, op(Kind.SET_LIMITS, "", limits.encode()), op(Kind.STAGE, "", b"x", staging=b"o" * 16))


@pytest.mark.parametrize("when", [Kind.STAGE, Kind.PUT_STAGED])
async def test_an_id_cannot_be_used_again_after_its_chunks_were_dropped(when: Kind):
    """An id whose chunks were dropped is spent, so that no pending attempt under this id can succeed later."""
    store = Store()
    seen = 0

    def drop(operation: Operation) -> bool:
        nonlocal seen
        seen += 1
        if operation.kind is when and (when is Kind.PUT_STAGED or operation.offset):
            evict(store)
        return True

    store.answers = drop
    upload = store.put()
    await store.apply()
    assert isinstance(upload.exception(), StagingGone)
    assert store.state.outcome(ONE.id) is not None
    fresh = store.put(ident=parse_operation_id("cd" * 16 + "-1"))
    store.answers = lambda operation: True
    await store.apply()
    assert fresh.result().result is not None


async def test_a_large_file_is_not_uploaded_again_after_its_commit():
    """A retry only returns the known outcome."""
    store = Store(window=6)
    upload = store.put()
    await store.apply()
    assert upload.result().result is not None
    run(store.state, *(op(Kind.PUT, "other", b"") for _ in range(4)))
    again = store.put()
    await store.apply()
    assert again.result().repeated
    assert len(store.seen) == 6


async def test_a_very_late_retry_is_expired():
    """A very late retry of a small or large file is refused as expired, and the error contains the request's id."""
    store = Store(window=6)
    upload = store.put()
    await store.apply()
    assert upload.result().result is not None
    run(store.state, *(op(Kind.PUT, "other", b"") for _ in range(9)))
    revision = store.state.revision
    again = store.put()
    await store.apply()
    error = again.exception()
    assert isinstance(error, Expired)
    assert error.operation_id == NAME
    assert store.state.revision == revision


async def test_waiting_uploads_are_refused_when_the_node_leaves():
    """When the node leaves, uploads that were never proposed are refused, so their outcome is known."""
    store = Store()
    uploads = [store.put(ident=parse_operation_id(f"{n:032x}-1"), path=f"f{n}") for n in range(3)]
    await asyncio.sleep(0)
    store.requests.refuse_waiting(NoQuorum("this node is leaving the cluster"))
    await store.apply()
    assert [upload.exception() is None for upload in uploads] == [True, True, False]
    assert isinstance(uploads[2].exception(), NoQuorum)


async def test_writes_wait_for_a_store_that_is_reopening():
    """Writes wait in order for the store to reopen, up to a limit on their total size."""
    store = Store()
    store.opening = asyncio.get_running_loop().create_future()
    store.refuse = lambda operation: NoQuorum("opening")
    size = OPENING_BYTES // INLINE_BYTES
    writes = [store.put(bytes(INLINE_BYTES), parse_operation_id(f"{n:032x}-1"), f"f{n}") for n in range(size + 1)]
    await store.apply()
    assert [write.done() for write in writes] == [False] * size + [True]
    assert isinstance(writes[-1].exception(), NoQuorum)
    store.refuse = lambda operation: None
    store.opening.set_result(True)
    await store.apply()
    assert all(write.result().result is not None for write in writes[:-1])
    assert [operation.path for operation in store.seen] == [f"f{n}" for n in range(size)]
