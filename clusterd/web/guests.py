"""Reads which virtual machines and containers are configured on a node."""

from __future__ import annotations

import json

from clusterd.client import AsyncClient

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
