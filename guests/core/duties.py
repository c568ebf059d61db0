"""Decides what a node must do with a guest: start it again, put it under its guard, stop it, or take it over."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from enum import Enum

from guests.config.ha_settings import HaSettings
from guests.core.planned_work import PlannedWork

MISSING_FILE_TIMEOUT = 30.0
"""Seconds for which a guest may run without a file. Some editors remove a file briefly while they save it."""
TURN = 5.0
"""Seconds that each node gets to restart a guest, before the next one tries too."""
MAX_RESTARTS, RESTART_WINDOW = 3, 600.0
"""The limit on automatic restarts of a protected guest: at most MAX_RESTARTS within RESTART_WINDOW seconds."""


class Duty(Enum):
    NONE = "none"
    START = "start"
    FENCE = "guard"  # give the guard the patience that the tree has
    REFUSE = "refuse"  # the file was moved by hand, so the guest may still run on the node that its protection names


def find_duty(ha_settings: HaSettings, me: int, grace_period: int | None, planned: PlannedWork) -> Duty:
    """Decide what the owner of a protected guest must do.

    patience: the one that the guard has, 0 if it has none; None if the guest is not running.
    """
    if not ha_settings.node:
        return Duty.NONE
    if ha_settings.node != me:
        return Duty.REFUSE
    if grace_period is None:
        return Duty.NONE if planned.revision else Duty.START
    return Duty.NONE if 0 < grace_period <= ha_settings.grace_period else Duty.FENCE


def may_restart(starts: Collection[float], now: float) -> bool:
    """Return True if a guest may be restarted once more. starts: the times of its last automatic restarts."""
    return sum(now - then < RESTART_WINDOW for then in starts) < MAX_RESTARTS


def interim_grace_period(present: int, wanted: int) -> int:
    """Return the guard's patience while a new one is being committed. It never exceeds the old or the new one.

    present: 0 if the guest is not protected yet.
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
    """Return the seconds for which this node leaves a takeover to other candidates. The order depends on the guest."""
    names = sorted({*candidates, me})
    return (names.index(me) - vmid) % len(names) * TURN


def find_crowded_out(needs: Mapping[int, tuple[int, Collection[str]]], free: Mapping[str, int]) -> list[int]:
    """Return the guests for which no memory might be left if all were restarted, in whichever order.

    needs: guest number -> its MiB, and the nodes that could run it.
    free:  node name -> MiB.
    """
    fitting = {
        node: {one: size for one, (size, at) in needs.items() if node in at and size <= free[node]} for node in free
    }

    def is_safe(vmid: int, size: int) -> bool:
        rivals, to_fill = dict[int, int](), 0  # the MiB that others must take to leave no room on any node
        for node in (node for node in free if vmid in fitting[node]):
            others = {one: theirs for one, theirs in fitting[node].items() if one != vmid}
            if size + sum(others.values()) <= free[node]:
                return True
            rivals |= others
            to_fill += max(free[node] - size + 1, min(others.values()))
        return sum(rivals.values()) < to_fill

    return [vmid for vmid, (size, _) in sorted(needs.items()) if not is_safe(vmid, size)]
