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
_PROGRESS_INTERVAL = 1.0  # seconds between two progress messages while the target prepares


@dataclass(frozen=True, slots=True)
class MigrationOptions:
    """The options of one migration. None selects the setting in datacenter.cfg.

    online:    allow the live migration of a running guest.
    max_pause: seconds for which the guest may be paused.
    dry_run:   only run the checks of both nodes.
    network:   the network for the transfer, in CIDR notation.
    secure:    encrypt the memory. Disks are always encrypted.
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
    identities: disk key -> volume ID (`Volumes.identify`), for the same volumes.
    address:    this node's address in the migration network.
    generation: if the old disks stay on this node as a replica, that replica's generation; otherwise "".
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
    """Migrate a guest to another node. After any error except OutcomeUnknown, the guest is still on this node."""
    if wishes.dry_run:
        return await _dry_run(host, vmid, node, wishes)

    async with host.occupy(vmid, f"it is migrating to {node}", caller, state="moving", peer=node) as activity:
        plan = await _plan(host, vmid, node, wishes)
        try:
            return await _OutgoingMigration(host, activity, plan, wishes.max_pause).run()
        except (ClientError, OSError) as error:
            host.note(vmid, f"the migration to {node} failed: {as_client_error(error).message}")
            raise


async def _dry_run(host: Host, vmid: int, node: str, options: MigrationOptions) -> Answer:
    """Run the checks of both nodes, and describe the migration without starting it."""
    plan = await _plan(host, vmid, node, options)
    sizes = dict.fromkeys(plan.local, 0)  # the target checks only the keys
    offer = Offer(plan.guest, plan.route, plan.address, sizes, key=b"", identities=plan.identities)
    hardware = await _read_hardware(host.running(vmid))

    answer = await host.exchange.ask(plan.target, "check-arrival", offer=asdict(offer), processor=hardware)
    _require_level(plan, host.running(vmid), answer)
    return _describe(plan, online=hardware is not None, address=answer["address"], pause=None)


async def _plan(host: Host, vmid: int, node: str, options: MigrationOptions) -> _Plan:
    """Run the source node's checks, and decide what is sent and how. Raises ClientError if a check fails."""
    guest = await host.require_own(vmid)
    instance = host.running(vmid)
    this_node = await tree.require_node(host.cluster)
    target = await tree.require_node(host.cluster, node)

    if target["local"]:
        raise Conflict(f"VM {vmid} is already on {node}")
    require_majority(await host.cluster.status(), "a migration")
    await tree.require_target(host.cluster, node)
    await tree.require_allowed(host.cluster, vmid, target)
    if instance is not None:
        await _check_running_guest(vmid, instance, options)

    storages = await host.read_storages()
    files = await tree.read_files(host.cluster, [DATACENTER, REPLICATION_JOBS])
    machine, local = await read_local_disks(host, guest, storages)
    await _check_nothing_is_left_behind(host, guest, storages, local)
    await require_no_clones(host, guest, "moved", only_local=True)

    route = _override_route(read_route(files[DATACENTER].text), options)
    keeps_replica = await _should_keep_replica(host, vmid, node, local, files[REPLICATION_JOBS].text)
    address = await connections.own_address(host, this_node, route.network)
    if instance is not None:
        guest = guest._replace(text=instance.text)
    identities = {key: await asyncio.to_thread(host.volumes.identify, volume) for key, volume in local.items()}
    generation = new_generation() if keeps_replica else ""
    return _Plan(guest, machine, local, identities, storages, target, route, address, generation)


async def _check_running_guest(vmid: int, instance: Instance, options: MigrationOptions) -> None:
    """Raise ClientError unless a live migration can start. Except in a dry run, also end any leftover freeze."""
    if not options.online:
        raise UsageError(f"VM {vmid} is running", "add --online, or shut it down first")
    if instance.process.is_paused() or await instance.read_status() != "running":
        raise Conflict(f"VM {vmid} is paused", "start or stop it first")
    if not options.dry_run:
        is_released = await asyncio.to_thread(quiescing.release, instance.folder)
        if not is_released:
            raise Conflict(f"VM {vmid} may still be frozen for a backup or replication", "run `clusterctl status`")
    if instance.has_lost_tpm():  # QEMU would hang, with the guest paused
        raise Conflict(f"VM {vmid} has lost its TPM", f"first run `clusterctl guest shutdown {vmid}`")


