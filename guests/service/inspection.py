"""Checks regularly whether the guests work, and whether they could fail over.

Each node checks whether it could run the guests of other nodes, and publishes why not. From these reports, a guest's
own node learns if the guest could not fail over. It also watches its running VMs, and repairs their network.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from clusterd.client import ClientError, ConfigRefused
from clusterd.paths import HA_FOLDER, STORAGES
from clusterd.text import format_size, join_first, label_list
from guests.cluster import passwords, tree
from guests.cluster.failover_nodes import RULE_FORBIDS, Candidates, find_cached_disks, read_candidates
from guests.cluster.overview import find_other_manager
from guests.cluster.reports import Trouble
from guests.cluster.tree import Guest
from guests.config import password
from guests.config.affinity import Rules
from guests.config.devices import Nic
from guests.config.editing import find_pending
from guests.config.guest_file import is_set, read_keys
from guests.config.machine import Machine, parse_machine
from guests.config.storage import Storages
from guests.core.duties import find_crowded_out
from guests.qemu import agent, quiescing, replaced_files
from guests.qemu.instance import Instance
from guests.qemu.tap import Port, attach_tap, read_ports
from guests.service.ha.fencer_control import check_fencing
from guests.service.host import Host, as_client_error
from guests.service.migration.incoming import check_machine
from guests.service.transfer.dirty_bitmaps import tracked_keys

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

INTERVAL = 5.0
"""Seconds between two inspections."""
RECHECK = 60.0
"""Seconds after which this node checks again whether it could run a guest whose file has not changed."""
BOOT_TIME = 90.0
"""Seconds within which a guest should show that it has found a system to boot."""
# Between two inspections, a firmware that finds nothing to boot stays below both of these.
_BOOT_READ = 2 << 20  # bytes read from disks
_BOOT_SENT = 64 << 10  # bytes sent to the network
_PROXMOX_RESOURCES = f"{HA_FOLDER}/resources.cfg"


@dataclass(frozen=True, slots=True)
class _Facts:
    """This node's view of the cluster in one round.

    guests: this node's guests, and all HA guests and replicated guests.
    owners: guest ID -> the name of its node, for all guests.
    """

    this_node: Node
    guests: list[Guest]
    owners: dict[int, str]
    ha_guests: set[int]
    rules: Rules
    storages: Storages
    storage_revision: int
    candidates: Candidates

    def needs_other_node(self, vmid: int) -> bool:
        """Return True if a guest is meant to survive the failure of its node, through HA or replication."""
        return vmid in self.ha_guests or vmid in self.candidates.replica_nodes


class _Verdict(NamedTuple):
    """The result of checking that this node could run another node's guest.

    basis:       the inputs of the check. It is repeated when they change.
    valid_until: the monotonic time after which it is repeated anyway.
    obstacle:    why this node could not run the guest, or "".
    """

    basis: object
    valid_until: float
    obstacle: str


class _Traffic(NamedTuple):
    """The bytes that a VM has read from its disks, and sent to the network, since it started."""

    read: int = 0
    sent: int = 0


class Inspector:
    """Keeps `Host.unable`, `Host.pending` and the findings about guests up to date."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._verdicts: dict[int, _Verdict] = {}
        self._traffic: dict[Instance, _Traffic] = {}

    async def run(self) -> None:
        """Inspect until the task is cancelled. This has its own task, because storage access may hang."""
        while True:
            with suppress(ClientError):
                if not await find_other_manager(self._host.cluster):
                    facts = await self._read_facts()
                    await self._round(facts)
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
        this_node = await tree.require_node(cluster)
        storage_file = await tree.read_file(cluster, STORAGES)
        ha_guests = set(await tree.read_ha_guests(cluster))
        candidates = await read_candidates(cluster)

        relevant = {
            vmid: node
            for vmid, node in owners.items()
            if node == this_node["name"] or vmid in ha_guests or vmid in candidates.replica_nodes
        }
        guests = await tree.read_guests(cluster, relevant)
        rules = await tree.read_rules(cluster)
        storages = Storages(storage_file.text, this_node["name"])
        return _Facts(this_node, guests, owners, ha_guests, rules, storages, storage_file.revision, candidates)

    async def _round(self, facts: _Facts) -> None:
        host = self._host
        unable = await self._judge_other_guests(facts)

        own = [guest for guest in facts.guests if guest.node == facts.this_node["name"]]
        running: dict[Guest, Instance] = {}
        for guest in own:
            if instance := host.running(guest.vmid):
                running[guest] = instance
        revealed = await passwords.reveal_all(host.cluster, own)
        pending = {guest.vmid: find_pending(instance.text, revealed[guest.vmid]) for guest, instance in running.items()}
        troubles = await self._find_troubles(facts, own, running)
        troubles += _check_lost_passwords(revealed)
        if not await passwords.find_outdated_nodes(host.cluster):  # until then, no password can be moved
            troubles += _check_exposed_passwords(own)

        if unable != host.unable or pending != host.pending:
            host.unable = unable
            host.pending = pending
            host.changed.set()
        host.set_findings("inspection", troubles)

    async def _find_troubles(self, facts: _Facts, own: list[Guest], running: dict[Guest, Instance]) -> list[Trouble]:
        """Return the problems of this node's guests and storages."""
        host = self._host
        node_name = facts.this_node["name"]
        troubles: list[Trouble] = []
        for guest in own:
            troubles += _check_rules(facts, guest)
            troubles += _check_next_start(facts, guest, is_running=guest in running)

        # A guest that cannot fail over at all needs no second warning about memory.
        warned = {trouble.guest for trouble in troubles if trouble.code == "guest_no_standby"}
        troubles += _check_memory(facts, [guest for guest in running if guest.vmid not in warned])

        instances = {guest.vmid: instance for guest, instance in running.items()}
        troubles += [trouble async for trouble in self._check_running(instances)]

        if instances and not host.paths.in_lab:  # a lab does not report on the software of its host
            replaced = await asyncio.to_thread(_find_replaced_files, instances)
            troubles += _check_updates(facts, replaced)

        resources_file = await tree.read_file(host.cluster, _PROXMOX_RESOURCES)
        troubles += _check_proxmox_resources(facts, own, resources_file.text)

        for storage in host.storage_work.list_hanging():
            text = f"storage {storage} is not responding on {node_name}"
            fix = f"Check its server, or its disks on {node_name}"
            troubles.append(Trouble("error", text, fix, code="storage_hangs"))
        return troubles

    async def _judge_other_guests(self, facts: _Facts) -> dict[int, str]:
        """Return guest ID -> why this node could not run that guest. Guests that it could run are left out."""
        obstacles = {}
        for guest in facts.guests:
            if guest.node != facts.this_node["name"]:
                obstacles[guest.vmid] = await self._judge(facts, guest)
        for vmid, rule in facts.rules.items():
            if not rule.allows(facts.this_node):
                obstacles[vmid] = RULE_FORBIDS

        self._verdicts = {vmid: verdict for vmid, verdict in self._verdicts.items() if vmid in obstacles}
        return {vmid: obstacle for vmid, obstacle in obstacles.items() if obstacle}

    async def _judge(self, facts: _Facts, guest: Guest) -> str:
        """Return why this node could not run another node's guest, or "". A recent result is used again."""
        basis = (guest.text, facts.storage_revision, guest.vmid in facts.ha_guests)
        verdict = self._verdicts.get(guest.vmid)
        if verdict is not None and verdict.basis == basis and time.monotonic() <= verdict.valid_until:
            return verdict.obstacle

        try:
            await self._check_could_run(facts, guest)
            obstacle = ""
        except (ClientError, OSError) as error:
            obstacle = as_client_error(error).message
        self._verdicts[guest.vmid] = _Verdict(basis, time.monotonic() + RECHECK, obstacle)
        return obstacle

    async def _check_could_run(self, facts: _Facts, guest: Guest) -> None:
        """Raise ClientError or OSError if this node could not run another node's guest."""
        host = self._host
        machine = parse_machine(guest.vmid, guest.text)
        for disk in machine.disks:
            for volume in facts.storages.volumes([disk]).values():
                is_written = volume.storage.kind == "dir" and not disk.read_only
                check = host.volumes.check_writable if is_written else host.volumes.check_storage
                await host.storage_work.ask(volume.storage, partial(check, volume.storage))

        await asyncio.to_thread(check_machine, host, machine, facts.storages)
        if guest.vmid in facts.ha_guests:
            await check_fencing(host)

    async def _check_running(self, instances: dict[int, Instance]) -> AsyncIterator[Trouble]:
        """Yield the problems of this node's running VMs, and repair what can be repaired."""
        self._traffic = {
            instance: traffic for instance, traffic in self._traffic.items() if instance in instances.values()
        }

        all_ports = None  # read at most once, and only if a VM has a network interface
        for vmid, instance in instances.items():
            with suppress(ClientError, OSError):  # QEMU has exited, or hangs
                machine = parse_machine(vmid, instance.text)
                if all_ports is None and machine.nics:
                    all_ports = await asyncio.to_thread(read_ports)

                taps = {nic: instance.taps[nic.key] for nic in machine.nics}
                ports = {nic: all_ports[tap] for nic, tap in taps.items() if all_ports and tap in all_ports}
                for nic, port in ports.items():
                    if port.bridge == nic.bridge:
                        continue
                    if trouble := await self._reconnect(vmid, nic, taps[nic]):
                        yield trouble

                async for trouble in self._check_vm(vmid, instance, machine, list(ports.values())):
                    yield trouble

    async def _reconnect(self, vmid: int, nic: Nic, tap: str) -> Trouble | None:
        """Connect a network interface to its bridge again. Return the problem if that fails."""
        try:
            await asyncio.to_thread(attach_tap, tap, nic)
        except ClientError as error:
            text = f"VM {vmid} has lost its network: {error.message}"
            return Trouble("error", text, f"ifup {nic.bridge}", code="guest_without_network", guest=vmid)
        self._host.note(vmid, f"{nic.key} had lost the bridge {nic.bridge}, and is connected again")
        return None

    async def _check_vm(
        self, vmid: int, instance: Instance, machine: Machine, ports: list[Port]
    ) -> AsyncIterator[Trouble]:
        """Yield the problems inside a running VM, and thaw its file systems if they were left frozen."""
        if instance.has_lost_tpm():
            text = f"VM {vmid} has lost its TPM: it cannot migrate, and a reboot would power it off"
            fix = f"clusterctl guest shutdown {vmid} && clusterctl guest start {vmid}"
            yield Trouble("error", text, fix, code="guest_without_tpm", guest=vmid)
        if instance.holding.locked() or instance.process.is_paused():
            return

        # This is also done during an operation, because copying may go on for hours after its freeze.
        async with instance.holding:
            is_released = await asyncio.to_thread(quiescing.release, instance.folder)
        if not is_released:
            text = f"VM {vmid} may still have frozen file systems: its guest agent is not responding"
            yield Trouble("error", text, f"clusterctl guest reset {vmid}", code="guest_frozen", guest=vmid)
        if vmid in self._host.activities:
            return

        if instance.status == "suspended":
            text = f"VM {vmid} has suspended itself"
            yield Trouble("warning", text, f"clusterctl guest start {vmid}", code="guest_suspended", guest=vmid)
        elif instance.status == "running" and not await self._has_booted(instance, machine, ports):
            text = f"VM {vmid} has not booted: it reads almost nothing from its disks"
            fix = f"clusterctl guest {'vnc' if machine.display else 'console'} {vmid}"
            yield Trouble("warning", text, fix, code="guest_not_booted", guest=vmid)

    async def _has_booted(self, instance: Instance, machine: Machine, ports: list[Port]) -> bool:
        """Return False if a VM has had the time to boot, but has not done more than a firmware does.

        A firmware that finds no system tries again and again, so its totals grow, but slowly.
        """
        booted_file = instance.folder / "booted"
        if instance.is_incoming or booted_file.exists():
            return True

        disk_keys = tracked_keys(disk.key for disk in machine.disks)
        devices = await instance.execute("query-blockstats")
        disk_stats = [device["stats"] for device in devices if device.get("node-name") in disk_keys]
        traffic = _Traffic(
            read=sum(stats["rd_bytes"] for stats in disk_stats),
            sent=sum(port.received for port in ports),  # a tap device receives what the VM sends
        )
        earlier = self._traffic.get(instance, _Traffic())
        self._traffic[instance] = traffic

        is_busy = traffic.read - earlier.read > _BOOT_READ or traffic.sent - earlier.sent > _BOOT_SENT
        if is_busy or any(stats["wr_bytes"] for stats in disk_stats):
            booted_file.touch()
        return booted_file.exists() or time.time() < instance.since + BOOT_TIME


