"""Adds a guest to high availability (HA), and removes it again.

A guest's grace period is how long its node may be without a majority before the fencer kills the guest. The value is
stored twice: in the replicated tree for the other nodes, and in a local file for the fencer.

The guest must be killed before another node restarts it. The local value is therefore never greater than the replicated
one. The local file also exists whenever the tree shows the guest as running on this node.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from clusterd.client import ClientError, Conflict, OutcomeUnknown
from clusterd.config import sleep_plan
from clusterd.paths import sleep_path
from clusterd.text import join_names
from guests.cluster import tree
from guests.cluster.failover_nodes import find_cached_disks
from guests.cluster.tree import Change, Guest
from guests.config.ha_settings import MAX_GRACE_PERIOD, HaSettings, ha_settings_path
from guests.config.machine import Machine, parse_machine
from guests.core.duties import interim_grace_period
from guests.core.majority import LEAST_VOTES, find_quorum_obstacles
from guests.core.timing import MARGIN
from guests.fencing import watchdog
from guests.fencing.fencer import boot_time
from guests.service.activity import Activity, Answer, Caller
from guests.service.ha.fencer_control import check_fencing, keep_fencer, start_fencer
from guests.service.host import Host
from guests.service.migration.incoming import check_machine


class _FailoverNodes(NamedTuple):
    """The nodes to which a guest could fail over.

    uses_replica: True if they would have to use a replica of its local disks.
    """

    names: list[str]
    uses_replica: bool


async def add_to_ha(host: Host, caller: Caller, vmid: int, patience: int, dry_run: bool) -> Answer:
    """Add a guest to HA, after checking that another node can restart it safely. Raises Conflict if none can.

    patience: the grace period in seconds. This name is part of the request's format.
    dry_run:  True to run only the checks.
    """
    grace_period = patience
    if not 1 <= grace_period <= MAX_GRACE_PERIOD:
        raise Conflict(f"the grace period must be 1 to {MAX_GRACE_PERIOD} s")

    async with host.occupy(vmid, "it is being added to HA", caller) as activity:
        guest = await host.require_own(vmid)
        awake = await _check_sleepers(host, vmid)
        failover_nodes = await _check_conditions(host, activity, guest)

        ha_guests = await tree.read_ha_guests(host.cluster)
        if not dry_run and not _is_already_added(host, vmid, ha_guests.get(vmid), grace_period):
            try:
                await _write_ha_settings(host, guest, grace_period, awake)
            except Conflict:
                await _check_sleepers(host, vmid)  # gives the reason if a node has just begun to sleep
                raise
            await host.announce(activity, f"was added to HA, with a grace period of {grace_period} s")

        return {
            "patience_s": grace_period,
            "restart_after_s": grace_period + MARGIN,
            "nodes": failover_nodes.names,
            "asks": failover_nodes.uses_replica,
        }


async def _check_sleepers(host: Host, vmid: int) -> list[str]:
    """Raise Conflict if too few votes remain without the nodes that sleep or are about to. Return the other nodes.

    `node sleep` writes a file, and only then looks for HA guests. A guest is added to HA only on the condition that
    the returned nodes still have no such file. So one of the two commands always notices the other.
    """
    await tree.catch_up(host.cluster)
    nodes = (await host.cluster.nodes())["nodes"]
    files = await tree.read_files(host.cluster, [sleep_path(node["name"]) for node in nodes])
    sleepers = {node["id"]: node["name"] for node in nodes if files[sleep_path(node["name"])].revision}

    if sleepers:
        config = await host.cluster.config_text()
        votes = sleep_plan.votes_without(config["text"].encode(), sleepers)
        if votes < LEAST_VOTES:
            names = list(sleepers.values())
            while_asleep = f"while {join_names(names)} {'is' if len(names) == 1 else 'are'} asleep"
            text = f"{while_asleep}, the cluster has {votes} of the {LEAST_VOTES} votes that HA needs"
            commands = join_names([f"`clusterctl node wake {name}`" for name in names])
            raise Conflict(f"VM {vmid} cannot be added to HA: {text}", f"first run {commands}")

    return [node["name"] for node in nodes if node["id"] not in sleepers]


async def _check_conditions(host: Host, activity: Activity, guest: Guest) -> _FailoverNodes:
    """Check that a guest can be restarted safely on another node, and return those nodes. Raises Conflict if not."""
    status = await host.cluster.status()
    machine = parse_machine(guest.vmid, guest.text)
    storages = await host.read_storages()
    volumes = storages.volumes(machine.disks)
    disk_keys = [disk.key for disk in machine.disks if disk.volume and not disk.cdrom]
    local_disks = [key for key in disk_keys if not volumes[key].storage.shared]
    replica_nodes = await tree.read_replica_nodes(host.cluster, guest.vmid)
    rules = await tree.read_rules(host.cluster)

    obstacles = find_quorum_obstacles(status)
    obstacles += find_cached_disks(machine, volumes)
    if local_disks and not replica_nodes:
        obstacles.append(f"{local_disks[0]} is neither on shared storage nor replicated")
    if _has_pending_disks(host, guest.vmid, machine):
        obstacles.append("its disks have changed since it was started: shut it down and start it again")

    # This node must pass the check too, because it must be able to fence the guest. Of the others, one is enough.
    able = []
    warnings = []
    for node in status["nodes"]:
        name = node["name"]
        if not node["local"] and not rules[guest.vmid].allows(node):
            warnings.append(f"an affinity rule does not allow it on {name}")
            continue
        try:
            answer = await host.exchange.ask(node, "check-standby", guest=guest)
        except ClientError as error:
            if node["local"]:
                obstacles.append(error.message)
            else:
                warnings.append(error.message)
            continue

        if answer["virtual"]:
            warnings.append(f"{name} is itself a VM: if its hypervisor freezes it, an HA guest may run twice")
        has_disks = not local_disks or name in replica_nodes
        if not node["local"] and has_disks:
            able.append(name)

    if not able and not obstacles:
        obstacles += ["no other node could run it", *warnings]
    if obstacles:
        raise Conflict(f"VM {guest.vmid} cannot be added to HA: {'; '.join(obstacles)}", "nothing was changed")

    await activity.step(f"{status['quorum']['votes']['total']} votes are present, and only a majority can have quorum")
    if local_disks:
        await activity.step("the VM's local disks are replicated")
    else:
        await activity.step("the VM's disks are on shared storage, with cache=none")
    if host.paths.in_lab:
        await activity.warn("a lab has no watchdogs: a node that hangs would not be reset")
    else:
        await activity.step(f"watchdogs are running on {', '.join([guest.node, *able])}")
    for warning in warnings:
        await activity.warn(warning)
    return _FailoverNodes(able, uses_replica=bool(local_disks))


def _has_pending_disks(host: Host, vmid: int, machine: Machine) -> bool:
    """Return True if a VM is running with other disks than `machine` has."""
    instance = host.running(vmid)
    return instance is not None and parse_machine(vmid, instance.text).disks != machine.disks


async def check_failover_node(host: Host, _: Caller, guest: Guest) -> Answer:
    """Check that this node could run an HA guest, and answer whether the node is itself a VM. Raises ClientError."""
    await check_fencing(host)
    try:
        machine = parse_machine(guest.vmid, guest.text)
        storages = await host.read_storages()
        await asyncio.to_thread(check_machine, host, machine, storages)
    except ClientError as error:
        node_name = (await tree.require_node(host.cluster))["name"]
        hint = f" ({error.hint})" if error.hint else ""
        raise Conflict(f"{node_name} cannot run the VM: {error.message}{hint}") from None
    return {"virtual": not host.paths.in_lab and watchdog.is_virtual()}


def _is_already_added(host: Host, vmid: int, ha_settings: HaSettings | None, grace_period: int) -> bool:
    """Return True if a guest is an HA guest with this grace period, both in the tree and for the fencer."""
    if ha_settings is None or ha_settings.grace_period != grace_period:
        return False
    instance = host.running(vmid)
    if instance is None:
        return True
    return bool(ha_settings.node) and instance.grace_period == grace_period


async def _write_ha_settings(host: Host, guest: Guest, grace_period: int, awake: list[str]) -> None:
    """Write a guest's HA settings, and give the grace period to the fencer.

    awake: the nodes that must not have begun to sleep.
    """
    instance = host.running(guest.vmid)
    old_grace_period = instance.grace_period if instance else 0
    node_id = 0
    if instance is not None:
        await start_fencer(host)
        node_id = (await tree.require_node(host.cluster))["id"]

    path = ha_settings_path(guest.vmid)
    change = tree.touch(guest)  # makes pending failovers with the old grace period fail
    change.conditions |= {sleep_path(name): 0 for name in awake}
    old_file = await tree.read_file(host.cluster, path)
    change.write(path, old_file, HaSettings(grace_period, node_id).text)
    if instance is None:
        await change.commit(host.cluster)
        return

    # Until the outcome is known, the fencer must be in time for both the old and the new settings.
    instance.set_relaxed(min(instance.relaxed_until, boot_time()))  # this write removes the mark of planned work
    instance.set_grace_period(interim_grace_period(old_grace_period, grace_period))
    try:
        await keep_fencer(host)
        await change.commit(host.cluster)
    except ClientError as error:
        if not isinstance(error, OutcomeUnknown):
            instance.set_grace_period(old_grace_period)
        raise
    instance.set_grace_period(grace_period)


async def remove_from_ha(host: Host, caller: Caller, vmid: int) -> Answer:
    """Remove a guest from HA, and answer whether it was an HA guest."""
    async with host.occupy(vmid, "it is being removed from HA", caller) as activity:
        guest = await host.require_own(vmid)
        path = ha_settings_path(vmid)
        old_file = await tree.read_file(host.cluster, path)
        was_ha_guest = bool(old_file.revision)

        change = tree.touch(guest) if was_ha_guest else Change()
        change.write(path, old_file, "")
        await change.commit(host.cluster)

        # Only now that no other node will restart the guest may the fencer leave it alone.
        if (instance := host.running(vmid)) is not None:
            instance.set_grace_period(0)
        if was_ha_guest:
            await host.announce(activity, "was removed from HA")
        return {"changed": was_ha_guest}
