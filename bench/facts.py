"""Describes the machine on which the figures were measured."""

from __future__ import annotations

import os
import platform
import sys
from pathlib import Path


def machine(directory: Path) -> dict[str, str | int | float]:
    """Return facts about the machine. directory: the location of the stores."""
    return {
        "cpu": _first("/proc/cpuinfo", "model name"),
        "cores": len(os.sched_getaffinity(0)),
        "memory_mib": int(_first("/proc/meminfo", "MemTotal").split()[0]) >> 10,
        "kernel": platform.release(),
        "python": f"{platform.python_version()} in {sys.base_prefix}",
        "disk": _filesystem(directory),
        "load_1m": load(),
        "root": os.geteuid() == 0,
    }


def load() -> float:
    """Return the load average of the last minute."""
    return os.getloadavg()[0]


def _first(path: str, key: str) -> str:
    """Return the value of the first line `key : value` of a proc file, or "0"."""
    for line in Path(path).read_text(encoding="utf-8").splitlines():
        name, _, value = line.partition(":")
        if name.strip() == key:
            return value.strip()
    return "0"


def _filesystem(directory: Path) -> str:
    """Return the type and the device of the file system that contains `directory`."""
    target, best, found = str(directory.resolve()), "", "unknown"
    for line in Path("/proc/self/mounts").read_text(encoding="utf-8").splitlines():
        device, point, kind = line.split()[:3]
        inside = target == point or target.startswith(point.rstrip("/") + "/")
        if inside and len(point) >= len(best):
            best, found = point, f"{kind} on {device}"
    return found


def stolen_seconds() -> float:
    """Return how long a hypervisor has kept an average processor of this machine waiting, since its start."""
    ticks = int(Path("/proc/stat").read_text().split(maxsplit=9)[8])
    return ticks / os.sysconf("SC_CLK_TCK") / (os.cpu_count() or 1)
