"""Decides which guests start automatically at boot, and in which order."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress

from guests.cluster.tree import Guest
from guests.config.guest_file import is_set
from guests.config.machine import Startup, parse_startup
from guests.config.protection import Protection


def choose_guests(guests: Iterable[Guest], protections: Mapping[int, Protection]) -> list[Guest]:
    """Return the guests to start at boot, in start-up order.

    A protected guest is included if it was running before. Any other guest is included if `onboot` is set.
    """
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
