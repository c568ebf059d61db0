"""Collects the chunks of large files during their upload.

Each chunk is sent in an ordered STAGE operation, which must begin where the previous chunk ended. A small PUT_STAGED
operation then creates the file. Uploads are replicated, and their number and size are limited.

When a new chunk does not fit, the uploads that have been idle the longest are dropped. Idle time is measured by
`touched`, which is a log index and not a clock time, so all nodes drop the same uploads.
"""

from __future__ import annotations

import hashlib

from cfs.limits import INLINE_BYTES, Limits
from cfs.tree.chunked_bytes import ChunkedBytes
from cfs.tree.entries import StagedUpload


class Staging:
    """Holds all uploads in progress, by their 16-byte id.

    dirty: the uploads changed since the last `TreeState.take_delta`; None = removed.
    """

    __slots__ = ("_digests", "dirty", "size", "uploads")

    def __init__(self, uploads: dict[bytes, StagedUpload] | None = None) -> None:
        self.uploads: dict[bytes, StagedUpload] = dict(uploads or {})
        self.size = sum(staged.size for staged in self.uploads.values())
        self.dirty: dict[bytes, StagedUpload | None] = {}
        self._digests: dict[bytes, hashlib._Hash] = {}

    def size_of(self, ident: bytes) -> int:
        """Return the number of bytes staged for an upload; 0 if it does not exist."""
        staged = self.uploads.get(ident)
        return staged.size if staged else 0

    def append(self, ident: bytes, chunk: bytes, index: int, limits: Limits) -> int:
        """Add a chunk to an upload, and drop idle uploads if there is no room for it. Return the upload's new length.

        The caller must check that this upload alone does not exceed staging_bytes.
        """
        old = self.uploads.get(ident)
        chunks = old.chunks if old else ()
        if chunks and len(chunks[-1]) + len(chunk) <= INLINE_BYTES:  # join small chunks to keep the list short
            chunks = (*chunks[:-1], chunks[-1] + chunk)
        else:
            chunks = (*chunks, chunk)
        others = sorted((staged.touched, key) for key, staged in self.uploads.items() if key != ident)
        count = len(others) + 1
        for _, key in others:
            if self.size + len(chunk) <= limits.staging_bytes and count <= limits.staging_count:
                break
            self.drop(key)
            count -= 1
        if old is None:
            self._digests[ident] = hashlib.sha256()
        if ident in self._digests:  # missing if the upload began before a restart
            self._digests[ident].update(chunk)
        made = StagedUpload(chunks, self.size_of(ident) + len(chunk), index)
        self.uploads[ident] = made
        self.size += len(chunk)
        self.dirty[ident] = made
        return made.size

    def content(self, ident: bytes) -> ChunkedBytes:
        """Return an upload's whole content."""
        return ChunkedBytes(self.uploads[ident].chunks)

    def digest(self, ident: bytes) -> bytes:
        """Return the SHA-256 of an upload's whole content; empty if the upload began before a restart."""
        made = self._digests.get(ident)
        return made.digest() if made is not None else b""

    def drop(self, ident: bytes) -> None:
        """Remove an upload if it exists."""
        staged = self.uploads.pop(ident, None)
        self._digests.pop(ident, None)
        if staged is not None:
            self.size -= staged.size
            self.dirty[ident] = None


def make_upload(data: bytes, touched: int) -> StagedUpload:
    """Create a staged upload from `data`, split into chunks of INLINE_BYTES."""
    chunks = tuple(data[start : start + INLINE_BYTES] for start in range(0, len(data), INLINE_BYTES))
    return StagedUpload(chunks, len(data), touched)
