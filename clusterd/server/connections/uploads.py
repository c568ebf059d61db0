"""Collects the content of large files, which clients send in pieces before the request (frames.py).

Each piece is decoded as it arrives. Decoding a request of 16 MiB at once would block the event loop.
"""

from __future__ import annotations

from typing import Any

from cfs.limits import INLINE_BYTES
from cfs.tree.chunked_bytes import ChunkedBytes
from clusterd.control.frames import FrameError

PIECE_BYTES = INLINE_BYTES
"""Size in bytes of each piece except the last."""


class Contents:
    """Collects the pieces of a file that one client is uploading.

    most: the size limit in bytes; 0 for clients without write permission.
    """

    __slots__ = ("_pieces", "_size", "most")

    def __init__(self, most: int) -> None:
        self.most = most
        self._pieces: list[bytes] = []
        self._size = 0

    def add(self, piece: bytes) -> None:
        """Add the next piece of the file.

        Raises FrameError if the piece is empty, exceeds a size limit, or arrives after the file's last piece.
        """
        self._size += len(piece)
        ended = bool(self._pieces) and len(self._pieces[-1]) < PIECE_BYTES
        if ended or not piece or len(piece) > PIECE_BYTES or self._size > self.most:
            raise FrameError("unexpected file data")
        self._pieces.append(piece)

    def complete(self, arguments: dict[str, Any]) -> None:
        """Add the collected content, if any, to the arguments of the next request.

        Raises FrameError if the request does not expect content.
        """
        if not self._pieces:
            return
        content, self._pieces, self._size = ChunkedBytes(self._pieces), [], 0
        match arguments:
            case {"data": None}:
                arguments["data"] = content
            case {"parts": [{"op": "put", "data": None} as part]}:
                part["data"] = content
            case _:
                raise FrameError("file data sent before a request that takes none")
