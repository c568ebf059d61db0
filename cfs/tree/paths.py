"""Normalizes, validates and splits tree paths.

A path consists of names joined by `/`, without a leading slash. The root is the empty string. Paths are compared byte
for byte, without case folding or Unicode normalization.
"""

from __future__ import annotations

import re

from cfs.limits import NAME_BYTES
from cfs.tree.operations import Code

_FORBIDDEN_PARTS = frozenset({"", ".", ".."})
_UNUSUAL = re.compile(r"(^|/)(\.|/|$)|\0").search


def normalize(path: str) -> str:
    """Remove leading, trailing and repeated slashes from a path. Raises ValueError for `.`, `..` and NUL."""
    if not _UNUSUAL(path):
        return path
    parts = [part for part in path.split("/") if part]
    if any(part in (".", "..") or "\0" in part for part in parts):
        raise ValueError("`.`, `..` and NUL are not allowed in a path")
    return "/".join(parts)


def check_path(path: str, depth: int) -> Code:
    """Validate a path, and return OK, NAME_INVALID or TOO_DEEP.

    The root counts as invalid, because no operation may change it.

    depth: the maximum number of components in a path.
    """
    parts = path.split("/")
    if len(parts) > depth:
        return Code.TOO_DEEP
    if not _FORBIDDEN_PARTS.isdisjoint(parts) or "\0" in path:
        return Code.NAME_INVALID
    if len(path) > NAME_BYTES // 4:  # UTF-8 takes at most 4 bytes per character, so short paths always fit
        for part in parts:
            if len(part) > NAME_BYTES or len(part.encode("utf-8", "surrogatepass")) > NAME_BYTES:
                return Code.NAME_INVALID
    return Code.OK


def parent(path: str) -> str:
    """Return the directory that contains `path`; the empty string for a top-level entry."""
    return path.rpartition("/")[0]
