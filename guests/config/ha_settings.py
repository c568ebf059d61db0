"""Reads and writes `ha/guests/VMID`, the file that makes a guest an HA guest.

Proxmox VE's ha/resources.cfg is deliberately ignored. Using it would enable HA for guests that have never passed the
safety checks.
"""

from __future__ import annotations

from typing import NamedTuple

from clusterd.paths import HA_GUESTS
from guests.config.guest_file import format_keys, read_keys
from guests.config.syntax import parse_number

DEFAULT_GRACE_PERIOD = 10  # seconds
MAX_GRACE_PERIOD = 3600  # seconds


class HaSettings(NamedTuple):
    """The settings of an HA guest.

    grace_period: seconds for which the guest runs on a node without quorum, before it is fenced.
    node:         the ID of the node that runs the guest, or 0 if the guest was stopped on purpose. A node only ever
                  writes its own ID, and thereby guarantees to fence the guest in time.
    relaxed:      the mark of planned work: the seconds for which that node's fencer may ignore a lost majority, or 0.
    revision:     the file's revision; 0 if it is unknown.

    In the file, the key `patience` holds the sum of `grace_period` and `relaxed`.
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
    return f"{HA_GUESTS}/{vmid}"


def parse_ha_settings(text: str, revision: int = 0) -> HaSettings | None:
    """Parse a guest's HA settings. Return None if the text is empty or invalid."""
    keys = read_keys(text)
    try:
        relaxed = parse_number(keys.get("relaxed", "0"), 0, 1 << 20)
        grace_period = parse_number(keys.get("patience", ""), relaxed + 1, relaxed + MAX_GRACE_PERIOD) - relaxed
        return HaSettings(grace_period, parse_number(keys.get("node", ""), 0, 1 << 32), relaxed, revision)
    except ValueError:
        return None
