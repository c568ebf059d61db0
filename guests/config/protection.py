"""Reads and writes `ha/guests/VMID`, the file that marks a guest for automatic restart.

Proxmox VE's ha/resources.cfg is deliberately ignored. Using it would enable automatic restart for guests that have
never passed the safety checks.
"""

from __future__ import annotations

from typing import NamedTuple

from clusterd.paths import PROTECTED_GUESTS
from guests.config.guest_file import format_keys, read_keys
from guests.config.syntax import parse_number

DEFAULT_PATIENCE, MAX_PATIENCE = 10, 3600


class Protection(NamedTuple):
    """The automatic restart settings of a guest.

    patience: seconds for which the guest stays paused on a node without quorum, before it is killed.
    node:     the id of the node that runs the guest, or 0 if the guest was stopped on purpose. A node only ever
              writes its own id, and thereby guarantees to kill the guest in time.
    """

    patience: int
    node: int

    @property
    def text(self) -> str:
        return format_keys(self._asdict())


def protection_path(vmid: int) -> str:
    return f"{PROTECTED_GUESTS}/{vmid}"


def parse_protection(text: str) -> Protection | None:
    """Parse a guest's protection file. Return None if the text is empty or invalid."""
    keys = read_keys(text)
    try:
        patience = parse_number(keys.get("patience", ""), 1, MAX_PATIENCE)
        return Protection(patience, parse_number(keys.get("node", ""), 0, 1 << 32))
    except ValueError:
        return None
