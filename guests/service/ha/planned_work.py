"""Relaxes the fencer for planned work, and arms it again. guests/core/planned_work.py has the rules."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from clusterd.client import ClientError, Conflict, NoQuorum
from clusterd.host.waiting import Deadline
from clusterd.paths import HA_PAUSE
from guests.cluster import tree
from guests.config.ha_pause import parse_pause
from guests.config.ha_settings import HaSettings, ha_settings_path
from guests.core.majority import majority_ring
from guests.core.planned_work import Step
from guests.fencing.fencer import boot_time
from guests.qemu.programs import run_program
from guests.service.activity import SERVICE, Answer, Caller
from guests.service.ha.fencer_control import renew_fencer
from guests.service.host import Host

_TIMEOUT = 15.0  # seconds until all guests must have their marks
_STOP_TIMEOUT = 5.0  # seconds for the same while systemd waits for this service to stop


async def update_fencer(host: Host, _: Caller, restart: bool) -> Answer:
    """Wait until the fencer follows the planned work, and return the HA guests for which it does not.

    restart: first plan a restart of this node's daemon.
    """
    await tree.catch_up(host.cluster)
    await renew_fencer(host)
    if restart:
        status = await host.cluster.status()
        host.set_planned(host.planned.with_restart(status["node"]["pid"], boot_time()))
    await read_plans(host)

    # The supervisor changes the marks.
    deadline = Deadline(_TIMEOUT)
    node_id = (await tree.require_node(host.cluster))["id"]
    while True:
        pending = await _list_pending(host, node_id)
        if not pending or not deadline.left:
            return {"pending": pending}
        await deadline.sleep_async(0.05)


async def _list_pending(host: Host, node_id: int) -> list[int]:
    """Return this node's running HA guests for which the fencer does not follow the planned work yet."""
    ha_guests = await tree.read_ha_guests(host.cluster)
    return sorted(
        vmid
        for vmid, ha_settings in ha_guests.items()
        if ha_settings.node == node_id and host.running(vmid) and next_step(host, vmid, ha_settings)
    )


async def plan_restart_of_systemd(host: Host) -> None:
    """Relax the fencer if systemd stops this service in order to restart the daemon, as for `systemctl restart`."""
    if not host.launcher.uses_systemd or not any(host.paths.list_ha_guests()):
        return
    with suppress(ClientError, TimeoutError):
        async with asyncio.timeout(_STOP_TIMEOUT):
            if "restart" in await _read_systemd_job("clusterd.service"):
                await update_fencer(host, SERVICE, restart=True)


async def is_host_shutting_down(host: Host) -> bool:
    """Return True if systemd is going to stop this service. Until then, it stops all QEMUs and starts none."""
    if host.launcher.uses_systemd:
        with suppress(ClientError):
            job = await _read_systemd_job("clusterd-guests.service")
            return "stop" in job and "waiting" in job
    return False


async def _read_systemd_job(unit: str) -> list[str]:
    """Return the words with which systemd lists a unit's job, such as its type and state. Raises ClientError."""
    output = await asyncio.to_thread(run_program, "systemctl", "list-jobs", "--no-legend", unit)
    return output.split()


async def read_plans(host: Host) -> None:
    """Bring `host.planned` up to date with this node's tree and daemon."""
    asked = boot_time()
    status = await host.cluster.status()
    pause_file = await tree.read_file(host.cluster, HA_PAUSE)

    absent = [node["id"] for node in status["nodes"] if not node["online"]]
    planned = host.planned.with_pause(pause_file.revision, parse_pause(pause_file.text).seconds, asked, absent)
    if majority_ring(status):
        planned = planned.with_majority(status["node"]["pid"], boot_time())
    host.set_planned(planned)


async def end_pause(host: Host) -> None:
    """End the HA pause on all nodes if its time is over here, unless it has just been extended."""
    if not host.planned.is_overdue(boot_time()):
        return
    with suppress(ClientError):
        await host.cluster.transaction([{"op": "rm", "path": HA_PAUSE, "revision": host.planned.revision}])
        await host.cluster.write_log("HA has resumed: the pause is over", tag="clusterd-guests")


def next_step(host: Host, vmid: int, ha_settings: HaSettings) -> Step | None:
    """Return what this node must change so that one of its HA guests follows the planned work, or None."""
    instance = host.running(vmid)
    relaxed_until = instance.relaxed_until if instance else None
    return host.planned.next_step(ha_settings, relaxed_until, boot_time())


async def change_mark(host: Host, vmid: int) -> None:
    """Set, renew or remove the mark of planned work for one of this node's HA guests. Raises ClientError."""
    async with host.occupy(vmid, "its fencing is being updated") as activity:
        activity.is_brief = True
        guest = await tree.find_guest(host.cluster, vmid)
        ha_settings = await tree.read_ha_settings(host.cluster, vmid)
        status = await host.cluster.status()
        instance = host.running(vmid)
        if guest is None or ha_settings is None:
            return
        if guest.node != status["node"]["name"] or ha_settings.node != status["node"]["id"]:
            return
        step = next_step(host, vmid, ha_settings)
        if step is None:
            return

        # The fencer must never be relaxed for longer than the mark in the tree says.
        if instance is not None:
            instance.set_relaxed(step.before)
        if step.ha_settings is not None:
            change = tree.touch(guest)  # makes pending failovers fail
            change.write(ha_settings_path(vmid), tree.File("", ha_settings.revision), step.ha_settings.text)
            try:
                await change.commit(host.cluster)
            except Conflict:
                return  # the next round reads the files again

        # The write counts only if the same majority was there before and after it.
        ring = majority_ring(status)
        if ring is None or majority_ring(await host.cluster.status()) != ring:
            raise NoQuorum("pausing the fencer needs a majority of the votes")
        if instance is not None:
            instance.set_relaxed(step.after)
