"""Reads and writes `ha/away/VMID`, which records where a guest belongs while its node is in maintenance or asleep.

The file is written before the guest migrates or stops, and removed after it is back. So either step can be repeated.
"""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from clusterd.client import AsyncClient, NotFound
from clusterd.paths import AWAY_GUESTS, away_path
from guests.cluster import tree
from guests.config.guest_file import format_keys, read_keys
from guests.config.syntax import parse_number


class Away(NamedTuple):
    """The record of one guest.

    home:    the ID of the node to which the guest returns.
    stopped: the ID of the node on which it was shut down because it could not migrate, or 0.
    """

    home: int
    stopped: int = 0


async def read_all(cluster: AsyncClient) -> dict[int, Away]:
    """Return VMID -> record. Invalid files are skipped."""
    files = await tree.read_by_vmid(cluster, AWAY_GUESTS)
    records = {}
    for vmid, file in files.items():
        keys = {"home": "", "stopped": "0", **read_keys(file.text)}
        with suppress(ValueError):
            home = parse_number(keys["home"], 0, 1 << 32)
            stopped = parse_number(keys["stopped"], 0, 1 << 32)
            records[vmid] = Away(home, stopped)
    return records


async def write(cluster: AsyncClient, vmid: int, record: Away | None) -> None:
    """Store a guest's record, or remove it if `record` is None."""
    if record is None:
        with suppress(NotFound):
            await cluster.remove(away_path(vmid))
    else:
        await cluster.mkdir(AWAY_GUESTS, parents=True)
        await cluster.put(away_path(vmid), format_keys(record._asdict()).encode())
