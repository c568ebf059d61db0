"""Decides what a node must do with a guest: restart it, register it with the fencer, stop it, or recover it."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from enum import Enum

from guests.config.ha_settings import HaSettings
from guests.core.planned_work import PlannedWork

MISSING_FILE_TIMEOUT = 30.0
"""Seconds for which a guest may run without a file. Some editors remove a file briefly while they save it."""
TURN = 5.0
"""Seconds that each node gets for the failover of a guest, before the next node tries too."""
MAX_RESTARTS = 3
"""The limit on automatic restarts of an HA guest within RESTART_WINDOW."""
RESTART_WINDOW = 600.0
"""Seconds for which an automatic restart counts toward MAX_RESTARTS."""


class Duty(Enum):
    NONE = "none"
    START = "start"
    FENCE = "guard"  # give the fencer the grace period from the HA settings
    REFUSE = "refuse"  # the file was moved by hand, so the guest may still run on the node that its HA settings name


def find_duty(ha_settings: HaSettings, me: int, grace_period: int | None, planned: PlannedWork) -> Duty:
    """Decide what the owner of an HA guest must do.

    me:           this node's ID.
    grace_period: the seconds that the fencer has for the guest, or 0 if it has none; None if the guest is not running.
    """
    if not ha_settings.node:
        return Duty.NONE
    if ha_settings.node != me:
        return Duty.REFUSE
    if grace_period is None:
        return Duty.NONE if planned.revision else Duty.START
    return Duty.NONE if 0 < grace_period <= ha_settings.grace_period else Duty.FENCE


def may_restart(starts: Collection[float], now: float) -> bool:
    """Return True if a guest may be restarted once more.

    starts: the times of its last automatic restarts.
    """
    recent = [start for start in starts if now - start < RESTART_WINDOW]
    return len(recent) < MAX_RESTARTS


def interim_grace_period(present: int, wanted: int) -> int:
    """Return the fencer's grace period while a new one is being committed: the shorter of the old and the new one.

    present: 0 if the guest is not an HA guest yet.
    """
    return min(present or wanted, wanted)


def time_to_stop(owner: str | None, others: Collection[str], missing_since: float) -> float:
    """Return the time from which a guest must not run on this node any longer, or infinity.

    owner:         the node whose directory has the guest's file; None if there is no file.
    others:        the other configured nodes. An unknown owner may be this node, while it is being renamed.
    missing_since: the time at which the file was first missed.
    """
    if owner is None:
        return missing_since + MISSING_FILE_TIMEOUT
    return -math.inf if owner in others else math.inf


def turn_delay(vmid: int, me: str, candidates: Collection[str]) -> float:
    """Return the seconds for which this node leaves a failover to other candidates. The order depends on the VMID."""
    names = sorted({*candidates, me})
    nodes_ahead = (names.index(me) - vmid) % len(names)
    return nodes_ahead * TURN


def find_crowded_out(needs: Mapping[int, tuple[int, Collection[str]]], free: Mapping[str, int]) -> list[int]:
    """Return the guests for which no memory might be left if all were restarted, in whichever order.

    needs: VMID -> the guest's memory in MiB, and the nodes that could run it.
    free:  node name -> its free memory in MiB.
    """
    # For each node: the guests that it could run if they came alone, with their memory.
    fitting: dict[str, dict[int, int]] = {}
    for node, free_memory in free.items():
        fitting[node] = {vmid: size for vmid, (size, nodes) in needs.items() if node in nodes and size <= free_memory}

    def always_fits(vmid: int, size: int) -> bool:
        rivals: dict[int, int] = {}
        to_fill = 0  # the MiB that the rivals must take to leave too little on every node
        for node, free_memory in free.items():
            if vmid not in fitting[node]:
                continue
            others = {other: other_size for other, other_size in fitting[node].items() if other != vmid}
            if size + sum(others.values()) <= free_memory:
                return True
            rivals |= others
            to_fill += max(free_memory - size + 1, min(others.values()))
        return sum(rivals.values()) < to_fill

    return [vmid for vmid, (size, _) in sorted(needs.items()) if not always_fits(vmid, size)]
