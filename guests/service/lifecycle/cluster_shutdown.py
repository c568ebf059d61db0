"""Stops this node's guests while the whole cluster shuts down. The daemon decides whose turn it is.

Nothing is written to the tree, so HA guests stay marked as running, and start again after the next boot.
"""

from __future__ import annotations

from contextlib import suppress

from clusterd.client import ClientError
from guests.cluster.boot_order import rank_of, startup_of
from guests.qemu.instance import Instance
from guests.service.activity import Rank
from guests.service.host import Host
from guests.service.lifecycle.power import press_until_off

_REASON = "the cluster is shutting down"


async def follow(host: Host) -> None:
    """Follow the daemon's reports of a shutdown, and stop each guest in its turn. Raises ClientError."""
    asked: set[Instance] = set()
    forced: set[Instance] = set()
    async for state in host.cluster.watch_shutdown():
        if state["stage"] == "running":
            continue

        for activity in host.activities.values():
            if activity.peer:  # a transfer could no longer be committed, and would leave its guest paused
                activity.aborted = activity.aborted or _REASON

        for vmid, instance in host.instances.items():
            if state["late"] and instance not in forced:
                forced.add(instance)
                host.spawn(instance.quit())
            elif instance not in asked and rank_of(instance.text) >= state["turn"]:
                asked.add(instance)
                host.spawn(_stop(host, vmid, instance))


async def _stop(host: Host, vmid: int, instance: Instance) -> None:
    """Shut a VM down. Power it off instead if it is paused, or if it is still running after its `down` time."""
    with suppress(ClientError):
        async with host.occupy(vmid, _REASON, rank=Rank.URGENT) as activity:
            if not instance.process.is_paused() and await instance.read_status() == "running":
                await press_until_off(activity, instance, startup_of(instance.text).down)

    await instance.quit()
    host.note(vmid, f"is off, because {_REASON}")
