"""Implements the source side of a migration.

The source copies the disks and the memory, and then leaves the guest paused. The target moves the guest's configuration
file with a compare-and-set on the revision named in the migration request (incoming.py).

Once the target may have received all data, the source can no longer simply resume the guest after a failure. It must
first succeed with its own compare-and-set on the same revision. Exactly one side therefore wins, and neither runs the
guest until the outcome is known.
"""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterd.client import ClientError, ConfigRefused, Conflict, Failed, UsageError
from clusterd.paths import DATACENTER, REPLICATION_JOBS
from clusterd.text import format_size
from guests.cluster import tree
from guests.cluster.calls import Call, ContactLost
from guests.cluster.majority import require_majority
from guests.cluster.tree import Guest
from guests.config import jobs
from guests.config.guest_file import snapshot_names
from guests.config.machine import Machine, parse_machine
from guests.config.options import Route, parse_network, read_route
from guests.config.storage import Storages, Volume
from guests.qemu import quiescing
from guests.qemu.instance import Instance
from guests.qemu.monitor import QemuGone
from guests.qemu.paths import remove_record
from guests.service.activity import Activity, Answer, Caller
from guests.service.host import Host, as_client_error
from guests.service.lifecycle import boot_list
from guests.service.migration import memory_transfer
from guests.service.replication.replica_store import Replica
from guests.service.storage.linked_clones import require_no_clones
from guests.service.transfer import connections, incremental
from guests.service.transfer.connections import CONNECTION_TIMEOUT, KEY_BYTES
from guests.service.transfer.dirty_bitmaps import bitmap_name, new_generation, read_changes, tracked_keys
from guests.service.transfer.disk_transfer import Sender, clean_up, read_sizes
from guests.service.transfer.offer import HostHardware, Offer, cpu_vendor
from guests.service.transfer.raw_disk_stamps import track_unchanged

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_CLEANUP_TIMEOUT = 60.0  # seconds for the target to clean up


@dataclass(frozen=True, slots=True)
class MigrationOptions:
    """The options of one migration. None selects the setting in datacenter.cfg.

    online:    allow moving a running guest.
    max_pause: seconds for which the guest may be paused.
    limit:     KiB per second; 0 for no limit.
    """

    online: bool
    max_pause: float
    dry_run: bool
    network: str | None = None
    secure: bool | None = None
    limit: int | None = None


@dataclass(frozen=True, slots=True)
class _Plan:
    """A migration that has passed the source node's checks.

    guest:      the guest. If it is running, `text` is the configuration that it was started with, so that the
                target builds the same machine.
    local:      disk key -> volume, for the volumes to copy.
    generation: if a replication job keeps the old disks on this node as a copy, that copy's version id; otherwise "".
    """

    guest: Guest
    machine: Machine
    local: dict[str, Volume]
    identities: dict[str, str]
    storages: Storages
    target: Node
    route: Route
    address: str
    generation: str


async def migrate(host: Host, caller: Caller, vmid: int, node: str, wishes: MigrationOptions) -> Answer:
    """Move a guest to another node. After any error except OutcomeUnknown, the guest is still on this node."""
    if wishes.dry_run:
        plan = await _plan(host, vmid, node, wishes)
        offer = Offer(plan.guest, plan.route, plan.address, dict.fromkeys(plan.local, 0), b"", plan.identities)
        processor = await _read_hardware(host.running(vmid))
        answer = await host.exchange.ask(plan.target, "check-arrival", offer=asdict(offer), processor=processor)
        _require_level(plan, host.running(vmid), answer)
        return _describe(plan, processor is not None, answer["address"], None)
    async with host.occupy(vmid, f"it is migrating to {node}", caller, state="moving", peer=node) as activity:
        plan = await _plan(host, vmid, node, wishes)
        try:
            return await _OutgoingMigration(host, activity, plan, wishes.max_pause).run()
        except (ClientError, OSError) as error:
            host.note(vmid, f"the migration to {node} failed: {as_client_error(error).message}")
            raise


