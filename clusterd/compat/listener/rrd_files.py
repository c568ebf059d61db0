"""Stores the metrics of all nodes, guests and storages in RRD files, from which Proxmox VE draws its graphs.

The files are written by rrdcached, a daemon that Proxmox VE installs. Without rrdcached, nothing is stored. Proxmox VE
8 and 9 read different files, and those of version 8 have fewer columns. Metrics may come from nodes of either version.

Sources: rrdcached(1); pmxcfs's status.c for paths, columns and archives.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from clusterd.client.aio import AsyncClient
from clusterd.control.client_errors import ClientError
from transport.core import Log

INTERVAL = 10.0
"""Seconds between two updates of the files. Proxmox VE's programs report new metrics as often."""
SOCKET = Path("/run/rrdcached.sock")
DIRECTORY = Path("/var/lib/rrdcached/db")
PROXMOX_VERSION = Path("/usr/share/perl5/PVE/pvecfg.pm")

_TIMEOUT = 30.0  # seconds for one update of all files
_STEP = 60  # seconds for which a file has one value
_RATES = {"netin", "netout", "diskread", "diskwrite"}  # calculated from numbers that only increase
_KEY = re.compile(r"pve(?:[0-9.]*-([a-z]+)|-([a-z]+)-[0-9.]+)/(\w[\w.-]*(?:/\w[\w.-]*)?)", re.ASCII)
_VALUES = re.compile(r"[0-9][0-9:.eE+U-]*")


@dataclass(frozen=True, slots=True)
class Kind:
    """The RRD files for one kind of metrics: nodes, guests or storages.

    skipped: the number of values before the timestamp, which are not stored.
    columns: the names of the values after the timestamp, separated by spaces.
    """

    directory: str
    skipped: int
    columns: str


@dataclass(frozen=True, slots=True)
class Layout:
    """The RRD file layout of one version of Proxmox VE.

    archives: pairs of (steps per value, number of values). Each pair defines one AVERAGE and one MAX archive.
    """

    kinds: dict[str, Kind]
    archives: list[tuple[int, int]]

    def definitions(self, kind: Kind) -> str:
        """Return the definitions of a new file's columns and archives."""
        columns = [
            f"DS:{name}:{'DERIVE' if name in _RATES else 'GAUGE'}:{2 * _STEP}:0:U" for name in kind.columns.split()
        ]
        archives = [f"RRA:{how}:0.5:{steps}:{rows}" for how in ("AVERAGE", "MAX") for steps, rows in self.archives]
        return " ".join(columns + archives)


_NODE = "loadavg maxcpu cpu iowait memtotal memused swaptotal swapused roottotal rootused netin netout"
_GUEST = "maxcpu cpu maxmem mem maxdisk disk netin netout diskread diskwrite"
_STALLS = "pressureiosome pressureiofull pressurememorysome pressurememoryfull"
VERSION_8 = Layout(
    {
        "node": Kind("pve2-node", 2, _NODE),
        "vm": Kind("pve2-vm", 4, _GUEST),
        "storage": Kind("pve2-storage", 0, "total used"),
    },
    [(1, 70), (30, 70), (180, 70), (720, 70), (10080, 70)],
)
VERSION_9 = Layout(
    {
        "node": Kind("pve-node-9.0", 2, f"{_NODE} memavailable arcsize pressurecpusome {_STALLS}"),
        "vm": Kind("pve-vm-9.0", 4, f"{_GUEST} memhost pressurecpusome pressurecpufull {_STALLS}"),
        "storage": Kind("pve-storage-9.0", 0, "total used"),
    },
    [(1, 1440), (30, 1440), (360, 1440), (10080, 570)],
)


def installed_layout() -> Layout:
    """Return the layout that the installed version of Proxmox VE reads."""
    try:
        found = re.search(r"sub version \{\s*return '(\d+)", PROXMOX_VERSION.read_text())  # fixed format
    except OSError:
        found = None
    return VERSION_9 if found is not None and int(found[1]) >= 9 else VERSION_8


