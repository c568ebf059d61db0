"""Chooses and reserves the numbers of new guests.

The tree refuses a second guest with the same number. A script that asks for a number first and creates the guest later
also needs to know that nobody else receives that number. The file RESERVED_IDS lists such numbers, each with the Unix
time at which its reservation ends.
"""

from __future__ import annotations

import json
import re
import time
from contextlib import suppress

from clusterd.client import AsyncClient, Conflict, LimitExceeded
from clusterd.paths import DATACENTER, RESERVED_IDS
from guests.cluster.tree import Change, catch_up, read_files
from guests.config.options import read_vmid_range

RESERVATION = 3600
"""Seconds for which a number stays reserved if no guest is created with it."""


async def used_vmids(cluster: AsyncClient) -> set[int]:
    """Return the numbers of all virtual machines and containers."""
    return set(map(int, json.loads((await cluster.special(".vmlist"))["text"]).get("ids", {})))


async def next_vmid(cluster: AsyncClient, *, reserve: bool) -> int:
    """Return the lowest guest number that is neither used nor reserved, within the range set in datacenter.cfg.

    Raises LimitExceeded if no number is free. Raises ConfigRefused if the range is invalid.
    Errors from writing the reservation are passed on.
    """
    while True:
        await catch_up(cluster)
        files, now = await read_files(cluster, [RESERVED_IDS, DATACENTER]), time.time()
        used = await used_vmids(cluster)
        lines = re.findall(r"^(\d{1,10}) (\d{1,12})$", files[RESERVED_IDS].text, re.M | re.ASCII)
        reserved = {int(vmid): int(until) for vmid, until in lines if int(until) > now and int(vmid) not in used}
        numbers = read_vmid_range(files[DATACENTER].text)
        vmid = next((one for one in numbers if one not in used and one not in reserved), None)
        if vmid is None:
            text = f"all guest IDs from {numbers.start} to {numbers.stop - 1} are used or reserved"
            raise LimitExceeded(text, f"change next-id in {DATACENTER}, or choose an ID yourself")
        if not reserve:
            return vmid
        reserved[vmid] = int(now) + RESERVATION
        change = Change()
        text = "".join(f"{one} {until}\n" for one, until in sorted(reserved.items()))
        change.write(RESERVED_IDS, files[RESERVED_IDS], text)
        with suppress(Conflict):
            await change.commit(cluster)
            if vmid not in await used_vmids(cluster):  # from now on, `create` respects the reservation
                return vmid


async def plan_release(cluster: AsyncClient, vmid: int) -> Change:
    """Return a transaction that cancels the reservation of a guest number.

    The transaction fails if any reservation changes before it is committed.
    """
    file = (await read_files(cluster, [RESERVED_IDS]))[RESERVED_IDS]
    change = Change()
    text = "".join(line for line in file.text.splitlines(True) if not line.startswith(f"{vmid} "))
    change.write(RESERVED_IDS, file, text)
    return change
