"""Relaxes the guard for planned work, and arms it again. guests/core/planned_work.py has the rules."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from clusterd.client import ClientError, Conflict, NoQuorum
from clusterd.host.waiting import Deadline
from clusterd.paths import MAINTENANCE_WINDOW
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
_STOP_TIMEOUT = 5.0  # the same while systemd waits for this service to stop


async def update_fencer(host: Host, _: Caller, restart: bool) -> Answer:
    """Wait until the guard follows the planned work, and return the protected guests for which it does not.

    restart: first plan a restart of this node's daemon.
    """
    await tree.catch_up(host.cluster)
    await renew_fencer(host)
    if restart:
        daemon = (await host.cluster.status())["node"]["pid"]
        host.set_planned(host.planned.with_restart(daemon, boot_time()))
    await read_plans(host)
    deadline, me = Deadline(_TIMEOUT), (await tree.require_node(host.cluster))["id"]
    while True:
        own = [(vmid, one) for vmid, one in (await tree.read_ha_guests(host.cluster)).items() if one.node == me]
        pending = sorted(vmid for vmid, one in own if host.running(vmid) and next_step(host, vmid, one))
        if not pending or not deadline.left:
            return {"pending": pending}
        await deadline.sleep_async(0.05)


async def plan_restart_of_systemd(host: Host) -> None:
    """Relax the guard if systemd stops this service in order to restart the daemon, as for `systemctl restart`."""
    if not host.launcher.uses_systemd or not any(host.paths.list_ha_guests()):
        return
    with suppress(ClientError, TimeoutError):
        async with asyncio.timeout(_STOP_TIMEOUT):
            job = await asyncio.to_thread(run_program, "systemctl", "list-jobs", "--no-legend", "clusterd.service")
            if "restart" in job.split():
                await update_fencer(host, SERVICE, restart=True)


async def is_host_shutting_down(host: Host) -> bool:
    """Return True if systemd is going to stop this service. Until then, it ends all QEMUs and starts none."""
    if host.launcher.uses_systemd:
        with suppress(ClientError):
            job = await asyncio.to_thread(
                run_program, "systemctl", "list-jobs", "--no-legend", "clusterd-guests.service"
            )
            return {"stop", "waiting"} <= set(job.split())
    return False


async def read_plans(host: Host) -> None:
    """Bring `host.planned` up to date with this node's tree and daemon."""
    asked = boot_time()
    status, file = await host.cluster.status(), await tree.read_file(host.cluster, MAINTENANCE_WINDOW)
    absent = [node["id"] for node in status["nodes"] if not node["online"]]
    planned = host.planned.with_pause(file.revision, parse_pause(file.text).seconds, asked, absent)
    host.set_planned(planned.with_majority(status["node"]["pid"], boot_time()) if majority_ring(status) else planned)


async def end_pause(host: Host) -> None:
    """End the maintenance window on all nodes if its time is over here, unless it has just been extended."""
    if host.planned.is_overdue(boot_time()):
        with suppress(ClientError):
            await host.cluster.transaction(
                [{"op": "rm", "path": MAINTENANCE_WINDOW, "revision": host.planned.revision}]
            )
            await host.cluster.write_log("HA has resumed: the pause is over", tag="clusterd-guests")


def next_step(host: Host, vmid: int, ha_settings: HaSettings) -> Step | None:
    instance = host.running(vmid)
    return host.planned.next_step(ha_settings, instance.relaxed_until if instance else None, boot_time())


async def change_mark(host: Host, vmid: int) -> None:
    """Set, renew or give up the mark of one of this node's guests. Raises ClientError."""
    async with host.occupy(vmid, "its fencing is being updated") as activity:
        activity.is_brief = True
        guest, ha_settings = await tree.find_guest(host.cluster, vmid), await tree.read_ha_settings(host.cluster, vmid)
        status, instance = await host.cluster.status(), host.running(vmid)
        if not (
            guest and ha_settings and (guest.node, ha_settings.node) == (status["node"]["name"], status["node"]["id"])
        ):
            return
        if (step := next_step(host, vmid, ha_settings)) is None:
            return
        if instance is not None:
            instance.set_relaxed(step.before)
        if step.ha_settings is not None:
            change, path = tree.touch(guest), ha_settings_path(vmid)  # makes pending takeovers fail
            change.write(path, tree.File("", ha_settings.revision), step.ha_settings.text)
            try:
                await change.commit(host.cluster)
            except Conflict:
                return  # the next round reads the files again
        if (ring := majority_ring(status)) is None or majority_ring(await host.cluster.status()) != ring:
            raise NoQuorum("pausing the fencer needs a majority of the votes")
        if instance is not None:
            instance.set_relaxed(step.after)
