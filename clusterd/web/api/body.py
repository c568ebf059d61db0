"""Reads the bodies of API requests, in bounded memory."""

from __future__ import annotations

import json
from typing import Any

from starlette.requests import Request

from clusterd.client import UsageError
from clusterd.web.api.refusals import too_large, wrong_type

MAX_JSON = 1 << 20
MAX_FIELDS = 16_384
"""Maximum number of fields in all objects of a body together. Each unknown field costs memory for its error."""
MAX_DISCARDED = 16 << 20


class Body:
    """The body of one request."""

    def __init__(self, request: Request) -> None:
        self._request = request
        self._more = True

    async def read(self, most: int) -> bytes:
        """Read and return the whole request body.

        Raises Refusal if the body is larger than `most` bytes, and UsageError if it is incomplete.
        """
        announced = self._request.headers.get("content-length", "0")
        if announced.isdecimal() and int(announced[:20]) > most:
            raise too_large(most)
        body = bytearray()
        while self._more:
            body += await self._receive()
            if len(body) > most:
                raise too_large(most)
        return bytes(body)

    async def read_object(self) -> dict[str, Any]:
        """Parse the request body as a JSON object. Return {} if there is no body.

        Raises Refusal if the body is too large or has the wrong content type, and UsageError if it is malformed.
        """
        body = await self.read(MAX_JSON)
        if not body:
            return {}
        if self._request.headers.get("content-type", "").partition(";")[0].strip().lower() != "application/json":
            raise wrong_type("application/json")
        try:
            value = json.loads(body, parse_float=_parse_number, object_pairs_hook=_Objects().make)
        except (ValueError, RecursionError):
            raise UsageError("the request's body is not JSON") from None
        if not isinstance(value, dict):
            raise UsageError("the request's body is not a JSON object")
        return value

    async def discard(self) -> None:
        """Read and discard the rest of the body. Otherwise, many clients would never read the error response.

        A client that sent an Expect header is still waiting to send its body, so there is nothing to discard.
        """
        if "expect" in self._request.headers:
            return
        size = 0
        try:
            while self._more and size < MAX_DISCARDED:
                size += len(await self._receive())
        except UsageError:
            return

    async def _receive(self) -> bytes:
        message = await self._request.receive()
        if message["type"] != "http.request":
            self._more = False
            raise UsageError("the connection was closed before the request was complete")
        self._more = message.get("more_body", False)
        piece: bytes = message.get("body", b"")
        return piece


class _Objects:
    """Builds the JSON objects of a request body, and limits their total number of fields."""

    def __init__(self) -> None:
        self._fields = 0

    def make(self, fields: list[tuple[str, Any]]) -> dict[str, Any]:
        self._fields += len(fields)
        if self._fields > MAX_FIELDS:
            raise UsageError(f"the request's body has more than {MAX_FIELDS} fields")
        return dict(fields)


def _parse_number(text: str) -> float:
    """Parse a JSON number. Return an int for a whole number such as 3.0, because JSON treats it as an integer."""
    number = float(text)
    return int(number) if number.is_integer() else number
