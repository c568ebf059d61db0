"""Keeps this node's protected guests running while `clusterctl node restart` restarts its services."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from clusterd.client import AsyncClient, Client, ClientError, Conflict
from clusterd.paths import MAINTENANCE_WINDOW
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
    """Mark the restart in the tree, and wait until the guard is relaxed. Raises ClientError if that fails.

    clusterd-guests gives the marks up by itself, so the command may be interrupted at any point.
    """
    may_have_guests = not paths.is_default or any(HostPaths().list_ha_guests())
    is_concerned = may_have_guests or any(map(is_asleep, client.nodes()["nodes"]))
    if is_concerned and majority_ring(client.status()):  # without one, the guards have already stopped them
        asyncio.run(_relax_fencer(client.path))
    yield


async def check_other_guests(cluster: AsyncClient, status: Status) -> None:
    """Raise Conflict if nodes sleep, and this node's restart would leave another node's guests without a majority.

    A restart does not wait for sleeping nodes, and its mark covers only this node's guests.
    """
    me, waking = status["node"]["id"], suggest_waking(status["nodes"])
    if not waking or me in status["may_fail"]["nodes"]:
        return
    others = {node["id"] for node in status["nodes"] if node["online"]} - {me}
    is_paused = (await tree.read_file(cluster, MAINTENANCE_WINDOW)).revision
    ha_guests = await tree.read_ha_guests(cluster)
    exposed = [vmid for vmid, one in ha_guests.items() if one.node in others and not (is_paused and one.relaxed)]
    if exposed:
        text = f"a restart now would break quorum, and HA could then fence {label_list('VM', sorted(exposed))}"
        raise Conflict(f"{text}; nothing was restarted", f"{waking}, or `clusterctl ha pause --for 10m`")


async def _relax_fencer(socket: str) -> None:
    async with AsyncClient(socket, name="clusterctl") as cluster:
        await check_other_guests(cluster, await cluster.status())
        me = await tree.require_node(cluster)
        if all(one.node != me["id"] for one in (await tree.read_ha_guests(cluster)).values()):
            return

        text = f"the HA guests on {me['name']} would not survive a restart now"
        try:
            async with open_exchange(cluster) as exchange:
                answer = await exchange.ask(me, "update-guard", restart=True)
        except ClientError as error:
            raise Conflict(f"{text}: {error.message}; nothing was restarted", _HINT) from None
        if pending := answer["pending"]:
            raise Conflict(f"{text}: the node is busy with {label_list('VM', pending)}; nothing was restarted", _HINT)