async def _plan(host: Host, vmid: int, node: str, wishes: MigrationOptions) -> _Plan:
    guest, instance = await host.require_own(vmid), host.running(vmid)
    me, target = await tree.require_node(host.cluster), await tree.require_node(host.cluster, node)
    if target["local"]:
        raise Conflict(f"VM {vmid} is already on {node}")
    require_majority(await host.cluster.status(), "a migration")
    await tree.require_target(host.cluster, node)
    await tree.require_allowed(host.cluster, vmid, target)
    if instance is not None and not wishes.online:
        raise UsageError(f"VM {vmid} is running", "add --online, or shut it down first")
    if instance is not None and (instance.process.is_paused() or await instance.read_status() != "running"):
        raise Conflict(f"VM {vmid} is paused", "start or stop it first")
    if instance is not None and not wishes.dry_run and not await asyncio.to_thread(quiescing.release, instance.folder):
        raise Conflict(f"VM {vmid} may still be frozen for a backup or replication", "run `clusterctl status`")
    if instance is not None and instance.has_lost_tpm():  # QEMU would hang, with the guest paused
        raise Conflict(f"VM {vmid} has lost its TPM", f"first run `clusterctl guest shutdown {vmid}`")
    storages, files = await host.read_storages(), await tree.read_files(host.cluster, [DATACENTER, REPLICATION_JOBS])
    machine, local = await read_local_disks(host, guest, storages)
    await _check_nothing_is_left_behind(host, guest, storages, local)
    await require_no_clones(host, guest, "moved", only_local=True)
    route = read_route(files[DATACENTER].text)
    try:
        route = Route(
            route.network if wishes.network is None else parse_network(wishes.network),
            route.secure if wishes.secure is None else wishes.secure,
            route.limit if wishes.limit is None else wishes.limit,
        )
    except ValueError as error:
        raise UsageError(f"invalid network: {error}") from None
    turns = local and any(
        (job.vmid, job.target) == (vmid, node) for job in jobs.read_jobs(files[REPLICATION_JOBS].text)
    )
    for volume in local.values() if turns else ():  # a copy must not depend on a template
        turns = turns and not await asyncio.to_thread(host.volumes.is_linked, volume)
    address = await connections.own_address(host, me, route.network)
    guest = guest._replace(text=instance.text) if instance else guest
    identities = {key: await asyncio.to_thread(host.volumes.identify, volume) for key, volume in local.items()}
    return _Plan(guest, machine, local, identities, storages, target, route, address, new_generation() if turns else "")


async def read_local_disks(host: Host, guest: Guest, storages: Storages) -> tuple[Machine, dict[str, Volume]]:
    """Return a guest's current hardware and its local volumes. Raises ClientError if the volumes cannot be copied."""
    machine = parse_machine(guest.vmid, guest.text)
    local = storages.local_volumes(machine.disks)
    if (instance := host.running(guest.vmid)) is not None:
        listed = {disk.key: disk.volume.partition(":") for disk in machine.disks}
        machine = parse_machine(guest.vmid, instance.text)
        for disk in machine.disks:  # after `storage rename`, the old name may mean another storage
            storage, _, name = listed.get(disk.key, ("", "", ""))
            if name == disk.volume.partition(":")[2] and storage != disk.volume.partition(":")[0]:
                raise Conflict(
                    f"the storage of {disk.key} has changed since the VM was started",
                    "shut the VM down and start it again",
                )
        if storages.local_volumes(machine.disks) != local:
            raise Conflict(
                f"the local disks in {guest.vmid}.conf have changed since the VM was started",
                "shut the VM down and start it again",
            )
    for disk in (disk for disk in machine.disks if disk.key in local):
        if local[disk.key].owner != guest.vmid or disk.read_only:
            text = f"{disk.key}: the local volume {local[disk.key]} is read-only or belongs to another guest"
            eject = f"run `clusterctl guest eject {guest.vmid} {disk.key}`, or " if disk.cdrom else ""
            raise ConfigRefused(text, f"{eject}move the volume to shared storage")
    return machine, local


