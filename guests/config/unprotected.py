"""Reads and writes `ha/unprotected`, the list of guests whose protection is suspended while nodes sleep.

Protection needs three votes. With fewer, a protected guest could neither start nor move, but would still be killed.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from guests.config.protection import MAX_PATIENCE
from guests.config.syntax import parse_number


def parse_unprotected(text: str) -> dict[int, int]:
    """Return guest number -> its usual patience in seconds. Invalid lines are skipped."""
    found = {}
    for line in text.splitlines():
        vmid, _, patience = line.partition(": ")
        with suppress(ValueError):
            found[parse_number(vmid, 1, 1 << 32)] = parse_number(patience, 1, MAX_PATIENCE)
    return found


def format_unprotected(patiences: Mapping[int, int]) -> str:
    return "".join(f"{vmid}: {patience}\n" for vmid, patience in sorted(patiences.items()))
