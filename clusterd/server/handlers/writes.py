"""Proposes tree changes for clients and waits for their outcomes.

A file larger than INLINE_BYTES is staged in chunks, and a single small operation commits them. Before this commit, the
request has no effect. The ids of all operations are derived from the request's id, so a repeated request consists of
the same operations, and each is applied at most once (docs/reference/guarantees.md, S3).
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from cfs.errors import StagingGone
from cfs.events import COMMIT_DEADLINE, Outcome
from cfs.limits import INLINE_BYTES, MIB
from cfs.tree.chunked_bytes import Content
from cfs.tree.operations import Kind, Operation, Result
from cfs.tree.outcome_errors import describe_target, outcome_error
from clusterd.server.connections.later_answer import LaterAnswer
from clusterd.server.handlers.uploads import Uploads
from transport.errors import BadArgument, ClusterError, NoQuorum, OutcomeUnknown, Refused
from transport.ids import NodeId
from transport.io.waiters import Waiters

_CHUNK = 64 * 1024  # bytes staged by one operation, which may delay small changes
_WINDOW = 8  # maximum number of concurrent chunks, for all uploads together
_FAST_BYTES = MIB  # the upload of a larger file leaves half of the time to other requests
_CHUNK_WORK = 0.010  # seconds to wait for a chunk; a slower one is waiting for a disk, so the next one may start
OPENING_BYTES = 8 * MIB
"""Limit on the total size of the operations that wait for the store to reopen."""


class OperationId(NamedTuple):
    """The operation id of a request.

    text:  the id as the client sent it.
    since: a log index that precedes the operation (cfs/tree/operations.py), or 0 if none is known.
    """

    text: str
    id: bytes
    since: int


class Proposals:
    """Proposes writes for the clients of one node.

    writer:  this node.
    propose: passes an operation to the node. Raises Refused if the node does not accept it.
    opens:   waits for the store to reopen. Returns True if the operation should be proposed again.
    known:   returns True if the outcome of the operation with this id is known.
    uploads: the queue of large files.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        writer: NodeId,
        propose: Callable[[Operation], None],
        opens: Callable[[], Awaitable[bool]],
        known: Callable[[bytes], bool],
        uploads: Uploads,
    ) -> None:
        self._loop = loop
        self._waiting: Waiters[bytes, Outcome] = Waiters(loop)
        self._callbacks: dict[bytes, list[Callable[[Outcome], None]]] = {}
        self._writer = writer
        self._propose = propose
        self._opens = opens
        self._known = known
        self._uploads = uploads
        self._opening = 0
        self._window = asyncio.Semaphore(_WINDOW)

    def on_outcome(self, outcome: Outcome) -> None:
        """Answer the clients that are waiting for this operation."""
        self._waiting.resolve(outcome.operation.id, outcome)
        for callback in self._callbacks.pop(outcome.operation.id, ()):
            callback(outcome)

    def start(
        self, operation: Operation, ident: OperationId, answer: Callable[[Outcome], object]
    ) -> LaterAnswer | None:
        """Propose an operation like `run`, but without an asyncio task. Return None if the store must reopen first.

        answer: builds the client's answer from the outcome of a successful operation.
        """

        def on_outcome(outcome: Outcome) -> None:
            error = _error_of(operation, outcome, ident)
            later.deliver(answer(outcome) if error is None else error)

        def forget() -> None:
            callbacks = self._callbacks.get(operation.id, [])
            if on_outcome in callbacks:
                callbacks.remove(on_outcome)
                if not callbacks:
                    del self._callbacks[operation.id]

        later = LaterAnswer(COMMIT_DEADLINE, forget)
        operation.writer, operation.time = self._writer, operation.time or time.time_ns()
        self._callbacks.setdefault(operation.id, []).append(on_outcome)
        try:
            self._propose(operation)
        except BaseException as error:
            later.abandon()
            if isinstance(error, NoQuorum):
                return None
            if isinstance(error, OutcomeUnknown):
                error.operation_id = ident.text
            raise
        return later

    async def run(self, operation: Operation, ident: OperationId) -> Outcome:
        """Propose an operation and wait for its outcome.

        If the operation is refused, the matching error is raised. Raises OutcomeUnknown if it may have been applied.
        """
        return await self._wait_for(operation, await self._propose_when_open(operation, ident), ident)

    async def _propose_when_open(self, operation: Operation, ident: OperationId) -> asyncio.Future[Outcome]:
        """Propose an operation and return a future for its outcome. Raises Refused or Expired if it is not accepted."""
        operation.writer, operation.time = self._writer, operation.time or time.time_ns()
        try:
            try:
                return self._submit(operation)
            except NoQuorum:
                if not await self._wait_for_store(len(operation.data)):
                    raise
            return self._submit(operation)
        except OutcomeUnknown as unknown:
            unknown.operation_id = ident.text
            raise

    async def _wait_for_store(self, size: int) -> bool:
        """Wait for the store to reopen. Return True if the operation should be proposed again.

        Returns False immediately if the waiting operations would exceed OPENING_BYTES.
        """
        if self._opening + size > OPENING_BYTES:
            return False
        self._opening += size
        try:
            return await self._opens()
        finally:
            self._opening -= size

    def _submit(self, operation: Operation) -> asyncio.Future[Outcome]:
        """Pass an operation to the node. All clients that have sent the same request receive the same outcome."""
        future = self._waiting.add(operation.id)
        try:
            self._propose(operation)
        except BaseException:
            self._waiting.discard(operation.id, future)
            raise
        return future

    async def _wait_for(self, operation: Operation, future: asyncio.Future[Outcome], ident: OperationId) -> Outcome:
        try:
            outcome = await future
        finally:
            self._waiting.discard(operation.id, future)
        if (error := _error_of(operation, outcome, ident)) is not None:
            raise error
        return outcome

    async def put(self, ident: OperationId, path: str, data: Content, condition: int | None, mtime: int = 0) -> Outcome:
        """Write a whole file of any size.

        condition: the revision that the file must currently have, or None to write unconditionally.
        mtime:     nanoseconds since 1970, or 0 for the current time.
        Raises StagingGone if the store has dropped staged chunks of the file. The operation id cannot be reused then.
        """
        if len(data) <= INLINE_BYTES:
            return await self.run(
                Operation(ident.id, Kind.PUT, path, bytes(data), condition=condition, since=ident.since, time=mtime),
                ident,
            )
        commit = Operation(
            ident.id,
            Kind.PUT_STAGED,
            path,
            size=len(data),
            staging=_staging(ident),
            condition=condition,
            since=ident.since,
            time=mtime,
        )
        if self._known(ident.id):
            return await self.run(commit, ident)
        await self._uploads.enter(len(data))
        try:
            await self._stage(ident, path, data)
            return await self.run(commit, ident)
        finally:
            self._uploads.leave(len(data))

    async def _stage(self, ident: OperationId, path: str, data: Content) -> None:
        """Upload all chunks of a large file to the store's staging area, in order.

        Returns early if the store has dropped chunks. The commit then fails too, so the request has a final outcome.
        """
        started = 0.0  # when the last chunk was proposed
        pending: list[asyncio.Task[Outcome]] = []
        refused: Refused | OutcomeUnknown | None = None
        try:
            for offset in range(0, len(data), _CHUNK):
                if offset and len(data) > _FAST_BYTES:
                    await asyncio.wait(pending[-1:], timeout=_CHUNK_WORK)
                    await asyncio.sleep(self._loop.time() - started)
                await self._window.acquire()
                started = self._loop.time()
                pending = [one for one in pending if not one.done() or one.exception() is not None]  # free their data
                if any(one.done() for one in pending):
                    self._window.release()
                    break  # after a failed chunk, the next ones would be refused
                operation = _chunk(ident, path, data, offset)
                try:
                    future = await self._propose_when_open(operation, ident)
                except BaseException:
                    self._window.release()
                    raise
                future.add_done_callback(lambda _: self._window.release())
                pending.append(self._loop.create_task(self._wait_for(operation, future, ident)))
                await asyncio.sleep(0)  # a chunk blocks the event loop for a while: let the ring continue
        except (Refused, OutcomeUnknown) as error:
            refused = error
        except BaseException:
            for one in pending:
                one.cancel()
            await asyncio.gather(*pending, return_exceptions=True)
            raise
        # Wait for all chunks, even if one has failed: none may still be pending when the next upload starts.
        ends = await asyncio.gather(*pending, return_exceptions=True)
        for end in ends:
            if isinstance(end, StagingGone):
                return
            if isinstance(end, BaseException):
                raise end
        if refused is not None:
            raise refused

    def refuse_waiting(self, error: Refused) -> None:
        """Refuse the uploads that are still queued."""
        self._uploads.refuse(error)


