"""Compares, again and again, what is promised about the guests with what is true on this node.

Each node checks whether it could run the guests of other nodes, and publishes why not. From these reports, a guest's
own node learns if nobody could take over. It also watches its running guests, and repairs their network.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from clusterd.client import ClientError, ConfigRefused
from clusterd.paths import HA_FOLDER, STORAGES
from clusterd.text import format_size, join_first, label_list
from guests.cluster import tree
from guests.cluster.failover_nodes import RULE_FORBIDS, Candidates, find_cached_disks, read_candidates
from guests.cluster.overview import find_other_manager
from guests.cluster.reports import Trouble
from guests.cluster.tree import Guest
from guests.config.affinity import Rules
from guests.config.editing import find_pending
from guests.config.guest_file import is_set
from guests.config.machine import Machine, parse_machine
from guests.config.storage import Storages
from guests.core.duties import find_crowded_out
from guests.qemu import agent, quiescing
from guests.qemu.instance import Instance
from guests.qemu.tap import Port, attach_tap, read_ports
from guests.service.ha.fencer_control import check_fencing
from guests.service.host import Host, as_client_error
from guests.service.migration.incoming import check_machine
from guests.service.transfer.dirty_bitmaps import tracked_keys

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

INTERVAL = 5.0
RECHECK = 60.0
"""Seconds after which this node checks again whether it could run a guest whose file has not changed."""
BOOT_TIME = 90.0
"""Seconds within which a guest should show that it has found a system to boot."""
_BOOT_READS, _BOOT_PACKETS = 2 << 20, 64 << 10  # bytes between two checks; a firmware that finds nothing stays below
_PROXMOX_RESOURCES = f"{HA_FOLDER}/resources.cfg"


@dataclass(frozen=True, slots=True)
class _Facts:
    """This node's view of the cluster in one round."""

    me: Node
    guests: list[Guest]
    owners: dict[int, str]
    protected: set[int]
    rules: Rules
    storages: Storages
    storage_revision: int
    candidates: Candidates


