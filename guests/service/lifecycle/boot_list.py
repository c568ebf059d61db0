"""Stores the boot list: the guests that have yet to be started after this boot.

The list prevents a guest from being started a second time when clusterd-guests restarts.
"""

from __future__ import annotations

import os
from pathlib import Path

from clusterd.host.process_stat import start_time
from guests.qemu.paths import HostPaths, read_record, write_record


def read_boot_list(paths: HostPaths) -> list[int] | None:
    """Return the IDs of the guests still to be started, in order, or None if this boot has no list yet."""
    record = read_record(paths.run / "boot")
    if record and record["boot"] == _boot_id(paths):
        return list(record["guests"])
    return None


def write_boot_list(paths: HostPaths, guests: list[int]) -> None:
    """Replace the list. `guests` has the IDs of the guests to start, in order."""
    write_record(paths.run / "boot", {"boot": _boot_id(paths), "guests": guests})


def remove_from_list(paths: HostPaths, vmid: int) -> None:
    """Remove a guest from the list of guests to start after this boot.

    Call this when the guest has been started, stopped or migrated.
    """
    waiting = read_boot_list(paths) or []
    if vmid in waiting:
        write_boot_list(paths, [other for other in waiting if other != vmid])


def _boot_id(paths: HostPaths) -> str:
    """Return an ID for the current boot.

    In a lab, each start of a node counts as a boot, so the ID is derived from the node's Unix process group.
    """
    if paths.in_lab:
        return f"{os.getpgid(0)} {start_time(os.getpgid(0))}"
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
