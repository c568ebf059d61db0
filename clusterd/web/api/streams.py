"""Streams the daemon's events to HTTP clients as server-sent events.

Each event is one JSON object. For changes to the tree, the event id is a revision. A client that reconnects with the
last id it received misses no changes. A failed stream ends with an `end` event that contains the error.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from typing import Any

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.types import Receive, Scope, Send

from clusterd.client import ClientError, Failed, LimitExceeded, UsageError
from clusterd.client.aioconnection import AsyncConnection
from clusterd.client.protocol import connection_error, event_of
from clusterd.control.requests.base import Operation
from clusterd.control.requests.files import WatchFiles
from clusterd.web.api.arguments import check, parse_query, read_query
from clusterd.web.api.gateway import subscribe
from clusterd.web.api.refusals import HEADERS, history_gone

SILENCE = 15.0
"""Seconds without an event after which a comment is sent, so that both sides notice a broken connection."""
MAX_STREAMS, MAX_OF_USER = 80, 20
"""Maximum number of streams of all users, and of one. Each occupies a connection to the daemon, as pages do."""


async def open_stream(path: str, request: Request, operation: Operation, opened: Counter[str]) -> Response:
    """Return a response that streams an operation's events. Raises ClientError or Refusal if the stream cannot start.

    path:   the path of the daemon's socket.
    opened: the number of open streams for each user. The new stream is included in this count until it ends.
    """
    query = read_query(request)
    last = request.headers.get("last-event-id")
    if operation is WatchFiles.operation and last:
        query["revision"] = [last]
    arguments = parse_query(operation, query, {})
    check(operation, arguments)
    try:
        connection, started = await subscribe(path, request, operation, arguments)
    except (Failed, UsageError) as error:
        if operation is not WatchFiles.operation:
            raise
        # The changes are no longer stored, or the revision is ahead of this node's tree.
        raise history_gone(error) from None
    user = connection.hello.user
    if opened[user] >= MAX_OF_USER or opened.total() >= MAX_STREAMS:
        await connection.close()
        raise LimitExceeded(
            f"{user} already has {opened[user]} open streams (all users: {opened.total()})", "close some first"
        )
    return EventStream(connection, path, started.get("revision"), opened)


class EventStream(StreamingResponse):
    """A response that lasts until the client or the daemon closes its connection.

    path:   the daemon's socket.
    start:  the revision after which a stream of changes begins; None for other streams.
    opened: see `open_stream`.
    """

    def __init__(self, connection: AsyncConnection, path: str, start: int | None, opened: Counter[str]) -> None:
        super().__init__(self._events(), media_type="text/event-stream", headers=HEADERS)
        self._connection = connection
        self._path = path
        self._start = start
        self._opened = opened
        self._opened[connection.hello.user] += 1

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await super().__call__(scope, receive, send)
        finally:  # even if the client disconnects before the first event
            self._opened -= Counter([self._connection.hello.user])  # also forgets users without streams
            await self._connection.close()

    async def _events(self) -> AsyncIterator[str]:
        yield ":\n\n" if self._start is None else f"id: {self._start}\n\n"
        try:
            while True:
                try:
                    async with asyncio.timeout(SILENCE):
                        message = await self._connection.receive()
                except TimeoutError:
                    yield ":\n\n"
                    continue
                yield self._write(event_of(message, self._connection.hello.node_id))
        except OSError as error:
            yield _end(connection_error(self._path, error))
        except ClientError as error:
            yield _end(error)

    def _write(self, event: Mapping[str, Any]) -> str:
        ident = "" if self._start is None else f"id: {event['revision']}\n"
        return f"{ident}data: {json.dumps(event)}\n\n"


def _end(error: ClientError) -> str:
    return f"event: end\ndata: {json.dumps({'error': error.as_dict()})}\n\n"
