"""Starts, shuts down, stops and resets the guests of this node."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from clusterd.client import ClientError, ConfigRefused, Conflict, Failed, Timeout
from guests.cluster import tree
from guests.cluster.failover_nodes import find_cached_disks
from guests.cluster.tree import Change, Guest
from guests.config.guest_file import is_set
from guests.config.ha_settings import HaSettings, ha_settings_path, parse_ha_settings
from guests.config.machine import parse_machine
from guests.qemu.agent import request_shutdown
from guests.qemu.instance import Instance
from guests.qemu.monitor import QemuGone
from guests.qemu.paths import remove_record
from guests.qemu.starter import BUTTON_INTERVAL
from guests.service.activity import Activity, Answer, Caller, Rank
from guests.service.ha.fencer_control import keep_fencer, start_fencer
from guests.service.host import Host, require_memory
from guests.service.lifecycle import boot_list
from guests.service.storage.linked_clones import require_no_clones


async def start(host: Host, caller: Caller, vmid: int) -> Answer:
    """Start a guest, or resume a paused one. This also lifts the hold that keeps a restored guest from starting."""
    async with host.occupy(vmid, "it is starting", caller) as activity:
        guest = await host.require_own(vmid, even_if_held=True)
        if not host.running(vmid) and not is_set(guest.keys, "template"):
            require_memory(parse_machine(vmid, guest.text))  # automatic starts do not insist: it may have run like that
        await tree.release(host.cluster, vmid)
        changed = await start_guest(host, activity, "was started")
        host.shutting_down.discard(vmid)
        boot_list.remove_from_list(host.paths, vmid)
        return {"changed": changed}


async def start_guest(host: Host, activity: Activity, event: str) -> bool:
    """Start the guest `activity.vmid`. Return False if it was already running. Raises ClientError and OSError.

    event: the text for the cluster log, such as `was started`.
    """
    guest = await host.require_own(activity.vmid)
    if (instance := host.running(guest.vmid)) is not None:
        return await _resume(host, activity, guest, instance)
    if is_set(guest.keys, "template"):
        raise Failed(
            f"{guest.vmid}.conf: template: a template cannot be started", f"run `clusterctl guest clone {guest.vmid}`"
        )
    activity.state = "starting"
    machine = parse_machine(guest.vmid, guest.text)
    volumes = (await host.read_storages()).volumes(machine.disks)
    await tree.require_allowed(host.cluster, guest.vmid, await tree.require_node(host.cluster))
    await require_no_clones(host, guest, "started")
    grace_period = await _claim(host, guest, find_cached_disks(machine, volumes))
    await asyncio.to_thread(remove_record, host.paths.record(guest.vmid, "unchanged"))
    instance = await host.launcher.launch_guest(machine, guest.text, volumes, incoming=False, grace_period=grace_period)
    host.instances[guest.vmid] = instance
    try:
        if grace_period:
            await keep_fencer(host)
        await host.require_own(guest.vmid)  # this node may have been cut off while QEMU started
        await instance.resume()
    except BaseException:
        await instance.quit()
        raise
    host.set_trouble(guest.vmid, "run", None)
    if machine.ignored:
        await activity.warn(f"not applied: {', '.join(machine.ignored)}")
    await host.announce(activity, f"{event} on {guest.node}")
    return True


async def _claim(host: Host, guest: Guest, obstacles: list[str]) -> int:
    """Give a guest's configuration file a new revision, so that any pending takeover or migration fails.

    Return the seconds without a majority after which the guest is killed, or 0 if it is not protected.

    obstacles: the reasons why the guest cannot run safely as a protected guest. They are ignored if it is unprotected.
    """
    change, path = tree.touch(guest), ha_settings_path(guest.vmid)
    mark = await tree.read_file(host.cluster, path)
    if ha_settings := parse_ha_settings(mark.text):
        if obstacles:
            raise ConfigRefused(f"VM {guest.vmid} is an HA guest, so {'; '.join(obstacles)}")
        await start_fencer(host)
        change.write(
            path, mark, HaSettings(ha_settings.grace_period, (await tree.require_node(host.cluster))["id"]).text
        )
    await change.commit(host.cluster)
    return ha_settings.grace_period if ha_settings else 0


async def _resume(host: Host, activity: Activity, guest: Guest, instance: Instance) -> bool:
    if instance.process.is_paused():
        raise Conflict(f"VM {guest.vmid} is paused by a signal", "run `clusterctl status`")
    status = await instance.read_status()
    if status == "running":
        return False
    await tree.touch(guest).commit(host.cluster)
    await (instance.execute("system_wakeup") if status == "suspended" else instance.resume())
    await host.announce(activity, f"was resumed on {guest.node}")
    return True


async def shut_down(host: Host, caller: Caller, vmid: int, timeout: float | None, force: bool) -> Answer:
    """Press a guest's power button and wait until the guest is off. Needs no quorum.

    timeout: seconds to wait; None for the `down` value in the guest's `startup` setting.
    force:   after the timeout, stop the guest instead of raising Timeout.
    """
    async with host.occupy(vmid, "it is shutting down", caller) as activity:
        if (instance := host.running(vmid)) is not None:
            if instance.process.is_paused() or await instance.read_status() != "running":
                raise Conflict(f"VM {vmid} is paused", f"run `clusterctl guest stop {vmid}`")
            seconds = parse_machine(vmid, instance.text).startup.down if timeout is None else timeout
            host.shutting_down.add(vmid)
            if await press_until_off(activity, instance, seconds):
                await host.announce(activity, "was shut down")
            elif force:
                await instance.quit()
                await host.announce(activity, f"was stopped, because it did not shut down within {seconds:g} s")
            else:
                hint = f"to power it off, run `clusterctl guest stop {vmid}`"
                raise Timeout(f"VM {vmid} is still running after {seconds:g} s", hint)
        await stay_stopped(host, activity)
        return {"changed": instance is not None}


async def press_until_off(activity: Activity, instance: Instance, seconds: float) -> bool:
    """Press a guest's power button and ask its agent, until its QEMU exits. Return False if `seconds` pass first.

    Raises Aborted.
    """
    loop, due = asyncio.get_running_loop(), 0.0
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while not instance.ended.is_set():
                activity.check()
                if loop.time() >= due:
                    due = loop.time() + BUTTON_INTERVAL
                    with suppress(QemuGone):
                        await instance.execute("system_powerdown")
                    await asyncio.to_thread(request_shutdown, instance.folder)
                await instance.wait_change()
    return instance.ended.is_set()


async def stop(host: Host, caller: Caller, vmid: int) -> Answer:
    """Switch a guest off at once, and abort its shutdown or migration. Needs no quorum."""
    was_running = host.running(vmid) is not None
    async with host.occupy(vmid, "it is being stopped", caller, Rank.URGENT) as activity:
        if (instance := host.running(vmid)) is not None:
            await instance.quit()
        else:
            guest = await tree.require_guest(host.cluster, vmid, linearizable=False)
            if guest.node != (await tree.require_node(host.cluster))["name"]:
                raise Conflict(f"VM {vmid} has just migrated to another node", "run the command again")
        if changed := was_running or instance is not None:
            await host.announce(activity, "was stopped")
        await stay_stopped(host, activity)
        return {"changed": changed}


async def stay_stopped(host: Host, activity: Activity) -> None:
    """Keep a deliberately stopped guest from starting automatically, until a user starts it or the host reboots."""
    boot_list.remove_from_list(host.paths, activity.vmid)
    host.instances.pop(activity.vmid, None)
    host.shutting_down.discard(activity.vmid)
    host.set_trouble(activity.vmid, "run", None)
    path = ha_settings_path(activity.vmid)
    try:
        mark = await tree.read_file(host.cluster, path)
        ha_settings = parse_ha_settings(mark.text)
        if ha_settings and ha_settings.node == (await tree.require_node(host.cluster))["id"]:
            change = Change()
            change.write(path, mark, HaSettings(ha_settings.grace_period, 0).text)
            await change.commit(host.cluster)
    except ClientError as error:
        await activity.warn(f"if the VM is an HA guest, it will be started again: {error.message}")


async def reset(host: Host, caller: Caller, vmid: int) -> Answer:
    """Press a guest's reset button."""
    async with host.occupy(vmid, "it is being reset", caller) as activity:
        instance = host.running(vmid)
        if instance is None or instance.process.is_paused():
            raise Conflict(f"VM {vmid} is not running", f"run `clusterctl guest start {vmid}`")
        await instance.execute("system_reset")
        await host.announce(activity, "was reset")
        return {"changed": True}