@dataclass(frozen=True, slots=True)
class Sample:
    """One update for an RRD file, in the format that rrdcached expects: `TIME:VALUE:VALUE...`."""

    kind: Kind
    file: str
    time: int
    values: str


def parse_line(line: str, layout: Layout) -> Sample | None:
    """Parse a `KEY:VALUE:VALUE...` line of the special file `.rrd`. Return None if it belongs in no RRD file.

    Lines from other versions of Proxmox VE are truncated or padded to the expected number of columns.
    """
    key, *values = line.split(":")
    found = _KEY.fullmatch(key)
    kind = None if found is None else layout.kinds.get(found[1] or found[2])
    if found is None or kind is None:
        return None
    width = 1 + len(kind.columns.split())
    stored = values[kind.skipped :][:width]
    text = ":".join([*stored, *["U"] * (width - len(stored))])
    if not stored or not stored[0].isdecimal() or not _VALUES.fullmatch(text):
        return None
    return Sample(kind, f"{kind.directory}/{found[3]}", int(stored[0]), text)


class RrdFiles:
    """Keeps Proxmox VE's RRD files up to date with the cluster's metrics."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._times: dict[str, int] = {}  # file -> time of the last sample

    async def follow(self, path: str, log: Log) -> None:
        """Store new metrics every INTERVAL seconds. Never returns.

        path: clusterd's local socket.
        """
        reported = ""
        async with AsyncClient(path, name="clusterd-compat") as client:
            while True:
                await asyncio.sleep(INTERVAL)
                if not SOCKET.exists():
                    continue
                try:
                    lines = (await client.special(".rrd"))["text"].splitlines()
                    problem = await asyncio.wait_for(self.store(lines), _TIMEOUT)
                except ClientError:  # clusterd is restarting
                    continue
                except (OSError, TimeoutError) as error:
                    problem = repr(error)
                if problem and not reported:
                    log.warning(f"metrics: rrdcached cannot store them: {problem}")
                reported = problem

    async def store(self, lines: Iterable[str]) -> str:
        """Add all new samples to the RRD files. Return rrdcached's last error, or "" if there was none.

        lines: lines of the special file `.rrd`.

        Raises OSError if rrdcached is not running or a directory cannot be created.
        """
        parsed = [sample for line in lines if (sample := parse_line(line, self._layout)) is not None]
        known, self._times = self._times, {}
        reader, writer = await asyncio.open_unix_connection(str(SOCKET))

        async def ask(command: str) -> str:
            writer.write(f"{command}\n".encode())
            return (await reader.readline()).decode(errors="replace").strip()

        problem = ""
        try:
            for sample in sorted(parsed, key=lambda one: one.time):
                last = self._times.get(sample.file, known.get(sample.file, 0))
                self._times[sample.file] = max(last, sample.time)
                if sample.time <= last:
                    continue
                update = f"UPDATE {sample.file} {sample.values}"
                answer = await ask(update)
                if answer.startswith("-1 No such file"):  # fixed format
                    _create_directory((DIRECTORY / sample.file).parent)
                    definitions = self._layout.definitions(sample.kind)
                    await ask(f"CREATE {sample.file} -s {_STEP} -b {sample.time - _STEP} -O {definitions}")
                    answer = await ask(update)
                # After a restart, the last samples are already in the files.
                if not answer.startswith(("0", "-1 illegal attempt to update")):  # fixed format
                    problem = f"{sample.file}: {answer or 'rrdcached has closed the connection'}"
        finally:
            writer.close()
        return problem


def _create_directory(path: Path) -> None:
    """Create a directory below DIRECTORY, and make it readable by Proxmox VE's web service. Raises OSError."""
    if not path.is_dir():
        _create_directory(path.parent)
        path.mkdir()
        path.chmod(0o755)  # regardless of the umask
