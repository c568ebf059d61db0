"""Parses `ha/unprotected`, where `node sleep` of version 0.4.0 listed the guests whose HA it had turned off.

Nothing adds to this file any more. `status` names its guests until `ha add`, `ha remove` or `guest destroy`.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from guests.config.ha_settings import MAX_GRACE_PERIOD
from guests.config.syntax import parse_number


def parse_suspended_ha(text: str) -> dict[int, int]:
    """Return VMID -> the guest's former grace period in seconds. Invalid lines are skipped."""
    grace_periods = {}
    for line in text.splitlines():
        vmid, _, grace_period = line.partition(": ")
        with suppress(ValueError):
            grace_periods[parse_number(vmid, 1, 1 << 32)] = parse_number(grace_period, 1, MAX_GRACE_PERIOD)
    return grace_periods


def format_suspended_ha(grace_periods: Mapping[int, int]) -> str:
    return "".join(f"{vmid}: {grace_period}\n" for vmid, grace_period in sorted(grace_periods.items()))
