"""Finds out whether the tree is close to one of its limits, and which directory is to blame."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from cfs.limits import Limits
from cfs.tree.permissions import is_private
from clusterd.control.responses.status import Problem
from clusterd.health.problems import error, warning
from clusterd.text import format_size, printable

WARNING_SHARE = 0.9
_LAST_BYTES = 1 / 128  # of the limit; by default, the largest file no longer fits
_LAST_ENTRIES = 16  # a joining node or a lock needs a few at once
_DEPTH, _MAX_NAME = 3, 100


class Shortage(NamedTuple):
    """The use of a limit. of_bytes: True for the total size, and False for the number of entries."""

    is_full: bool
    of_bytes: bool
    used: int
    limit: int


def find_shortage(size: int, entries: int, limits: Limits) -> Shortage | None:
    """Return the more urgent shortage of a tree with `size` bytes, or None if both limits are far away."""
    both = (
        Shortage(size > (1 - _LAST_BYTES) * limits.total_bytes, True, size, limits.total_bytes),
        Shortage(entries > limits.entries - _LAST_ENTRIES, False, entries, limits.entries),
    )
    return max((one for one in both if one.used >= WARNING_SHARE * one.limit), default=None)


def find_largest(weights: Iterable[tuple[str, int]]) -> str:
    """Return the largest top-level directory, or a subdirectory that makes up most of it; `/` for the top's own files.

    Names within private directories are not revealed.

    weights: the path of each entry, and how much it counts.
    """
    sums = Counter[tuple[str, ...]]()
    for path, weight in weights:
        parts = tuple(path.split("/", _DEPTH)[:-1]) or ("",)
        for depth in range(1, len(parts) + 1):
            sums[parts[:depth]] += weight
    found: tuple[str, ...] = max((one for one in sums if len(one) == 1), key=sums.__getitem__, default=("",))
    for one in sorted((one for one in sums if one[0] == found[0] and 2 * sums[one] > sums[found]), key=len):
        if not is_private("/".join(one[:-1])):
            found = one
    return "/".join(found) or "/"


def capacity_problem(shortage: Shortage, largest: str) -> Problem:
    """Return the problem for a shortage. largest: the result of `find_largest`, or "" if it is not known yet."""
    if shortage.of_bytes:
        use = f"{format_size(shortage.used)} of {format_size(shortage.limit)}"
    else:
        use = f"{shortage.used:,} of {shortage.limit:,} entries"
    name = printable(largest[:_MAX_NAME])
    use += f"; the largest directory is {name}" if name else ""
    fix = f"Delete files that are no longer needed; to list them: clusterctl fs ls -R {shlex.quote(name or '/')}"
    if shortage.is_full:
        return error("capacity", None, f"/etc/pve is full, so writes fail: {use}", fix, code="tree_full")
    return warning("capacity", None, f"/etc/pve is almost full: {use}", fix, code="tree_almost_full")
