"""Publishes the resource usage of this node's guests for monitoring programs, in Proxmox VE's column format."""

from __future__ import annotations

import math
import os
import re
import time
from contextlib import suppress

from clusterd.host.process_stat import read_stat
from guests.cluster import reports, tree
from guests.cluster.tree import Guest
from guests.config.guest_file import is_set, memory_of
from guests.config.syntax import parse_number
from guests.qemu.paths import Process
from guests.service.host import Host

_KEY = "rrd/pve2.3-vm/"
_UNKNOWN = "U"


class Usage:
    """Publishes one line of metrics for each guest, at most once per report interval."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._published_at = -reports.INTERVAL
        self._ticks: dict[Process, int] = {}  # the CPU time of each QEMU process at that time, in clock ticks

    async def publish(self, owners: dict[int, str]) -> None:
        """Publish the guests' metrics if the report interval has passed.

        owners: guest ID -> node name, for this node's guests only.
        """
        seconds = time.monotonic() - self._published_at
        if seconds < 0.9 * reports.INTERVAL or not owners:
            return
        self._published_at = time.monotonic()
        earlier_ticks = self._ticks
        self._ticks = {}

        for guest in await tree.read_guests(self._host.cluster, owners):
            line = self._measure(guest, earlier_ticks, seconds)
            await self._host.cluster.set_value(f"{_KEY}{guest.vmid}", line.encode())

    def _measure(self, guest: Guest, earlier_ticks: dict[Process, int], seconds: float) -> str:
        """Return a guest's line of metrics, and remember its CPU time.

        earlier_ticks: the CPU times that were measured `seconds` ago.
        """
        keys = guest.keys
        instance = self._host.running(guest.vmid)
        now = int(time.time())
        vcpus = 1
        with suppress(ValueError):
            vcpus = math.prod(parse_number(keys.get(key, "1"), 1, 1024) for key in ("cores", "sockets"))

        cpu_load = _UNKNOWN
        used_memory = _UNKNOWN
        if instance is not None:
            with suppress(OSError):
                process = instance.process
                ticks = read_stat(process.pid).cpu
                self._ticks[process] = ticks
                cpu_seconds = (ticks - earlier_ticks.get(process, ticks)) / os.sysconf("SC_CLK_TCK")
                used_memory = str(process.resident())
                cpu_load = f"{cpu_seconds / seconds / vcpus:.4f}"

        uptime = now - instance.since if instance else 0
        name = re.sub(r"[^\w.-]", "", keys.get("name", ""))[:128] or f"vm{guest.vmid}"
        state = "running" if instance else "stopped"
        template = int(is_set(keys, "template"))
        max_memory = (memory_of(keys) or 0) << 20

        columns = [uptime, name, state, template, now, vcpus, cpu_load, max_memory, used_memory]
        columns += [_UNKNOWN] * 6  # disks and network
        return ":".join(map(str, columns))
