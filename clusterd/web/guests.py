"""Reads which virtual machines and containers are configured on a node."""

from __future__ import annotations

import json
from collections import Counter
from typing import NamedTuple

from clusterd.client import AsyncClient, Failed
from clusterd.web.sections import added_sections

VIRTUAL_MACHINES, CONTAINERS = "Virtual machines", "Containers"


async def read_guests(cluster: AsyncClient, node: str) -> dict[str, list[int]]:
    """Return the sorted ids of a node's guests, grouped into virtual machines and containers.

    Raises Failed while the daemon cannot read the files.
    """
    guests = json.loads((await cluster.special(".vmlist"))["text"]).get("ids", {})
    found: dict[str, list[int]] = {VIRTUAL_MACHINES: [], CONTAINERS: []}
    for number, guest in guests.items():
        if guest["node"] == node:
            found[VIRTUAL_MACHINES if guest["type"] == "qemu" else CONTAINERS].append(int(number))
    return {kind: sorted(numbers) for kind, numbers in found.items() if numbers}


class GuestCount(NamedTuple):
    """The guests of one node. running: None if the node does not report it."""

    total: int
    running: int | None


async def count_guests(cluster: AsyncClient) -> dict[str, GuestCount] | None:
    """Return the count for each node that has guests, or None while the daemon cannot read the files."""
    try:
        guests = json.loads((await cluster.special(".vmlist"))["text"]).get("ids", {})
    except Failed:
        return None
    running: dict[str, int] = {}
    for section in added_sections() if guests else ():
        running |= await section.running(cluster)
    totals = Counter(guest["node"] for guest in guests.values())
    return {node: GuestCount(total, running.get(node)) for node, total in totals.items()}
