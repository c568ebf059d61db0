"""Sends file content with little memory per connection, however slowly the client reads."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping

from starlette.responses import StreamingResponse

BINARY = "application/octet-stream"
PIECE_BYTES = 64 * 1024


def file_response(data: bytes, headers: Mapping[str, str]) -> StreamingResponse:
    """Return a file as a download. Browsers must never display it, because it could contain HTML or a script."""
    return StreamingResponse(_pieces(data), media_type=BINARY, headers={**headers, "content-length": str(len(data))})


async def _pieces(data: bytes) -> AsyncIterator[bytes]:
    """Yield a file in pieces, because a TLS connection keeps a buffer as large as the largest piece."""
    for start in range(0, len(data), PIECE_BYTES):
        yield data[start : start + PIECE_BYTES]
