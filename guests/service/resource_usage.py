"""Publishes the resource usage of this node's guests for monitoring programs, in Proxmox VE's column format."""

from __future__ import annotations

import math
import os
import re
import time
from contextlib import suppress

from clusterd.host.process_stat import read_stat
from guests.cluster import reports, tree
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
        self._last = -reports.INTERVAL
        self._ticks: dict[Process, int] = {}

    async def publish(self, owners: dict[int, str]) -> None:
        """Publish the guests' metrics if the report interval has passed.

        owners: guest number -> node name, for this node's guests only.
        """
        seconds = time.monotonic() - self._last
        if seconds < 0.9 * reports.INTERVAL or not owners:
            return
        self._last, earlier, self._ticks = time.monotonic(), self._ticks, {}
        for guest in await tree.read_guests(self._host.cluster, owners):
            keys, instance, now = guest.keys, self._host.running(guest.vmid), int(time.time())
            cores = 1
            with suppress(ValueError):
                cores = math.prod(parse_number(keys.get(key, "1"), 1, 1024) for key in ("cores", "sockets"))
            cpu = memory = _UNKNOWN
            if instance is not None:
                with suppress(OSError):
                    process = instance.process
                    ticks = self._ticks[process] = read_stat(process.pid).cpu
                    used = (ticks - earlier.get(process, ticks)) / os.sysconf("SC_CLK_TCK")
                    cpu, memory = f"{used / seconds / cores:.4f}", str(process.resident())
            name = re.sub(r"[^\w.-]", "", keys.get("name", ""))[:128] or f"vm{guest.vmid}"
            state = (now - instance.since, name, "running") if instance else (0, name, "stopped")
            columns = (*state, int(is_set(keys, "template")), now, cores, cpu, (memory_of(keys) or 0) << 20, memory)
            line = ":".join(map(str, (*columns, *[_UNKNOWN] * 6)))
            await self._host.cluster.set_value(f"{_KEY}{guest.vmid}", line.encode())
