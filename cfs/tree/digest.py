"""Computes a 32-byte digest of the tree at the cost of one hash per changed entry.

An entry's digest is the SHA-256 of its canonical encoding. The tree's digest is computed from the sum of these digests
modulo 2^256. The order of entries therefore does not matter, and a change costs one subtraction and one addition.

Each entry also belongs to one of 256 buckets, chosen by the CRC-32 of its path, and each bucket has its own sum.
Comparing the bucket sums shows which parts of two trees differ, so a transfer sends only those parts.

The sums detect faults, but not entries forged by a member. This is sufficient, because members trust each other.

The digest of a large file's entry covers the digest of the file's data instead of the data itself. The data is hashed
chunk by chunk during the upload, and its digest stays valid when the file is renamed. Hashing 16 MiB at once would
block every node's event loop for a tenth of a second.
"""

from __future__ import annotations

import hashlib
import struct
import zlib
from collections.abc import Iterable

from cfs.limits import INLINE_BYTES, PATH_BYTES
from cfs.tree.chunked_bytes import Content
from cfs.tree.entries import DIRECTORY, FILE, Entry
from cfs.tree.operations import MAX_TIME
from transport.errors import WireError

BUCKETS = 256
DIGEST_BYTES = 32
LARGE = 9
"""The type of a large file in encoded entries and in the database, used instead of FILE."""
LARGE_BYTES = INLINE_BYTES
"""A file of more than this many bytes counts as large if it was written at store level 2 or above."""
MAX_ENTRY = (16 << 20) + PATH_BYTES + 64  # maximum bytes of an encoded entry
MAX_REVISION = 1 << 62
_MASK = (1 << 256) - 1
_ENTRY = struct.Struct("!BHQQQH")  # type, writer, revision, created, mtime, path length
_FINAL = struct.Struct("!16sQ32s")
_TAG = b"clusterd tree 1\0"


def make_entry(
    path: str,
    kind: int,
    data: Content,
    *,
    revision: int,
    created: int,
    mtime: int,
    writer: int,
    content_digest: bytes = b"",
) -> Entry:
    """Create an entry and compute its digest.

    content_digest: SHA-256 of a large file's data; empty for all other entries.
    """
    made = Entry(path, kind, data, revision, created, mtime, writer, 0, content_digest)
    made.digest = entry_digest(made)
    return made


def entry_digest(entry: Entry) -> int:
    """Compute the expected value of `entry.digest`, assuming that `entry.content_digest` is correct."""
    return _sha256_number(_encode_head(entry), entry.content_digest or bytes(entry.data))


def encode_entry(entry: Entry) -> bytes:
    """Return the canonical encoding of an entry.

    It consists of u8 type, u16 writer, u64 revision, u64 created, u64 mtime, u16 path length, the path and the data.
    """
    return b"".join((_encode_head(entry), bytes(entry.data)))


def encoded_type(entry: Entry) -> int:
    """Return the entry's type as encoded: FILE, DIRECTORY or LARGE."""
    return LARGE if entry.content_digest else entry.type


def _encode_head(entry: Entry) -> bytes:
    path = entry.path.encode()
    return _ENTRY.pack(encoded_type(entry), entry.writer, entry.revision, entry.created, entry.mtime, len(path)) + path


def _sha256_number(data: bytes | memoryview, more: bytes = b"") -> int:
    made = hashlib.sha256(data)
    made.update(more)
    return int.from_bytes(made.digest(), "big")


def decode_entry(data: bytes | memoryview) -> Entry:
    """Decode an entry, and compute its digest from the encoded bytes. Raises WireError."""
    if not _ENTRY.size <= len(data) <= MAX_ENTRY:
        raise WireError(f"entry: {len(data)} bytes, expected {_ENTRY.size} to {MAX_ENTRY}")
    kind, writer, revision, created, mtime, size = _ENTRY.unpack_from(data)
    body = _ENTRY.size + size
    if (
        kind not in (FILE, DIRECTORY, LARGE)
        or size > PATH_BYTES
        or body > len(data)
        or (kind == DIRECTORY and body < len(data))
        or (kind == LARGE and len(data) - body <= LARGE_BYTES)
        or mtime > MAX_TIME
        or max(revision, created) > MAX_REVISION
    ):
        raise WireError(f"entry: invalid fields (type {kind}, path of {size} bytes, {len(data)} bytes in total)")
    try:
        path = str(data[_ENTRY.size : body], "utf-8")
    except UnicodeDecodeError as error:
        raise WireError("entry: the path is not UTF-8") from error
    if kind != LARGE:
        return Entry(path, kind, bytes(data[body:]), revision, created, mtime, writer, _sha256_number(data))
    content = hashlib.sha256(data[body:]).digest()
    digest = _sha256_number(data[:body], content)
    return Entry(path, FILE, bytes(data[body:]), revision, created, mtime, writer, digest, content)


def bucket_of(path: str) -> int:
    """Return the bucket of a path, 0 to 255. It is the same on every node and in every process."""
    return zlib.crc32(path.encode("utf-8", "surrogatepass")) & (BUCKETS - 1)


class TreeDigest:
    """Maintains the sum of a tree's entry digests, in total and for each bucket."""

    __slots__ = ("_buckets", "_sum")

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self._sum = 0
        self._buckets = [0] * BUCKETS
        for entry in entries:
            self.add(entry)

    def add(self, entry: Entry) -> None:
        self._change(entry.path, entry.digest)

    def remove(self, entry: Entry) -> None:
        self._change(entry.path, -entry.digest)

    def _change(self, path: str, amount: int) -> None:
        bucket = bucket_of(path)
        self._sum = (self._sum + amount) & _MASK
        self._buckets[bucket] = (self._buckets[bucket] + amount) & _MASK

    def digest(self, revision: int) -> bytes:
        """Return a 32-byte digest of the entries and the revision. Equal digests mean equal entries and revisions."""
        return hashlib.sha256(_FINAL.pack(_TAG, revision, self._sum.to_bytes(DIGEST_BYTES, "big"))).digest()

    def bucket_sums(self) -> tuple[bytes, ...]:
        """Return the 256 bucket sums, 32 bytes each."""
        return tuple(value.to_bytes(DIGEST_BYTES, "big") for value in self._buckets)
