"""Reads requests: the client's address, and bodies of limited size."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar
from urllib.parse import parse_qsl

from starlette.requests import ClientDisconnect, HTTPConnection, Request

from clusterd.auth.rate_limit import canonical_address
from clusterd.client import UsageError

MAX_BODY = 64 * 1024
MAX_FIELDS = 200
MAX_REPEATED = 1024
"""Maximum length of an address or a name that a page repeats to a caller who has not been identified."""
_T = TypeVar("_T")


def address_of(request: HTTPConnection) -> str:
    return canonical_address(request.client.host) if request.client is not None else "?"


async def read_body(request: Request, most: int = MAX_BODY) -> bytes:
    """Return the request's body. Raises UsageError if the body is incomplete or larger than `most` bytes."""
    body = bytearray()
    try:
        async for piece in request.stream():
            body += piece
            if len(body) > most:
                raise UsageError(f"the request is larger than {most} bytes")
    except ClientDisconnect:
        raise UsageError("the connection was closed before the request was complete") from None
    return bytes(body)


async def read_form(request: Request, most: int = MAX_BODY) -> dict[str, str]:
    """Return the fields of a submitted form.

    Raises UsageError if the form is incomplete, is larger than `most` bytes, or has too many fields.
    """
    body = await read_body(request, most)
    try:
        return dict(parse_qsl(body.decode("utf-8", "replace"), keep_blank_values=True, max_num_fields=MAX_FIELDS))
    except ValueError:
        raise UsageError(f"the form has more than {MAX_FIELDS} fields") from None


async def while_connected(request: Request, work: Coroutine[Any, Any, _T]) -> _T:
    """Await `work` and return its result. If the browser disconnects first, cancel it and raise UsageError.

    The request body must already have been read.
    """
    tasks = working, leaving = asyncio.create_task(work), asyncio.create_task(_wait_for_disconnect(request))
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        if not working.done():
            raise UsageError("the browser has disconnected")
        return working.result()
    finally:
        working.cancel()
        leaving.cancel()
        await asyncio.wait(tasks)


async def _wait_for_disconnect(request: Request) -> None:
    while (await request.receive())["type"] != "http.disconnect":
        pass
