"""Keeps this node's HA guests running while `clusterctl node restart` restarts its services."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from clusterd.client import AsyncClient, Client, ClientError, Conflict
from clusterd.paths import HA_PAUSE
from clusterd.text import is_asleep, label_list, suggest_waking
from guests.cluster import tree
from guests.cluster.calls import open_exchange
from guests.core.majority import majority_ring
from guests.qemu.paths import HostPaths

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status
    from clusterd.state.node_paths import NodePaths

_HINT = "try again later; to restart even if that stops the guests, run `clusterctl stop`, then `clusterctl start`"


@contextmanager
def planned_restart(client: Client, paths: NodePaths) -> Iterator[None]:
    """Mark the restart in the tree, and wait until the fencer is relaxed. Raises ClientError if that fails.

    clusterd-guests removes the marks by itself, so the command may be interrupted at any point.
    """
    may_have_guests = not paths.is_default or any(HostPaths().list_ha_guests())
    may_affect_guests = may_have_guests or any(map(is_asleep, client.nodes()["nodes"]))

    # Without a majority, the fencers have already stopped the HA guests.
    if may_affect_guests and majority_ring(client.status()):
        asyncio.run(_relax_fencer(client.path))
    yield


async def check_other_guests(cluster: AsyncClient, status: Status) -> None:
    """Raise Conflict if nodes sleep, and this node's restart would leave another node's guests without a majority.

    A restart does not wait for sleeping nodes, and its mark covers only this node's guests.
    """
    this_node_id = status["node"]["id"]
    waking_hint = suggest_waking(status["nodes"])
    if not waking_hint or this_node_id in status["may_fail"]["nodes"]:
        return

    other_node_ids = {node["id"] for node in status["nodes"] if node["online"]} - {this_node_id}
    pause_file = await tree.read_file(cluster, HA_PAUSE)
    is_paused = bool(pause_file.revision)
    ha_guests = await tree.read_ha_guests(cluster)

    exposed = []
    for vmid, settings in ha_guests.items():
        is_fencing_paused = is_paused and settings.relaxed
        if settings.node in other_node_ids and not is_fencing_paused:
            exposed.append(vmid)
    if exposed:
        text = f"a restart now would break quorum, and HA could then fence {label_list('VM', sorted(exposed))}"
        raise Conflict(f"{text}; nothing was restarted", f"{waking_hint}, or `clusterctl ha pause --for 10m`")


async def _relax_fencer(socket: str) -> None:
    """Have this node's fencer tolerate the restart. Raises Conflict if any HA guest would not survive it."""
    async with AsyncClient(socket, name="clusterctl") as cluster:
        status = await cluster.status()
        await check_other_guests(cluster, status)

        this_node = await tree.require_node(cluster)
        ha_guests = await tree.read_ha_guests(cluster)
        if all(settings.node != this_node["id"] for settings in ha_guests.values()):
            return

        text = f"the HA guests on {this_node['name']} would not survive a restart now"
        try:
            async with open_exchange(cluster) as exchange:
                answer = await exchange.ask(this_node, "update-guard", restart=True)
        except ClientError as error:
            raise Conflict(f"{text}: {error.message}; nothing was restarted", _HINT) from None
        if pending := answer["pending"]:
            raise Conflict(f"{text}: the node is busy with {label_list('VM', pending)}; nothing was restarted", _HINT)
