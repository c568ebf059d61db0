"""Reads and writes `ha/guests/VMID`, the file that marks a guest for automatic restart.

Proxmox VE's ha/resources.cfg is deliberately ignored. Using it would enable automatic restart for guests that have
never passed the safety checks.
"""

from __future__ import annotations

from typing import NamedTuple

from clusterd.paths import PROTECTED_GUESTS
from guests.config.guest_file import format_keys, read_keys
from guests.config.syntax import parse_number

DEFAULT_GRACE_PERIOD, MAX_GRACE_PERIOD = 10, 3600


class HaSettings(NamedTuple):
    """The automatic restart settings of a guest.

    patience: seconds for which the guest runs on a node without quorum, before it is killed.
    node:     the id of the node that runs the guest, or 0 if the guest was stopped on purpose. A node only ever
              writes its own id, and thereby guarantees to kill the guest in time.
    relaxed:  the mark of planned work: the seconds for which that node's guard may ignore a lost majority, or 0.
    revision: that of the file; 0 if it is unknown.

    In the file, the value of the key `patience` includes `relaxed`.
    """

    grace_period: int
    node: int
    relaxed: int = 0
    revision: int = 0

    @property
    def text(self) -> str:
        mark = {"relaxed": self.relaxed} if self.relaxed else {}
        return format_keys({"patience": self.grace_period + self.relaxed, "node": self.node, **mark})


def ha_settings_path(vmid: int) -> str:
    return f"{PROTECTED_GUESTS}/{vmid}"


def parse_ha_settings(text: str, revision: int = 0) -> HaSettings | None:
    """Parse a guest's protection file. Return None if the text is empty or invalid."""
    keys = read_keys(text)
    try:
        relaxed = parse_number(keys.get("relaxed", "0"), 0, 1 << 20)
        grace_period = parse_number(keys.get("patience", ""), relaxed + 1, relaxed + MAX_GRACE_PERIOD) - relaxed
        return HaSettings(grace_period, parse_number(keys.get("node", ""), 0, 1 << 32), relaxed, revision)
    except ValueError:
        return None