def _check_rules(facts: _Facts, guest: Guest) -> Iterator[Trouble]:
    """Yield a problem for each affinity rule that one of this node's guests breaks."""
    vmid = guest.vmid
    if not facts.rules[vmid].allows(facts.this_node):
        text = f"VM {vmid} is on {guest.node}, which its affinity rule does not allow"
        fix = f"See: clusterctl guest rule {vmid}"
        yield Trouble("warning", text, fix, code="guest_rule_broken", guest=vmid)

    # While nodes are missing, there may be no better location.
    if facts.candidates.unavailable or facts.candidates.silent:
        return
    for other, text in facts.rules.objections(vmid, guest.node, facts.owners):
        if vmid < other:  # each pair is reported once
            fix = f"Migrate one of them: clusterctl guest migrate {vmid} NODE --online"
            yield Trouble("warning", text, fix, code="guest_rule_broken", guest=vmid)


def _check_next_start(facts: _Facts, guest: Guest, is_running: bool) -> Iterator[Trouble]:
    """Yield a problem if one of this node's guests could not be started again, here or after a failover."""
    vmid = guest.vmid
    needs_other_node = facts.needs_other_node(vmid)
    if not (needs_other_node or is_running or is_set(guest.keys, "onboot")):
        return

    try:
        machine = parse_machine(vmid, guest.text)
        obstacle = _find_failover_obstacle(facts, guest, machine) if needs_other_node else ""
    except ConfigRefused as error:
        severity = "error" if needs_other_node else "warning"
        text = f"VM {vmid} could not be started again: {error.message}"
        yield Trouble(severity, text, f"clusterctl fs edit {guest.path}", code="guest_file_invalid", guest=vmid)
        return

    if obstacle:
        text = f"VM {vmid} could not fail over if {guest.node} failed: {obstacle}"
        yield Trouble("warning", text, f"clusterctl guest status {vmid}", code="guest_no_standby", guest=vmid)


