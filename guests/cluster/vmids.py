"""Chooses and reserves the IDs of new guests.

The tree refuses a second guest with the same ID. A script that asks for an ID first and creates the guest later also
needs to know that nobody else receives that ID. The file RESERVED_IDS lists such IDs, each with the Unix time at which
its reservation ends.
"""

from __future__ import annotations

import json
import re
import time
from contextlib import suppress

from clusterd.client import AsyncClient, Conflict, LimitExceeded
from clusterd.paths import DATACENTER, RESERVED_IDS
from guests.cluster.tree import Change, catch_up, read_file, read_files
from guests.config.options import read_vmid_range

RESERVATION = 3600
"""Seconds for which an ID stays reserved if no guest is created with it."""


async def used_vmids(cluster: AsyncClient) -> set[int]:
    """Return the IDs of all VMs and containers."""
    vmlist = (await cluster.special(".vmlist"))["text"]
    listed = json.loads(vmlist).get("ids", {})
    return {int(vmid) for vmid in listed}


async def next_vmid(cluster: AsyncClient, *, reserve: bool) -> int:
    """Return the lowest VMID that is neither used nor reserved, within the range set in datacenter.cfg.

    Raises LimitExceeded if no ID is free. Raises ConfigRefused if the range is invalid.
    Errors from writing the reservation are passed on.
    """
    while True:
        await catch_up(cluster)
        files = await read_files(cluster, [RESERVED_IDS, DATACENTER])
        now = time.time()
        used = await used_vmids(cluster)

        # A reservation is over once it has expired, or its guest exists.
        lines = re.findall(r"^(\d{1,10}) (\d{1,12})$", files[RESERVED_IDS].text, re.M | re.ASCII)
        reserved = {int(vmid): int(until) for vmid, until in lines if int(until) > now and int(vmid) not in used}

        allowed = read_vmid_range(files[DATACENTER].text)
        free = (candidate for candidate in allowed if candidate not in used and candidate not in reserved)
        vmid = next(free, None)
        if vmid is None:
            text = f"all guest IDs from {allowed.start} to {allowed.stop - 1} are used or reserved"
            raise LimitExceeded(text, f"change next-id in {DATACENTER}, or choose an ID yourself")
        if not reserve:
            return vmid

        reserved[vmid] = int(now) + RESERVATION
        text = "".join(f"{reserved_id} {until}\n" for reserved_id, until in sorted(reserved.items()))
        change = Change()
        change.write(RESERVED_IDS, files[RESERVED_IDS], text)
        with suppress(Conflict):
            await change.commit(cluster)
            if vmid not in await used_vmids(cluster):  # from now on, `create` respects the reservation
                return vmid


async def plan_release(cluster: AsyncClient, vmid: int) -> Change:
    """Return a transaction that cancels the reservation of a VMID.

    The transaction fails if any reservation changes before it is committed.
    """
    file = await read_file(cluster, RESERVED_IDS)
    other_lines = [line for line in file.text.splitlines(keepends=True) if not line.startswith(f"{vmid} ")]
    change = Change()
    change.write(RESERVED_IDS, file, "".join(other_lines))
    return change