def _error_of(operation: Operation, outcome: Outcome, ident: OperationId) -> ClusterError | None:
    """Return the error to raise if an operation was refused or its outcome is unknown. Return None if it succeeded."""
    if outcome.result is None:
        return OutcomeUnknown(f"{describe_target(operation)}: {outcome.reason}", ident.text)
    refused = outcome_error(operation, outcome.result)
    if isinstance(refused, OutcomeUnknown):
        refused.operation_id = ident.text  # the request's id, not a chunk's
    elif refused is not None:
        refused.final = operation.id == ident.id
    return refused


def _chunk(ident: OperationId, path: str, data: Content, offset: int) -> Operation:
    """Return the operation that stages the chunk at `offset`.

    The operation's id is a hash that includes the chunk's content. A different file that is sent with the same request
    id therefore cannot continue this upload. The hash also includes the staging id (see `_staging`).
    """
    chunk = data[offset : offset + _CHUNK]
    staging = _staging(ident)
    made = hashlib.sha256(staging + offset.to_bytes(8, "big"))
    made.update(chunk)
    return Operation(made.digest()[:16], Kind.STAGE, path, chunk, offset=offset, staging=staging, since=ident.since)


def _staging(ident: OperationId) -> bytes:
    """Return the id under which the chunks of a large file are staged.

    The id depends on the chunk size. A request that is repeated at a daemon with another chunk size would otherwise
    find the chunks of the first attempt, and be unable to continue the upload.
    """
    return hashlib.sha256(b"%d %b" % (_CHUNK, ident.id)).digest()[:16]


def parse_operation_id(text: str) -> OperationId:
    """Parse an operation id: 32 hex digits, optionally followed by a dash and `since` in hex. Raises BadArgument."""
    name, dash, since = text.partition("-")
    try:
        ident = OperationId(text, bytes.fromhex(name), int(since, 16) if dash else 0)
    except ValueError:
        ident = OperationId(text, b"", 0)
    if len(ident.id) != 16 or not 0 <= ident.since < 1 << 64:
        form = "32 hex digits, optionally followed by a dash and a log index"
        raise BadArgument(f"invalid operation id {text!r}: use {form}")
    return ident


def revision_of(outcome: Outcome) -> int:
    """Return the revision created by a completed operation."""
    result: Result | None = outcome.result
    assert result is not None
    return result.revision