class Inspector:
    """Keeps `Host.unable`, `Host.pending` and the findings about guests up to date."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._verdicts: dict[int, tuple[object, float, str]] = {}  # with what they were based on, and until when
        self._usage: dict[Instance, tuple[int, int]] = {}  # bytes read from disks, and sent to the network

    async def run(self) -> None:
        """Inspect until the task is cancelled. This has its own task, because storage access may hang."""
        while True:
            with suppress(ClientError):
                if not await find_other_manager(self._host.cluster):
                    await self._round(await self._read_facts())
            await asyncio.sleep(INTERVAL)

    async def follow_addresses(self) -> None:
        """Ask the agents of the running guests for their addresses, until the task is cancelled."""
        host = self._host
        while True:
            for vmid, instance in list(host.instances.items()):
                if vmid not in host.activities and (instance.folder / "agent").exists():
                    instance.addresses = await asyncio.to_thread(agent.read_addresses, instance.folder)
            await asyncio.sleep(2 * INTERVAL)

    async def _read_facts(self) -> _Facts:
        cluster = self._host.cluster
        owners = await tree.read_owners(cluster)
        me = await tree.require_node(cluster)
        storage_file = await tree.read_file(cluster, STORAGES)
        protected = set(await tree.read_ha_guests(cluster))
        candidates = await read_candidates(cluster)
        replica_nodes = candidates.replica_nodes
        wanted = {
            vmid: node
            for vmid, node in owners.items()
            if node == me["name"] or vmid in protected or vmid in replica_nodes
        }
        return _Facts(
            me,
            await tree.read_guests(cluster, wanted),
            owners,
            protected,
            await tree.read_rules(cluster),
            Storages(storage_file.text, me["name"]),
            storage_file.revision,
            candidates,
        )

    async def _round(self, facts: _Facts) -> None:
        host, me = self._host, facts.me["name"]
        own = [guest for guest in facts.guests if guest.node == me]
        unable = {guest.vmid: await self._judge(facts, guest) for guest in facts.guests if guest.node != me}
        unable |= {vmid: RULE_FORBIDS for vmid, rule in facts.rules.items() if not rule.allows(facts.me)}
        self._verdicts = {vmid: verdict for vmid, verdict in self._verdicts.items() if vmid in unable}
        running = {guest: instance for guest in own if (instance := host.running(guest.vmid))}
        pending = {guest.vmid: find_pending(instance.text, guest.text) for guest, instance in running.items()}
        found = [trouble for guest in own for trouble in _check_promises(facts, guest, guest in running)]
        warned = {trouble.guest for trouble in found if trouble.code == "guest_no_standby"}
        found += _check_memory(facts, [guest for guest in running if guest.vmid not in warned])
        found += [trouble async for trouble in self._check_running({guest.vmid: it for guest, it in running.items()})]
        listed = re.findall(r"^vm: *(\d{1,9})\s*$", (await tree.read_file(host.cluster, _PROXMOX_RESOURCES)).text, re.M)
        if ignored := sorted({guest.vmid for guest in own} & set(map(int, listed)) - facts.protected):
            text = f"{_PROXMOX_RESOURCES} has no effect: nothing restarts {label_list('VM', ignored)} if {me} fails"
            fix = f"clusterctl ha add {ignored[0]}, or remove the VM from that file"
            found.append(Trouble("warning", text, fix, code="guest_ha_ignored"))
        for name in host.storage_work.list_hanging():
            text, fix = f"storage {name} is not responding on {me}", f"Check its server, or its disks on {me}"
            found.append(Trouble("error", text, fix, code="storage_hangs"))
        unable = {vmid: reason for vmid, reason in unable.items() if reason}
        if (unable, pending) != (host.unable, host.pending):
            host.unable, host.pending = unable, pending
            host.changed.set()
        host.set_findings("inspection", found)

    async def _judge(self, facts: _Facts, guest: Guest) -> str:
        """Return why this node could not run another node's guest, or ""."""
        basis, has_ha = (guest.text, facts.storage_revision), guest.vmid in facts.protected
        known = self._verdicts.get(guest.vmid)
        if known is None or known[0] != (basis, has_ha) or time.monotonic() > known[1]:
            try:
                host, machine = self._host, parse_machine(guest.vmid, guest.text)
                for disk in machine.disks:
                    for volume in facts.storages.volumes([disk]).values():
                        is_written = volume.storage.kind == "dir" and not disk.read_only
                        check = host.volumes.check_writable if is_written else host.volumes.check_storage
                        await host.storage_work.ask(volume.storage, partial(check, volume.storage))
                await asyncio.to_thread(check_machine, host, machine, facts.storages)
                if has_ha:
                    await check_fencing(self._host)
                reason = ""
            except (ClientError, OSError) as error:
                reason = as_client_error(error).message
            known = self._verdicts[guest.vmid] = (basis, has_ha), time.monotonic() + RECHECK, reason
        return known[2]

    async def _check_running(self, instances: dict[int, Instance]) -> AsyncIterator[Trouble]:
        host, ports = self._host, None
        self._usage = {instance: usage for instance, usage in self._usage.items() if instance in instances.values()}
        for vmid, instance in instances.items():
            with suppress(ClientError, OSError):  # QEMU has ended, or hangs
                machine = parse_machine(vmid, instance.text)
                ports = await asyncio.to_thread(read_ports) if ports is None and machine.nics else ports
                taps = {nic: instance.taps[nic.key] for nic in machine.nics}
                own = {nic: port for nic, name in taps.items() if (port := (ports or {}).get(name))}
                for nic in (nic for nic, port in own.items() if port.bridge != nic.bridge):
                    try:
                        await asyncio.to_thread(attach_tap, taps[nic], nic)
                        host.note(vmid, f"{nic.key} had lost the bridge {nic.bridge}, and is connected again")
                    except ClientError as error:
                        text, fix = f"VM {vmid} has lost its network: {error.message}", f"ifup {nic.bridge}"
                        yield Trouble("error", text, fix, code="guest_without_network", guest=vmid)
                if instance.has_lost_tpm():
                    text = f"VM {vmid} has lost its TPM: it cannot migrate, and a reboot would power it off"
                    fix = f"clusterctl guest shutdown {vmid} && clusterctl guest start {vmid}"
                    yield Trouble("error", text, fix, code="guest_without_tpm", guest=vmid)
                if instance.holding.locked() or instance.process.is_paused():
                    continue
                async with instance.holding:  # also during an operation: a copy may go on for hours after its freeze
                    is_released = await asyncio.to_thread(quiescing.release, instance.folder)
                if not is_released:
                    text = f"VM {vmid} may still have frozen file systems: its guest agent is not responding"
                    yield Trouble("error", text, f"clusterctl guest reset {vmid}", code="guest_frozen", guest=vmid)
                if vmid in host.activities:
                    continue
                if instance.status == "suspended":
                    text, fix = f"VM {vmid} has suspended itself", f"clusterctl guest start {vmid}"
                    yield Trouble("warning", text, fix, code="guest_suspended", guest=vmid)
                elif instance.status == "running" and not await self._has_booted(instance, machine, list(own.values())):
                    text = f"VM {vmid} has not booted: it reads almost nothing from its disks"
                    fix = f"clusterctl guest {'vnc' if machine.display else 'console'} {vmid}"
                    yield Trouble("warning", text, fix, code="guest_not_booted", guest=vmid)

    async def _has_booted(self, instance: Instance, machine: Machine, ports: list[Port]) -> bool:
        """Return False if a guest has not done more than a firmware does, although it has had the time.

        A firmware that finds no system tries again and again, so its totals grow, but slowly.
        """
        mark = instance.folder / "booted"
        if instance.is_incoming or mark.exists():
            return True
        keys = tracked_keys(disk.key for disk in machine.disks)
        disks = [one["stats"] for one in await instance.execute("query-blockstats") if one.get("node-name") in keys]
        usage = sum(one["rd_bytes"] for one in disks), sum(port.received for port in ports)
        before, self._usage[instance] = self._usage.get(instance, (0, 0)), usage
        is_busy = usage[0] - before[0] > _BOOT_READS or usage[1] - before[1] > _BOOT_PACKETS
        if is_busy or any(one["wr_bytes"] for one in disks):
            mark.touch()
        return mark.exists() or time.time() < instance.since + BOOT_TIME


