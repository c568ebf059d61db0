"""Stores which guests are still to be started after this boot, so that a restart of the service starts none again."""

from __future__ import annotations

import os
from pathlib import Path

from clusterd.host.process_stat import start_time
from guests.qemu.places import Places, read_record, write_record


def read_boot_list(places: Places) -> list[int] | None:
    """Return the guests in their order, or None if the list has not been made since this boot."""
    record = read_record(places.run / "boot")
    return list(record["guests"]) if record and record["boot"] == _boot_id(places) else None


def write_boot_list(places: Places, guests: list[int]) -> None:
    write_record(places.run / "boot", {"boot": _boot_id(places), "guests": guests})


def cross_off(places: Places, vmid: int) -> None:
    """Remove a guest that has been started, stopped or moved."""
    if vmid in (guests := read_boot_list(places) or []):
        write_boot_list(places, [one for one in guests if one != vmid])


def _boot_id(places: Places) -> str:
    """Return a name for this boot. A lab's node boots with the process group that its keeper creates."""
    if places.in_lab:
        return f"{os.getpgid(0)} {start_time(os.getpgid(0))}"
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