async def _check_nothing_is_left_behind(
    host: Host, guest: Guest, storages: Storages, local: Mapping[str, Volume]
) -> None:
    """Raise ConfigRefused if a migration would lose data or leave it behind."""
    for key, name in guest.keys.items():
        if key.startswith("unused") and not storages.find(name.partition(":")[0]).shared:
            hint = f"attach it, or destroy it with `clusterctl guest set {guest.vmid} --delete {key}`"
            raise ConfigRefused(f"{key}: the local volume {name} would stay behind", hint)
    for key, volume in local.items():
        if await asyncio.to_thread(host.volumes.has_snapshots, volume) or snapshot_names(guest.text):
            raise ConfigRefused(f"{key}: the snapshots of the local volume {volume} would be lost", "remove them first")


@asynccontextmanager
async def open_disks(host: Host, machine: Machine, local: Mapping[str, Volume]) -> AsyncIterator[Instance]:
    """Yield the guest's QEMU process. If the guest is off, yield a temporary one that only opens the local disks."""
    if (instance := host.running(machine.vmid)) is not None:
        yield instance
        return
    disks = [disk for disk in machine.disks if disk.key in local]
    images = {disk.key: partial(host.volumes.open, local[disk.key], direct=disk.direct) for disk in disks}
    instance = await host.launcher.launch_disks(machine.vmid, images)
    try:
        yield instance
    finally:
        await instance.quit()


async def _read_hardware(instance: Instance | None) -> dict[str, object] | None:
    if instance is None:
        return None
    chipset = await instance.execute("qom-get", {"path": "/machine", "property": "type"})
    return asdict(HostHardware(chipset.removesuffix("-machine"), cpu_vendor(), instance.level))


def _require_level(plan: _Plan, instance: Instance | None, answer: Mapping[str, Any]) -> None:
    """Raise Conflict if the target would build other hardware for a running guest."""
    node, level = plan.target["name"], answer["level"]
    if instance is not None and level < instance.level:
        hint = f"update {node} first, or shut the VM down"
        raise Conflict(f"{node} has an older version of clusterd, which lacks the VM's hardware", hint)


def _describe(plan: _Plan, online: bool, address: str, pause: float | None) -> Answer:
    return {
        "from": plan.guest.node,
        "node": plan.target["name"],
        "online": online,
        "type": "secure" if plan.route.secure else "insecure",
        "address": address,
        "disks": [str(volume) for volume in plan.local.values()],
        "pause_s": pause,
    }


