"""Enables and disables the automatic restart of a guest.

A guest's patience is how long its node may be without a majority before the fencing process kills the guest. The value
is stored twice: in the replicated tree for the other nodes, and in a local file for the fencing process.

The guest must be killed before another node restarts it. The local value is therefore never greater than the replicated
one. The local file also exists whenever the tree shows the guest as running on this node.
"""

from __future__ import annotations

import asyncio

from clusterd.client import ClientError, Conflict, OutcomeUnknown
from clusterd.config import sleep_plan
from clusterd.paths import sleep_path
from clusterd.text import join_names
from guests.cluster import tree
from guests.cluster.failover_nodes import find_cached_disks
from guests.cluster.tree import Change, Guest
from guests.config.ha_settings import MAX_GRACE_PERIOD, HaSettings, ha_settings_path
from guests.config.machine import parse_machine
from guests.core.duties import interim_grace_period
from guests.core.majority import LEAST_VOTES, find_quorum_obstacles
from guests.core.timing import MARGIN
from guests.fencing import watchdog
from guests.fencing.fencer import boot_time
from guests.service.activity import Activity, Answer, Caller
from guests.service.ha.fencer_control import check_fencing, keep_fencer, start_fencer
from guests.service.host import Host
from guests.service.migration.incoming import check_machine


async def add_to_ha(host: Host, caller: Caller, vmid: int, patience: int, dry_run: bool) -> Answer:
    """Enable the automatic restart of a guest, after checking that another node can restart it safely.

    patience: the grace period in seconds. This name is part of the request's format.
    """
    grace_period = patience
    if not 1 <= grace_period <= MAX_GRACE_PERIOD:
        raise Conflict(f"the grace period must be 1 to {MAX_GRACE_PERIOD} s")
    async with host.occupy(vmid, "it is being added to HA", caller) as activity:
        guest = await host.require_own(vmid)
        awake = await _check_sleepers(host, vmid)
        nodes, copied = await _check_conditions(host, activity, guest)
        known = (await tree.read_ha_guests(host.cluster)).get(vmid)
        if not dry_run and not _is_marked(host, vmid, known, grace_period):
            try:
                await _mark(host, guest, grace_period, awake)
            except Conflict:
                await _check_sleepers(host, vmid)  # gives the reason if a node has just begun to sleep
                raise
            await host.announce(activity, f"was added to HA, with a grace period of {grace_period} s")
        return {"patience_s": grace_period, "restart_after_s": grace_period + MARGIN, "nodes": nodes, "asks": copied}


async def _check_sleepers(host: Host, vmid: int) -> list[str]:
    """Raise Conflict if too few votes remain without the nodes that sleep or are about to. Return the other nodes.

    `node sleep` writes a file, and only then looks for protected guests. A guest is protected only on the condition
    that the returned nodes still have no such file. So one of the two commands always notices the other.
    """
    await tree.catch_up(host.cluster)
    nodes = (await host.cluster.nodes())["nodes"]
    files = await tree.read_files(host.cluster, [sleep_path(node["name"]) for node in nodes])
    sleepers = {node["id"]: node["name"] for node in nodes if files[sleep_path(node["name"])].revision}
    if sleepers:
        votes = sleep_plan.votes_without((await host.cluster.config_text())["text"].encode(), sleepers)
        if votes < LEAST_VOTES:
            names = list(sleepers.values())
            while_asleep = f"while {join_names(names)} {'is' if len(names) == 1 else 'are'} asleep"
            text = f"{while_asleep}, the cluster has {votes} of the {LEAST_VOTES} votes that HA needs"
            commands = join_names([f"`clusterctl node wake {name}`" for name in names])
            raise Conflict(f"VM {vmid} cannot be added to HA: {text}", f"first run {commands}")
    return [node["name"] for node in nodes if node["id"] not in sleepers]