def _find_failover_obstacle(facts: _Facts, guest: Guest, machine: Machine) -> str:
    """Return why a guest could not fail over to any node, or "". Raises ConfigRefused if its disks are invalid."""
    storages = facts.storages
    candidates = facts.candidates
    if guest.vmid in facts.ha_guests:
        cached_disks = find_cached_disks(machine, storages.volumes(machine.disks))
        if cached_disks:
            return f"as an HA guest, its disk {cached_disks[0]}"

    local_volumes = storages.local_volumes(machine.disks)
    obstacles = candidates.judge(guest, machine, storages)
    if local_volumes and not obstacles:  # no other node has its disks
        return f"{next(iter(local_volumes))} is neither on shared storage nor replicated"

    reasons = []
    for name, obstacle in obstacles.items():
        if name in candidates.unavailable:
            return ""  # that node is reported by itself
        if not obstacle:
            free = candidates.reports[name].memory
            if free >= machine.memory:
                return ""
            obstacle = f"only {format_size(free << 20)} of memory are free"
        reasons.append(f"{name}: {obstacle}")
    return "; ".join(reasons[:3])


def _check_memory(facts: _Facts, running: list[Guest]) -> Iterator[Trouble]:
    """Yield a problem if the other nodes lack the memory for all HA guests and replicated guests among these."""
    needs: dict[int, tuple[int, list[str]]] = {}  # guest ID -> its MiB, and the nodes that could run it
    for guest in running:
        if not facts.needs_other_node(guest.vmid):
            continue
        with suppress(ConfigRefused):  # it has a problem of its own
            machine = parse_machine(guest.vmid, guest.text)
            obstacles = facts.candidates.judge(guest, machine, facts.storages)
            able = [name for name, obstacle in obstacles.items() if not obstacle]
            if able:
                needs[guest.vmid] = (machine.memory, able)

    free = {name: facts.candidates.reports[name].memory for _, able in needs.values() for name in able}
    at_risk = find_crowded_out(needs, free)
    if not at_risk:
        return

    total = format_size(sum(size for size, _ in needs.values()) << 20)
    left = join_first([f"{name} has {format_size(size << 20)} free" for name, size in sorted(free.items())])
    text = f"if {facts.this_node['name']} failed, there might not be enough memory for {label_list('VM', at_risk)}"
    text += f": its HA guests and replicated guests need {total} in total, and {left}"
    fix = "Stop guests on those nodes, or remove some guests from HA"
    yield Trouble("warning", text, fix, code="guest_no_standby")


