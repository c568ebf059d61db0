"""Defines what a joining host and the cluster both need to know about the host's guests."""

from __future__ import annotations

import hashlib

MAX_GUESTS = 500
"""The number of guests whose numbers fit into one request, and can be reserved and released in one transaction."""
MAX_DISKS = 8
"""The number of shared disks by which the cluster recognizes a guest. It is lower if a host has very many guests."""
PLACEHOLDER = b"#This number is reserved for a guest of a host that is joining the cluster.\nlock: joining\n"
"""The content of a guest's file until its host has written the real one."""


def digest_of(data: bytes) -> str:
    """Return the digest by which the cluster recognizes a guest's file that it has already."""
    return hashlib.sha256(data).hexdigest()[:16]
