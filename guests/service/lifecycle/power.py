"""Starts, shuts down, stops and resets the guests of this node."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from clusterd.client import ClientError, ConfigRefused, Conflict, Failed, Timeout
from guests.cluster import passwords, tree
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
    """Start a VM, or resume a paused VM. This also lifts the hold that keeps a restored guest from starting.

    Return {"changed": False if the VM was already running}.
    """
    async with host.occupy(vmid, "it is starting", caller) as activity:
        guest = await host.require_own(vmid, even_if_held=True)

        # Automatic starts skip this check, because the VM may have been running with overcommitted memory.
        if not host.running(vmid) and not is_set(guest.keys, "template"):
            require_memory(parse_machine(vmid, guest.text))

        await tree.release(host.cluster, vmid)
        changed = await start_guest(host, activity, "was started")
        host.shutting_down.discard(vmid)
        boot_list.remove_from_list(host.paths, vmid)
        return {"changed": changed}


async def start_guest(host: Host, activity: Activity, event: str) -> bool:
    """Start or resume the VM `activity.vmid`. Return False if it was already running. Raises ClientError and OSError.

    event: the text for the cluster log, such as `was started`.
    """
    guest = await host.require_own(activity.vmid)
    if (instance := host.running(guest.vmid)) is not None:
        return await _resume(host, activity, guest, instance)
    if is_set(guest.keys, "template"):
        hint = f"run `clusterctl guest clone {guest.vmid}`"
        raise Failed(f"{guest.vmid}.conf: template: a template cannot be started", hint)

    activity.state = "starting"
    text = (await passwords.require_revealed(host.cluster, guest)).text
    machine = parse_machine(guest.vmid, text)
    storages = await host.read_storages()
    volumes = storages.volumes(machine.disks)
    this_node = await tree.require_node(host.cluster)
    await tree.require_allowed(host.cluster, guest.vmid, this_node)
    await require_no_clones(host, guest, "started")

    ha_obstacles = find_cached_disks(machine, volumes)
    grace_period = await _claim(host, guest, ha_obstacles)

    # The VM will write to its disks, so the record that they still match a replica must go first.
    await asyncio.to_thread(remove_record, host.paths.record(guest.vmid, "unchanged"))

    # QEMU starts paused. The VM runs only after this node has confirmed that it is still the owner.
    instance = await host.launcher.launch_guest(machine, text, volumes, incoming=False, grace_period=grace_period)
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


async def _claim(host: Host, guest: Guest, ha_obstacles: list[str]) -> int:
    """Give a guest's configuration file a new revision, so that any pending failover or migration fails.

    Return the guest's grace period in seconds, or 0 if it is not an HA guest.

    ha_obstacles: the reasons why the guest cannot run safely with HA. They matter only if it is an HA guest.
    """
    change = tree.touch(guest)
    ha_path = ha_settings_path(guest.vmid)
    ha_file = await tree.read_file(host.cluster, ha_path)
    ha_settings = parse_ha_settings(ha_file.text)
    if ha_settings:
        if ha_obstacles:
            raise ConfigRefused(f"VM {guest.vmid} is an HA guest, so {'; '.join(ha_obstacles)}")

        # By writing its ID, this node promises to fence the guest in time. So the fencer must already be running.
        await start_fencer(host)
        node_id = (await tree.require_node(host.cluster))["id"]
        change.write(ha_path, ha_file, HaSettings(ha_settings.grace_period, node_id).text)

    await change.commit(host.cluster)
    return ha_settings.grace_period if ha_settings else 0


async def _resume(host: Host, activity: Activity, guest: Guest, instance: Instance) -> bool:
    """Resume a paused or suspended VM. Return False if it was already running."""
    if instance.process.is_paused():
        raise Conflict(f"VM {guest.vmid} is paused by a signal", "run `clusterctl status`")
    status = await instance.read_status()
    if status == "running":
        return False

    await tree.touch(guest).commit(host.cluster)  # so that any pending failover or migration fails
    if status == "suspended":
        await instance.execute("system_wakeup")
    else:
        await instance.resume()
    await host.announce(activity, f"was resumed on {guest.node}")
    return True


async def shut_down(host: Host, caller: Caller, vmid: int, timeout: float | None, force: bool) -> Answer:
    """Press a VM's power button and wait until the VM is off. Needs no quorum.

    timeout: seconds to wait; None for the `down` value in the VM's `startup` setting.
    force:   after the timeout, stop the VM instead of raising Timeout.

    Return {"changed": False if the VM was already off}. Raises Conflict if it is paused.
    """
    async with host.occupy(vmid, "it is shutting down", caller) as activity:
        instance = host.running(vmid)
        if instance is not None:
            await _shut_down_instance(host, activity, instance, timeout, force)
        await stay_stopped(host, activity)
        return {"changed": instance is not None}


async def _shut_down_instance(
    host: Host, activity: Activity, instance: Instance, timeout: float | None, force: bool
) -> None:
    vmid = activity.vmid
    if instance.process.is_paused() or await instance.read_status() != "running":
        raise Conflict(f"VM {vmid} is paused", f"run `clusterctl guest stop {vmid}`")
    if timeout is None:
        timeout = parse_machine(vmid, instance.text).startup.down

    host.shutting_down.add(vmid)
    if await press_until_off(activity, instance, timeout):
        await host.announce(activity, "was shut down")
    elif force:
        await instance.quit()
        await host.announce(activity, f"was stopped, because it did not shut down within {timeout:g} s")
    else:
        hint = f"to power it off, run `clusterctl guest stop {vmid}`"
        raise Timeout(f"VM {vmid} is still running after {timeout:g} s", hint)


async def press_until_off(activity: Activity, instance: Instance, seconds: float) -> bool:
    """Ask a VM repeatedly to shut down, with its power button and its guest agent, until its QEMU exits.

    Return False if `seconds` pass first. Raises Aborted.
    """
    loop = asyncio.get_running_loop()
    next_press = 0.0
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while not instance.ended.is_set():
                activity.check()
                if loop.time() >= next_press:
                    next_press = loop.time() + BUTTON_INTERVAL
                    with suppress(QemuGone):
                        await instance.execute("system_powerdown")
                    await asyncio.to_thread(request_shutdown, instance.folder)
                await instance.wait_change()
    return instance.ended.is_set()


async def stop(host: Host, caller: Caller, vmid: int) -> Answer:
    """Power a VM off immediately, and abort its shutdown or migration. Needs no quorum.

    Return {"changed": False if the VM was already off}. Raises Conflict if it has just migrated to another node.
    """
    was_running = host.running(vmid) is not None  # its QEMU may exit while another operation is being aborted
    async with host.occupy(vmid, "it is being stopped", caller, Rank.URGENT) as activity:
        instance = host.running(vmid)
        if instance is not None:
            await instance.quit()
        else:
            guest = await tree.require_guest(host.cluster, vmid, linearizable=False)
            this_node = (await tree.require_node(host.cluster))["name"]
            if guest.node != this_node:
                raise Conflict(f"VM {vmid} has just migrated to another node", "run the command again")

        changed = was_running or instance is not None
        if changed:
            await host.announce(activity, "was stopped")
        await stay_stopped(host, activity)
        return {"changed": changed}


async def stay_stopped(host: Host, activity: Activity) -> None:
    """Keep a deliberately stopped guest from starting automatically, until a user starts it or the host reboots."""
    vmid = activity.vmid
    boot_list.remove_from_list(host.paths, vmid)
    host.instances.pop(vmid, None)
    host.shutting_down.discard(vmid)
    host.set_trouble(vmid, "run", None)

    # In the HA settings, the node 0 means that the guest was stopped on purpose. Writing that needs quorum.
    ha_path = ha_settings_path(vmid)
    try:
        ha_file = await tree.read_file(host.cluster, ha_path)
        ha_settings = parse_ha_settings(ha_file.text)
        if ha_settings and ha_settings.node == (await tree.require_node(host.cluster))["id"]:
            change = Change()
            change.write(ha_path, ha_file, HaSettings(ha_settings.grace_period, node=0).text)
            await change.commit(host.cluster)
    except ClientError as error:
        await activity.warn(f"if the VM is an HA guest, it will be started again: {error.message}")


async def reset(host: Host, caller: Caller, vmid: int) -> Answer:
    """Press a VM's reset button. Raises Conflict if the VM is not running."""
    async with host.occupy(vmid, "it is being reset", caller) as activity:
        instance = host.running(vmid)
        if instance is None or instance.process.is_paused():
            raise Conflict(f"VM {vmid} is not running", f"run `clusterctl guest start {vmid}`")
        await instance.execute("system_reset")
        await host.announce(activity, "was reset")
        return {"changed": True}