def _check_exposed_passwords(own: list[Guest]) -> Iterator[Trouble]:
    """Yield one problem for all of this node's guests whose files have a password."""
    exposed = [guest.vmid for guest in own if password.is_exposed(guest.text)]
    if exposed:
        text = f"viewers can read cipassword in the configuration of {label_list('VM', exposed)}"
        yield Trouble("warning", text, "clusterctl guest hide-passwords", code="guest_password_exposed")


def _check_lost_passwords(revealed: dict[int, str]) -> Iterator[Trouble]:
    """Yield one problem for all guests whose private password is missing. revealed: see `passwords.reveal_all`."""
    lost = [vmid for vmid, text in revealed.items() if password.ID_KEY in read_keys(text)]
    if lost:
        text = f"{label_list('VM', lost)} cannot be started or cloned: the cloud-init password is missing"
        fix = f"clusterctl guest set {lost[0]} cipassword=-"
        yield Trouble("error", text, fix, code="guest_password_lost")


def _find_replaced_files(instances: dict[int, Instance]) -> dict[int, Path]:
    """Return VMID -> one of the replaced files, for the VMs that have started before an update. This call blocks."""
    replaced = {}
    for vmid, instance in sorted(instances.items()):
        with suppress(ClientError, OSError):  # a program has been removed
            machine = parse_machine(vmid, instance.text)
            if path := replaced_files.find_replaced(machine, instance.process):
                replaced[vmid] = path
    return replaced


