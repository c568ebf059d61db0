"""Stores which guests have yet to start after this boot, so that restarting the service does not start them twice."""

from __future__ import annotations

import os
from pathlib import Path

from clusterd.host.process_stat import start_time
from guests.qemu.paths import HostPaths, read_record, write_record


def read_boot_list(paths: HostPaths) -> list[int] | None:
    """Return the guests in their order, or None if the list has not been made since this boot."""
    record = read_record(paths.run / "boot")
    return list(record["guests"]) if record and record["boot"] == _boot_id(paths) else None


def write_boot_list(paths: HostPaths, guests: list[int]) -> None:
    write_record(paths.run / "boot", {"boot": _boot_id(paths), "guests": guests})


def remove_from_list(paths: HostPaths, vmid: int) -> None:
    """Remove a guest from the list, because it has been started, stopped or moved."""
    if vmid in (guests := read_boot_list(paths) or []):
        write_boot_list(paths, [one for one in guests if one != vmid])


def _boot_id(paths: HostPaths) -> str:
    """Return the id of this boot. In a lab, each start of a node counts as a boot; its process group identifies it."""
    if paths.in_lab:
        return f"{os.getpgid(0)} {start_time(os.getpgid(0))}"
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