class _OutgoingMigration:
    """Migrates one guest to another node, after the source node's checks have passed."""

    def __init__(self, host: Host, activity: Activity, plan: _Plan, max_pause: float) -> None:
        self._host, self._activity, self._plan, self._max_pause = host, activity, plan, max_pause
        self._guest = host.running(plan.guest.vmid)
        self._key = os.urandom(KEY_BYTES)
        self._sizes: dict[str, int] = {}
        self._address = ""
        self._released = False  # the target may have all data
        self._pause: float | None = None
        self._confirmed = False  # the target has confirmed that it owns the guest

    async def run(self) -> Answer:
        host, activity, plan = self._host, self._activity, self._plan
        failure: ClientError | OSError = Failed(f"{plan.target['name']} did not take over the VM")
        try:
            if self._guest is None and not plan.local:
                await self._transfer(None, [])
            else:
                with connections.reserve(plan.address, len(plan.local) + (self._guest is not None)) as reserved:
                    async with open_disks(host, plan.machine, plan.local) as instance:
                        await self._transfer(instance, reserved)
        except (ClientError, OSError) as error:
            failure = error
        if not self._confirmed and (not self._released or await tree.void(host.cluster, plan.guest, activity.on_doubt)):
            raise await self._keep(as_client_error(failure))
        if self._guest is not None:
            await self._guest.kill()
        await self._leave()
        return _describe(plan, self._guest is not None, self._address, self._pause)

    async def _transfer(self, instance: Instance | None, reserved: list[socket.socket]) -> None:
        """Copy the guest to the target node, and wait until the target confirms that it owns the guest.

        instance: the QEMU process to copy from, or None if there is nothing to copy.
        """
        plan, ports = self._plan, connections.ports_of(reserved)
        self._sizes = read_sizes(instance, plan.local) if instance else {}
        known: list[str] = []
        if instance is not None and plan.local:
            if self._guest is None:
                await track_unchanged(self._host, instance, plan.guest.vmid, plan.local, plan.target["id"])
            known = list(await read_changes(instance, plan.local, plan.target["id"]))
        offer = asdict(
            Offer(plan.guest, plan.route, plan.address, self._sizes, self._key, plan.identities, ports, known)
        )
        processor, call = await _read_hardware(self._guest), self._host.exchange.call
        async with call(plan.target, "arrive", offer=offer, processor=processor, generation=plan.generation) as target:
            ready = await self._wait_until_ready(target)
            if instance is None:
                await self._release_disks(target)
                await self._wait_for_confirmation(target)
                return
            sender = Sender(instance, self._activity, target, reserved, plan.route.limit)
            try:
                await self._copy(sender, target, ready)
                await self._wait_for_confirmation(target)
            finally:
                sender.disconnect()

    async def _wait_until_ready(self, target: Call) -> dict[str, Any]:
        ready = None
        while ready is None:
            await self._activity.progress(f"{self._plan.target['name']} is preparing the disks")
            with suppress(TimeoutError):
                ready = await asyncio.wait_for(self._activity.wait_for(target, "ready"), 1.0)
        _require_level(self._plan, self._guest, ready)
        self._address = ready["address"]
        for warning in ready["warnings"]:
            await self._activity.warn(f"{self._plan.target['name']}: {warning}")
        return ready

    async def _copy(self, sender: Sender, target: Call, ready: dict[str, Any]) -> None:
        plan, activity = self._plan, self._activity
        await activity.step(f"{plan.target['name']} is ready to receive at {self._address}")
        await connections.install_key(sender.instance, self._key, "client")
        if self._guest is not None:
            await sender.pass_connection("memory", self._address, ready["memory"], self._key)
        rest = bitmap_name(plan.target["id"], ready["base"]) if ready["base"] else ""
        if plan.local:
            await sender.attach(plan.local, self._address, ready["disks"])
            if not rest:
                await sender.mirror({key: key for key in plan.local})
            elif self._guest is not None:
                rest = await incremental.mirror_changes(self._host, sender, plan.local, rest)
            else:
                await incremental.send_rest(sender, plan.local, rest)
                await sender.mirror({key: key for key in plan.local.keys() - tracked_keys(plan.local)})
            what = f"{'the changed blocks of ' if rest else ''}{', '.join(plan.local)}"
            await activity.step(f"copied {what}: {format_size(sender.count_sent())}, encrypted")
        if self._guest is None:
            await sender.finish_mirrors()
            await self._release_disks(target)
            return
        await memory_transfer.configure(self._guest, "pause-before-switchover", secure=plan.route.secure)
        await memory_transfer.send_until_paused(sender, self._max_pause, plan.route.limit)
        await sender.finish_mirrors(timeout := CONNECTION_TIMEOUT + self._max_pause)
        if rest:
            await asyncio.wait_for(incremental.send_rest(sender, plan.local, rest), timeout)
        await self._release_memory(self._guest)

    async def _release_disks(self, target: Call) -> None:
        self._activity.check()
        self._released = True
        await target.send("complete")

    async def _release_memory(self, instance: Instance) -> None:
        """Send the guest's remaining memory to the target node.

        QEMU exiting at this point does not count as a failure, because the target may already have all the memory.
        """
        self._released = True
        with suppress(QemuGone):
            await instance.execute("migrate-continue", {"state": "pre-switchover"})
            if await memory_transfer.wait_until_ended(instance) != "completed":
                raise Failed("copying the last part of the memory failed")

    async def _wait_for_confirmation(self, target: Call) -> None:
        try:
            await asyncio.wait_for(target.expect("running"), CONNECTION_TIMEOUT)
            if self._guest is not None:
                self._pause = round(asyncio.get_running_loop().time() - self._guest.stopped_at, 3)
        except TimeoutError:
            if await tree.void(self._host.cluster, self._plan.guest, self._activity.on_doubt):
                raise Failed(
                    f"{self._plan.target['name']} has not taken over the VM within {CONNECTION_TIMEOUT:g} s"
                ) from None
        await asyncio.wait_for(target.expect("done"), _CLEANUP_TIMEOUT)
        self._confirmed = True

    async def _keep(self, failure: ClientError) -> ClientError:
        """Resume the guest on this node after a failed migration, and return the error for the caller."""
        fate = "stays"
        if self._guest is not None:
            try:
                await resume_after_migration(self._guest)
                fate = "continues to run"
            except QemuGone:
                fate = "is not responding" if self._guest.process.exists() else "has crashed"
        kind = Failed if isinstance(failure, ContactLost) else type(failure)
        text = f"{failure.message}; VM {self._plan.guest.vmid} {fate} on {self._plan.guest.node}"
        return kind(text, "" if isinstance(failure, ContactLost) else failure.hint)

    async def _leave(self) -> None:
        """Log a completed migration, and clean up on this node.

        If the target has confirmed the migration, the old local disks are removed, or kept as a copy for replication.
        """
        host, activity, plan = self._host, self._activity, self._plan
        vmid, name = plan.guest.vmid, plan.target["name"]
        boot_list.remove_from_list(host.paths, vmid)
        host.shutting_down.discard(vmid)
        if self._pause is not None:
            memory = (
                f"{format_size(plan.machine.memory << 20)}, {'encrypted' if plan.route.secure else 'not encrypted'}"
            )
            await activity.step(f"copied the memory: {memory}")
        await host.announce(activity, f"was migrated from {plan.guest.node} to {name}")
        if not self._confirmed:
            kept = f"; its old disks are still on {plan.guest.node}" if plan.local else ""
            await activity.warn(f"{name} owns the VM, but has not confirmed that the VM is running{kept}")
            return
        try:
            await asyncio.to_thread(self._dispose_of_disks)
        except (ClientError, OSError) as error:
            await activity.warn(
                f"the old disks on {plan.guest.node} could not be removed: {as_client_error(error).message}"
            )
            return
        if plan.generation:
            await activity.step(f"{plan.guest.node} keeps the old disks as a replica, which {name} updates from now on")

    def _dispose_of_disks(self) -> None:
        host, plan = self._host, self._plan
        remove_record(host.paths.record(plan.guest.vmid, "unchanged"))
        if plan.generation:
            sizes = {str(volume): self._sizes[key] for key, volume in plan.local.items()}
            replica = Replica(plan.generation, int(time.time()), plan.machine.smbios.get("uuid", ""), sizes)
            host.replicas.demote(plan.guest.vmid, replica, plan.storages)
        else:
            for volume in plan.local.values():
                host.volumes.remove(volume)


async def resume_after_migration(instance: Instance) -> None:
    """Remove the remains of a migration from QEMU, and resume the guest. Raises Failed if that fails.

    Call this only if this node owns the guest.
    """
    await memory_transfer.cancel(instance)
    await clean_up(instance)
    if await instance.read_status() == "postmigrate":
        await instance.resume(announce=True)