def _check_updates(facts: _Facts, replaced: dict[int, Path]) -> Iterator[Trouble]:
    """Yield one problem for all VMs in `replaced`, which is the result of `_find_replaced_files`."""
    if not replaced:
        return

    node_name = facts.this_node["name"]
    vmids = list(replaced)
    example = vmids[0]
    text = f"an outdated QEMU still runs {label_list('VM', vmids)} on {node_name}"
    text += f": {replaced[example].name} has been updated"

    restart = f"`qm reboot {example}`; a reboot from inside the VM is not enough"
    other_nodes = facts.candidates.reports.keys() - facts.candidates.unavailable.keys() - {node_name}
    if other_nodes:
        fix = f"Run `clusterctl node maintenance {node_name} on`, then `clusterctl node maintenance {node_name} off`"
        fix += f". Restart any VM that cannot migrate, as in {restart}"
    else:
        fix = f"Restart each VM, as in {restart}"
    yield Trouble("warning", text, fix, code="guest_qemu_outdated")


def _check_proxmox_resources(facts: _Facts, own: list[Guest], resources: str) -> Iterator[Trouble]:
    """Yield a problem if guests of this node are only in Proxmox VE's list of HA guests, whose text is `resources`."""
    listed = set(map(int, re.findall(r"^vm: *(\d{1,9})\s*$", resources, re.M)))
    without_ha = {guest.vmid for guest in own} - facts.ha_guests
    ignored = sorted(listed & without_ha)
    if ignored:
        node_name = facts.this_node["name"]
        text = f"{_PROXMOX_RESOURCES} has no effect: nothing restarts {label_list('VM', ignored)} if {node_name} fails"
        fix = f"clusterctl ha add {ignored[0]}, or remove the VM from that file"
        yield Trouble("warning", text, fix, code="guest_ha_ignored")