def _override_route(default: Route, options: MigrationOptions) -> Route:
    """Apply a migration's options to the route from datacenter.cfg. Raises UsageError for an invalid network."""
    try:
        network = default.network if options.network is None else parse_network(options.network)
    except ValueError as error:
        raise UsageError(f"invalid network: {error}") from None
    secure = default.secure if options.secure is None else options.secure
    limit = default.limit if options.limit is None else options.limit
    return Route(network, secure, limit)


async def _should_keep_replica(host: Host, vmid: int, node: str, local: Mapping[str, Volume], jobs_text: str) -> bool:
    """Return True if the old disks stay on this node as a replica after a migration to `node`.

    A replication job to `node` is reversed by the migration, so this node becomes the job's target.
    """
    if not local:
        return False
    if not any(job.vmid == vmid and job.target == node for job in jobs.read_jobs(jobs_text)):
        return False
    for volume in local.values():
        if await asyncio.to_thread(host.volumes.is_linked, volume):
            return False  # a replica must not depend on a template
    return True


async def read_local_disks(host: Host, guest: Guest, storages: Storages) -> tuple[Machine, dict[str, Volume]]:
    """Return a guest's current hardware, and disk key -> volume for its local disks.

    Raises ClientError if the volumes cannot be copied.
    """
    machine = parse_machine(guest.vmid, guest.text)
    local = storages.local_volumes(machine.disks)

    # A running guest still has the hardware that it was started with.
    instance = host.running(guest.vmid)
    if instance is not None:
        configured = machine
        machine = parse_machine(guest.vmid, instance.text)
        _require_same_storages(configured, machine)
        if storages.local_volumes(machine.disks) != local:
            raise Conflict(
                f"the local disks in {guest.vmid}.conf have changed since the VM was started",
                "shut the VM down and start it again",
            )

    for disk in machine.disks:
        if disk.key not in local:
            continue
        volume = local[disk.key]
        if volume.owner != guest.vmid or disk.read_only:
            text = f"{disk.key}: the local volume {volume} is read-only or belongs to another guest"
            eject = f"run `clusterctl guest eject {guest.vmid} {disk.key}`, or " if disk.cdrom else ""
            raise ConfigRefused(text, f"{eject}move the volume to shared storage")
    return machine, local


def _require_same_storages(configured: Machine, running: Machine) -> None:
    """Raise Conflict if a volume's storage had another name when the guest was started.

    After `storage rename`, the old name may mean another storage.
    """
    configured_volumes = {disk.key: disk.volume for disk in configured.disks}
    for disk in running.disks:
        old_storage, _, old_name = disk.volume.partition(":")
        new_storage, _, new_name = configured_volumes.get(disk.key, "").partition(":")
        if new_name == old_name and new_storage != old_storage:
            raise Conflict(
                f"the storage of {disk.key} has changed since the VM was started",
                "shut the VM down and start it again",
            )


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
    """Yield the guest's QEMU process. If the guest is stopped, yield a temporary QEMU with only the local disks."""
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
    """Return a running guest's HostHardware as a dict for the target node, or None for a stopped guest."""
    if instance is None:
        return None
    chipset = await instance.execute("qom-get", {"path": "/machine", "property": "type"})
    return asdict(HostHardware(chipset.removesuffix("-machine"), cpu_vendor(), instance.level))


def _require_level(plan: _Plan, instance: Instance | None, answer: Mapping[str, Any]) -> None:
    """Raise Conflict if the target would build other hardware for a running guest."""
    node = plan.target["name"]
    target_level = answer["level"]
    if instance is not None and target_level < instance.level:
        hint = f"update {node} first, or shut the VM down"
        raise Conflict(f"{node} has an older version of clusterd, which lacks the VM's hardware", hint)


