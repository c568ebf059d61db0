"""Decides which guests start without a command, and in which order."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress

from guests.cluster.tree import Guest
from guests.config.guest_file import is_set
from guests.config.machine import Startup, parse_startup
from guests.config.protection import Protection


def choose_guests(guests: Iterable[Guest], protections: Mapping[int, Protection]) -> list[Guest]:
    """Return the guests to start, in start-up order: protected ones that were running, and others with `onboot`."""
    wanted = [
        guest
        for guest in guests
        if (protections[guest.vmid].node if guest.vmid in protections else is_set(guest.keys, "onboot"))
        and not is_set(guest.keys, "template")
    ]
    return sorted(wanted, key=lambda guest: math.inf if (order := startup_of(guest).order) is None else order)


def startup_of(guest: Guest) -> Startup:
    """Return a guest's `startup` setting, or the default if it is invalid."""
    with suppress(ValueError):
        return parse_startup(guest.keys.get("startup", ""))
    return Startup()
