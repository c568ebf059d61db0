"""Publishes this host's resource usage to all nodes, as metrics.

The values come from /proc. Reading them does not block, and takes about half a millisecond on the event loop. Nothing
is written to disk. The daemon suspends its reports while another program, such as Proxmox VE's pvestatd, reports this
node's metrics.
"""

from __future__ import annotations

import os
import time
from asyncio import AbstractEventLoop
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cfs.node_status.metrics import NODE_KEY, PREFIX, NodeSample
from transport.core import Log
from transport.errors import Refused

LEFT_TO_OTHERS = 60.0
"""Seconds to wait after another program's last report before resuming the daemon's own reports."""
_KIB = 1024


@dataclass(frozen=True, slots=True)
class Ticks:
    """CPU time since the host booted, summed over all CPUs. Only ratios of these values are used."""

    total: int
    idle: int
    iowait: int


def read_ticks(stat: bytes) -> Ticks:
    """Parse the CPU times in the first line of /proc/stat: user, nice, system, idle, iowait, irq, softirq, steal.

    The remaining fields, the guest times, are ignored because they are already included in `user`.
    """
    values = [int(value) for value in stat.split(b"\n", 1)[0].split()[1:9]]
    return Ticks(sum(values), values[3], values[4])


def read_memory(meminfo: bytes) -> dict[str, int]:
    """Parse /proc/meminfo into a mapping from field name to size in bytes."""
    rows = (line.split() for line in meminfo.splitlines())
    return {row[0].decode().rstrip(":"): int(row[1]) * _KIB for row in rows if len(row) > 1}


def read_traffic(dev: bytes, cards: Callable[[str], bool]) -> tuple[int, int]:
    """Parse /proc/net/dev. Return the total bytes received and sent by all network cards.

    Bridges and guest interfaces are not counted. Their traffic either passes through a card too, or stays on the host.

    cards: returns True if the named interface is a network card.
    """
    received = sent = 0
    for line in dev.splitlines()[2:]:
        name, _, numbers = line.partition(b":")
        if cards(name.decode(errors="replace").strip()):
            values = numbers.split()
            received, sent = received + int(values[0]), sent + int(values[8])
    return received, sent


def sample(before: Ticks, proc: Path = Path("/proc"), net: Path = Path("/sys/class/net")) -> tuple[NodeSample, Ticks]:
    """Return the host's current resource usage and CPU ticks.

    before: the CPU ticks from the previous sample.
    Raises OSError, ValueError or LookupError if a value is missing from /proc.
    """
    ticks = read_ticks((proc / "stat").read_bytes())
    memory = read_memory((proc / "meminfo").read_bytes())
    received, sent = read_traffic((proc / "net/dev").read_bytes(), lambda name: (net / name / "device").exists())
    span = max(1, ticks.total - before.total)
    root = os.statvfs("/")
    idle = ticks.idle - before.idle + ticks.iowait - before.iowait
    result = NodeSample(
        uptime=int(time.clock_gettime(time.CLOCK_BOOTTIME)),
        sub=0,
        time=int(time.time()),
        load=round(os.getloadavg()[0], 2),
        cpus=os.cpu_count() or 1,
        cpu=min(1.0, max(0.0, 1 - idle / span)),
        iowait=min(1.0, max(0.0, (ticks.iowait - before.iowait) / span)),
        memory=memory["MemTotal"],
        memory_used=memory["MemTotal"] - memory["MemAvailable"],
        swap=memory["SwapTotal"],
        swap_used=memory["SwapTotal"] - memory["SwapFree"],
        root=root.f_blocks * root.f_frsize,
        root_used=(root.f_blocks - root.f_bfree) * root.f_frsize,
        received=received,
        sent=sent,
    )
    return result, ticks


class HostMetrics:
    """Reports this host's resource usage. `start` must be called first."""

    _log: Log

    def __init__(
        self, loop: AbstractEventLoop, node: Callable[[], str], set_value: Callable[[str, bytes], None]
    ) -> None:
        """Prepare to send reports.

        node:      returns this node's name.
        set_value: sets a status value; may raise Refused.
        """
        self._loop = loop
        self._node = node
        self._set_value = set_value
        self._ticks = Ticks(0, 0, 0)
        self._others = -LEFT_TO_OTHERS
        self._disabled = False

    def start(self, log: Log) -> None:
        """Take the sample from which the first report counts the CPU usage."""
        self._log = log
        self._sample()

    def on_value_set(self, key: str) -> None:
        """Suspend the daemon's own metric reports if `key` shows that a local program is reporting node metrics."""
        if key.startswith(PREFIX) and "-node" in key.split("/")[1]:
            self._others = self._loop.time()

    def report(self) -> None:
        """Publish the current usage, with the CPU usage since the last call."""
        result = None if self._disabled else self._sample()
        if result is not None and self._loop.time() - self._others >= LEFT_TO_OTHERS:
            with suppress(Refused):  # this node's other status values have used up the available space
                self._set_value(f"{PREFIX}{NODE_KEY}{self._node()}", result.format().encode())

    def _sample(self) -> NodeSample | None:
        """Sample the host's resource usage.

        Return None and disable further reports if /proc is restricted, for example by systemd's ProcSubset=pid.
        """
        try:
            result, self._ticks = sample(self._ticks)
        except (OSError, ValueError, LookupError) as error:
            self._log.warning(f"host metrics: disabled: cannot read all values from /proc: {error!r}")
            self._disabled = True
            return None
        return result