def _describe(plan: _Plan, *, online: bool, address: str, pause: float | None) -> Answer:
    """Return the answer of `migrate`.

    address: the target's address in the migration network.
    pause:   seconds for which the guest was paused, if that is known.
    """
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
        self._host = host
        self._activity = activity
        self._plan = plan
        self._max_pause = max_pause
        self._running = host.running(plan.guest.vmid)  # the guest's QEMU; None if the guest is stopped
        self._target_name = plan.target["name"]
        self._target_address = ""
        self._tls_key = os.urandom(KEY_BYTES)
        self._sizes: dict[str, int] = {}  # disk key -> bytes
        self._pause: float | None = None  # seconds for which the guest was paused
        self._released = False  # the target may have all data
        self._confirmed = False  # the target has confirmed that it owns the guest

    async def run(self) -> Answer:
        """Transfer the guest, settle which node owns it, and then resume it here or clean up."""
        plan = self._plan
        online = self._running is not None
        failure: ClientError | OSError = Failed(f"{self._target_name} did not take over the VM")
        try:
            if not online and not plan.local:
                await self._transfer(None, [])
            else:
                socket_count = len(plan.local) + (1 if online else 0)  # one for each disk, and one for the memory
                with connections.reserve(plan.address, socket_count) as reserved:
                    async with open_disks(self._host, plan.machine, plan.local) as instance:
                        await self._transfer(instance, reserved)
        except (ClientError, OSError) as error:
            failure = error

        # An error does not mean that the guest stays: the target may have become its owner all the same.
        if await self._settle_ownership():
            raise await self._keep(as_client_error(failure))

        if self._running is not None:
            await self._running.kill()
        await self._leave()
        return _describe(plan, online=online, address=self._target_address, pause=self._pause)

    async def _settle_ownership(self) -> bool:
        """Return True if this node still owns the guest. The target can then no longer become the owner."""
        if self._confirmed:
            return False
        if not self._released:
            return True
        return await tree.void(self._host.cluster, self._plan.guest, self._activity.on_doubt)

    async def _transfer(self, instance: Instance | None, reserved: list[socket.socket]) -> None:
        """Copy the guest to the target node, and wait until the target confirms that it owns the guest.

        instance: the QEMU process to copy from, or None if there is nothing to copy.
        """
        plan = self._plan
        ports = connections.ports_of(reserved)
        self._sizes = read_sizes(instance, plan.local) if instance else {}
        known = await self._read_known_generations(instance)
        offer = Offer(plan.guest, plan.route, plan.address, self._sizes, self._tls_key, plan.identities, ports, known)
        hardware = await _read_hardware(self._running)

        async with self._host.exchange.call(
            plan.target, "arrive", offer=asdict(offer), processor=hardware, generation=plan.generation
        ) as target:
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

    async def _read_known_generations(self, instance: Instance | None) -> list[str]:
        """Return the generations of the target's replica since which this node has tracked the changed blocks."""
        plan = self._plan
        if instance is None or not plan.local:
            return []
        if self._running is None:
            await track_unchanged(self._host, instance, plan.guest.vmid, plan.local, plan.target["id"])
        return list(await read_changes(instance, plan.local, plan.target["id"]))

    async def _wait_until_ready(self, target: Call) -> dict[str, Any]:
        """Wait for the target's `ready` message, and return it."""
        ready = None
        while ready is None:
            await self._activity.progress(f"{self._target_name} is preparing the disks")
            with suppress(TimeoutError):
                ready = await asyncio.wait_for(self._activity.wait_for(target, "ready"), _PROGRESS_INTERVAL)

        _require_level(self._plan, self._running, ready)
        self._target_address = ready["address"]
        for warning in ready["warnings"]:
            await self._activity.warn(f"{self._target_name}: {warning}")
        return ready

    async def _copy(self, sender: Sender, target: Call, ready: dict[str, Any]) -> None:
        """Send the disks, and then the memory of a running guest. Afterwards, the target may become the owner."""
        plan = self._plan
        await self._activity.step(f"{self._target_name} is ready to receive at {self._target_address}")
        await connections.install_key(sender.instance, self._tls_key, "client")
        if self._running is not None:
            await sender.pass_connection("memory", self._target_address, ready["memory"], self._tls_key)

        # If the target has filled its volumes from a replica, this bitmap marks the blocks that it still lacks.
        bitmap = bitmap_name(plan.target["id"], ready["base"]) if ready["base"] else ""
        if plan.local:
            await sender.attach(plan.local, self._target_address, ready["disks"])
            bitmap = await self._mirror_disks(sender, bitmap)

        if self._running is None:
            await sender.finish_mirrors()
            await self._release_disks(target)
            return

        await memory_transfer.configure(self._running, "pause-before-switchover", secure=plan.route.secure)
        await memory_transfer.send_until_paused(sender, self._max_pause, plan.route.limit)

        # The guest is paused now. The disks must be complete before the last memory lets the target resume it.
        timeout = CONNECTION_TIMEOUT + self._max_pause
        await sender.finish_mirrors(timeout)
        if bitmap:
            await asyncio.wait_for(incremental.send_rest(sender, plan.local, bitmap), timeout)
        await self._release_memory(self._running)

    async def _mirror_disks(self, sender: Sender, bitmap: str) -> str:
        """Copy the local disks to the target, and leave the mirror jobs running.

        bitmap: the dirty bitmap of the blocks that the target lacks, or "" to copy the whole disks.

        For a running guest, return the bitmap of the blocks to send during its pause, or "" if there are none.
        """
        local = self._plan.local
        if not bitmap:
            await sender.mirror({key: key for key in local})
        elif self._running is not None:
            bitmap = await incremental.mirror_changes(self._host, sender, local, bitmap)
        else:
            await incremental.send_rest(sender, local, bitmap)
            untracked = local.keys() - tracked_keys(local)
            await sender.mirror({key: key for key in untracked})

        disks = ", ".join(local)
        what = f"the changed blocks of {disks}" if bitmap else disks
        await self._activity.step(f"copied {what}: {format_size(sender.count_sent())}, encrypted")
        return bitmap

    async def _release_disks(self, target: Call) -> None:
        """Tell the target that it has all data of a stopped guest."""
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
            status = await memory_transfer.wait_until_ended(instance)
            if status != "completed":
                raise Failed("copying the last part of the memory failed")

    async def _wait_for_confirmation(self, target: Call) -> None:
        """Wait until the target reports that it owns the guest, and then that it has cleaned up."""
        try:
            await asyncio.wait_for(target.expect("running"), CONNECTION_TIMEOUT)
            if self._running is not None:
                now = asyncio.get_running_loop().time()
                self._pause = round(now - self._running.stopped_at, 3)
        except TimeoutError:
            # Try to keep the guest. If the target owns it already, the target is only slow, so keep waiting.
            is_own = await tree.void(self._host.cluster, self._plan.guest, self._activity.on_doubt)
            if is_own:
                raise Failed(f"{self._target_name} has not taken over the VM within {CONNECTION_TIMEOUT:g} s") from None

        await asyncio.wait_for(target.expect("done"), _CLEANUP_TIMEOUT)
        self._confirmed = True

    async def _keep(self, failure: ClientError) -> ClientError:
        """Resume the guest on this node after a failed migration, and return the error for the caller."""
        outcome = "stays"
        if self._running is not None:
            try:
                await resume_after_migration(self._running)
                outcome = "continues to run"
            except QemuGone:
                outcome = "is not responding" if self._running.process.exists() else "has crashed"

        text = f"{failure.message}; VM {self._plan.guest.vmid} {outcome} on {self._plan.guest.node}"
        if isinstance(failure, ContactLost):  # the outcome is known by now, although contact was lost
            return Failed(text, "")
        return type(failure)(text, failure.hint)

    async def _leave(self) -> None:
        """Log a completed migration, and clean up on this node.

        If the target has confirmed the migration, the old local disks are removed, or kept as a replica.
        """
        host = self._host
        activity = self._activity
        plan = self._plan
        source = plan.guest.node
        target = self._target_name
        boot_list.remove_from_list(host.paths, plan.guest.vmid)
        host.shutting_down.discard(plan.guest.vmid)

        if self._pause is not None:
            size = format_size(plan.machine.memory << 20)
            encryption = "encrypted" if plan.route.secure else "not encrypted"
            await activity.step(f"copied the memory: {size}, {encryption}")
        await host.announce(activity, f"was migrated from {source} to {target}")

        if not self._confirmed:
            kept = f"; its old disks are still on {source}" if plan.local else ""
            await activity.warn(f"{target} owns the VM, but has not confirmed that the VM is running{kept}")
            return

        try:
            await asyncio.to_thread(self._dispose_of_disks)
        except (ClientError, OSError) as error:
            await activity.warn(f"the old disks on {source} could not be removed: {as_client_error(error).message}")
            return
        if plan.generation:
            await activity.step(f"{source} keeps the old disks as a replica, which {target} updates from now on")

    def _dispose_of_disks(self) -> None:
        """Turn the old local disks into a replica, or remove them. This call blocks."""
        host = self._host
        plan = self._plan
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
