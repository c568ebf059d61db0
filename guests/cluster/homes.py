"""Reads and writes `ha/away/VMID`, which records where a guest belongs while its node is in maintenance or asleep.

The file is written before the guest moves or stops, and removed after it is back. So either step can be repeated.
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

    home:    the id of the node to which the guest returns.
    stopped: the id of the node on which it was shut down because it could not move, or 0.
    """

    home: int
    stopped: int = 0


async def read_all(cluster: AsyncClient) -> dict[int, Away]:
    """Return guest number -> record. Invalid files are skipped."""
    found = {}
    for vmid, file in (await tree.read_by_vmid(cluster, AWAY_GUESTS)).items():
        keys = {"home": "", "stopped": "0", **read_keys(file.text)}
        with suppress(ValueError):
            found[vmid] = Away(*(parse_number(keys[key], 0, 1 << 32) for key in Away._fields))
    return found


async def write(cluster: AsyncClient, vmid: int, record: Away | None) -> None:
    """Store a guest's record, or remove it if `record` is None."""
    if record is None:
        with suppress(NotFound):
            await cluster.remove(away_path(vmid))
    else:
        await cluster.mkdir(AWAY_GUESTS, parents=True)
        await cluster.put(away_path(vmid), format_keys(record._asdict()).encode())