async def _check_conditions(host: Host, activity: Activity, guest: Guest) -> tuple[list[str], bool]:
    """Check that a guest can be restarted safely on another node. Raises Conflict if it cannot.

    Return the nodes that could restart it, and whether they would have to use a copy of its local disks.
    """
    status, machine = await host.cluster.status(), parse_machine(guest.vmid, guest.text)
    volumes = (await host.read_storages()).volumes(machine.disks)
    disks = [(disk, volumes[disk.key]) for disk in machine.disks if disk.volume and not disk.cdrom]
    local = [disk.key for disk, volume in disks if not volume.storage.shared]
    replica_nodes, rule = (
        await tree.read_replica_nodes(host.cluster, guest.vmid),
        (await tree.read_rules(host.cluster))[guest.vmid],
    )
    obstacles = find_quorum_obstacles(status)
    obstacles += find_cached_disks(machine, volumes)
    if local and not replica_nodes:
        obstacles.append(f"{local[0]} is neither on shared storage nor replicated")
    if (instance := host.running(guest.vmid)) and parse_machine(guest.vmid, instance.text).disks != machine.disks:
        obstacles.append("its disks have changed since it was started: shut it down and start it again")
    able, warnings = [], []
    for node in status["nodes"]:
        if not node["local"] and not rule.allows(node):
            warnings.append(f"an affinity rule does not allow it on {node['name']}")
            continue
        try:
            if (await host.exchange.ask(node, "check-standby", guest=guest))["virtual"]:
                warnings.append(
                    f"{node['name']} is itself a VM: if its hypervisor freezes it, an HA guest may run twice"
                )
            able += [node["name"]] if not node["local"] and (not local or node["name"] in replica_nodes) else []
        except ClientError as error:
            (obstacles if node["local"] else warnings).append(error.message)
    if not able and not obstacles:
        obstacles += ["no other node could run it", *warnings]
    if obstacles:
        raise Conflict(f"VM {guest.vmid} cannot be added to HA: {'; '.join(obstacles)}", "nothing was changed")
    await activity.step(f"{status['quorum']['votes']['total']} votes are present, and no minority can be quorate")
    await activity.step(
        "the VM's local disks are replicated" if local else "the VM's disks are shared and bypass the hosts' caches"
    )
    if host.paths.in_lab:
        await activity.warn("a lab has no watchdogs: a node that hangs would not be reset")
    else:
        await activity.step(f"watchdogs are running on {', '.join([guest.node, *able])}")
    for warning in warnings:
        await activity.warn(warning)
    return able, bool(local)


async def check_failover_node(host: Host, _: Caller, guest: Guest) -> Answer:
    """Check that this node could run a protected guest."""
    await check_fencing(host)
    try:
        await asyncio.to_thread(check_machine, host, parse_machine(guest.vmid, guest.text), await host.read_storages())
    except ClientError as error:
        name, hint = (await tree.require_node(host.cluster))["name"], f" ({error.hint})" if error.hint else ""
        raise Conflict(f"{name} cannot run the VM: {error.message}{hint}") from None
    return {"virtual": not host.paths.in_lab and watchdog.is_virtual()}


def _is_marked(host: Host, vmid: int, known: HaSettings | None, grace_period: int) -> bool:
    """Return True if a guest's automatic restart is already enabled with the same `patience`."""
    instance = host.running(vmid)
    if known is None or known.grace_period != grace_period:
        return False
    return instance is None or (bool(known.node) and instance.grace_period == grace_period)


async def _mark(host: Host, guest: Guest, grace_period: int, awake: list[str]) -> None:
    """Write a guest's mark, and tell the fencer. awake: the nodes that must not have begun to sleep."""
    instance, path = host.running(guest.vmid), ha_settings_path(guest.vmid)
    before = instance.grace_period if instance else 0
    if instance is not None:
        await start_fencer(host)
    node = (await tree.require_node(host.cluster))["id"] if instance else 0
    change = tree.touch(guest)  # makes pending takeovers with the old patience fail
    change.conditions |= {sleep_path(name): 0 for name in awake}
    change.write(path, await tree.read_file(host.cluster, path), HaSettings(grace_period, node).text)
    if instance is None:
        await change.commit(host.cluster)
        return
    instance.set_relaxed(min(instance.relaxed_until, boot_time()))  # this write removes the mark of planned work
    instance.set_grace_period(interim_grace_period(before, grace_period))
    try:
        await keep_fencer(host)
        await change.commit(host.cluster)
    except ClientError as error:
        if not isinstance(error, OutcomeUnknown):
            instance.set_grace_period(before)
        raise
    instance.set_grace_period(grace_period)


async def remove_from_ha(host: Host, caller: Caller, vmid: int) -> Answer:
    """Disable the automatic restart of a guest."""
    async with host.occupy(vmid, "it is being removed from HA", caller) as activity:
        guest, path = await host.require_own(vmid), ha_settings_path(vmid)
        mark = await tree.read_file(host.cluster, path)
        change = tree.touch(guest) if mark.revision else Change()
        change.write(path, mark, "")
        await change.commit(host.cluster)
        if (instance := host.running(vmid)) is not None:
            instance.set_grace_period(0)
        if mark.revision:
            await host.announce(activity, "was removed from HA")
        return {"changed": bool(mark.revision)}