def _check_promises(facts: _Facts, guest: Guest, is_running: bool) -> Iterator[Trouble]:
    """Yield the problems of one of this node's guests with its file, its rules and its standby nodes."""
    vmid, me = guest.vmid, guest.node
    if not facts.rules[vmid].allows(facts.me):
        text, fix = (
            f"VM {vmid} is on {me}, which its affinity rule does not allow",
            f"See: clusterctl guest rule {vmid}",
        )
        yield Trouble("warning", text, fix, code="guest_rule_broken", guest=vmid)
    for other, text in facts.rules.objections(vmid, me, facts.owners):
        if vmid < other and not (
            facts.candidates.unavailable or facts.candidates.silent
        ):  # otherwise, there may be no better place
            fix = f"Migrate one of them: clusterctl guest migrate {vmid} NODE --online"
            yield Trouble("warning", text, fix, code="guest_rule_broken", guest=vmid)
    is_promised = vmid in facts.protected or vmid in facts.candidates.replica_nodes
    if not (is_promised or is_running or is_set(guest.keys, "onboot")):
        return
    try:
        machine = parse_machine(vmid, guest.text)
        reason = _find_failover_obstacle(facts, guest, machine) if is_promised else ""
    except ConfigRefused as error:
        text, fix = f"VM {vmid} could not be started again: {error.message}", f"clusterctl fs edit {guest.path}"
        yield Trouble("error" if is_promised else "warning", text, fix, code="guest_file_invalid", guest=vmid)
        return
    if reason:
        text = f"VM {vmid} could not fail over if {me} failed: {reason}"
        yield Trouble("warning", text, f"clusterctl guest status {vmid}", code="guest_no_standby", guest=vmid)


def _find_failover_obstacle(facts: _Facts, guest: Guest, machine: Machine) -> str:
    """Return why no other node could take a guest over, or "". Nodes that are away have problems of their own."""
    vmid, storages = guest.vmid, facts.storages
    if vmid in facts.protected and (cached := find_cached_disks(machine, storages.volumes(machine.disks))):
        return f"as an HA guest, its disk {cached[0]}"
    if (local := storages.local_volumes(machine.disks)) and not facts.candidates.judge(guest, machine, facts.storages):
        return f"{next(iter(local))} is neither on shared storage nor replicated"
    reasons = []
    for name, reason in facts.candidates.judge(guest, machine, facts.storages).items():
        if name in facts.candidates.unavailable or not (
            reason or facts.candidates.reports[name].memory < machine.memory
        ):
            return ""
        reason = reason or f"only {format_size(facts.candidates.reports[name].memory << 20)} of memory are free"
        reasons.append(f"{name}: {reason}")
    return "; ".join(reasons[:3])


def _check_memory(facts: _Facts, running: list[Guest]) -> Iterator[Trouble]:
    """Yield a problem if the other nodes lack the memory for all of these guests that are protected or replicated."""
    needs: dict[int, tuple[int, list[str]]] = {}
    for guest in (
        guest for guest in running if guest.vmid in facts.protected or guest.vmid in facts.candidates.replica_nodes
    ):
        with suppress(ConfigRefused):  # it has a problem of its own
            machine = parse_machine(guest.vmid, guest.text)
            if able := [
                name for name, reason in facts.candidates.judge(guest, machine, facts.storages).items() if not reason
            ]:
                needs[guest.vmid] = machine.memory, able
    free = {name: facts.candidates.reports[name].memory for _, able in needs.values() for name in able}
    if at_risk := find_crowded_out(needs, free):
        total = format_size(sum(size for size, _ in needs.values()) << 20)
        left = join_first([f"{name} has {format_size(size << 20)} free" for name, size in sorted(free.items())])
        text = f"if {facts.me['name']} failed, there might not be enough memory for {label_list('VM', at_risk)}"
        text += f": its HA guests and replicated guests need {total} in total, and {left}"
        yield Trouble(
            "warning", text, "Stop guests on those nodes, or remove some guests from HA", code="guest_no_standby"
        )
