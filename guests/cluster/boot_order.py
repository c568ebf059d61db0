"""Decides which guests start automatically at boot, and in which order."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress

from clusterd.control.codes import MAX_STOP_RANK
from guests.cluster.tree import Guest
from guests.config.guest_file import is_set, read_keys
from guests.config.ha_settings import HaSettings
from guests.config.machine import Startup, parse_startup


def choose_guests(guests: Iterable[Guest], ha_guests: Mapping[int, HaSettings]) -> list[Guest]:
    """Return the guests to start at boot, in start-up order.

    An HA guest is included if it was running before. Any other guest is included if `onboot` is set.
    """
    chosen = []
    for guest in guests:
        ha_settings = ha_guests.get(guest.vmid)
        should_run = bool(ha_settings.node) if ha_settings else is_set(guest.keys, "onboot")
        if should_run and not is_set(guest.keys, "template"):
            chosen.append(guest)
    return sorted(chosen, key=lambda guest: rank_of(guest.text))


def rank_of(text: str) -> int:
    """Return the rank in the start-up order that a guest's file sets, at least 1. Guests stop in the reverse order."""
    order = startup_of(text).order
    return MAX_STOP_RANK if order is None else order + 1


def startup_of(text: str) -> Startup:
    """Return the `startup` setting in a guest's file, or the default if it is invalid."""
    with suppress(ValueError):
        return parse_startup(read_keys(text).get("startup", ""))
    return Startup()
