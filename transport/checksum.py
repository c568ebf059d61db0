"""Adds checksums to small state files and verifies them.

A state file consists of its content, followed by the first 8 bytes of the content's SHA-256 hash.
`docs/internals/store-format.md` lists the files.
"""

from __future__ import annotations

import hashlib

from transport.errors import WireError

CHECKSUM_BYTES = 8


def append_checksum(content: bytes) -> bytes:
    """Return `content` with its checksum appended."""
    return content + hashlib.sha256(content).digest()[:CHECKSUM_BYTES]


def strip_checksum(data: bytes) -> bytes:
    """Return the content of a state file without its checksum. Raises WireError if the checksum does not match."""
    content = data[:-CHECKSUM_BYTES]
    if len(data) < CHECKSUM_BYTES or append_checksum(content) != data:
        raise WireError("checksum does not match")
    return content
