"""Implements the target side of a migration.

The target takes ownership of the guest as soon as it has all data, without waiting for another message from the source.
The guest therefore keeps running even if the source node fails at that moment.

The target writes an Arrival record to disk before it creates anything. After a crash, it uses the record to determine
the outcome of the migration. If the migration has failed, it removes the volumes listed in the record.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from clusterd.client import ClientError, ConfigRefused, Conflict, Failed
from guests.cluster import tree
from guests.cluster.calls import Call
from guests.cluster.tree import Change, Guest
from guests.config.ha_settings import ha_settings_path, parse_ha_settings
from guests.config.machine import LEVEL, Machine, parse_machine
from guests.config.storage import Storages, Volume
from guests.config.syntax import require_match
from guests.qemu.instance import Instance
from guests.qemu.launcher import check_hardware
from guests.qemu.monitor import QemuGone
from guests.qemu.paths import read_record, remove_record, write_record
from guests.qemu.tap import check_bridge
from guests.service.activity import Activity, Answer, Caller
from guests.service.ha.fencer_control import check_fencing, keep_fencer, start_fencer
from guests.service.host import Host, as_client_error, require_memory
from guests.service.migration import memory_transfer
from guests.service.storage.disk_copy import copy_volumes
from guests.service.transfer import connections
from guests.service.transfer.dirty_bitmaps import start_tracking
from guests.service.transfer.disk_transfer import clean_up, export_disks
from guests.service.transfer.offer import HostHardware, Offer, cpu_vendor

KIND = "arrival"
"""The kind of the Arrival record, for `HostPaths.record`."""
_STATUS_TIMEOUT = 1.0  # seconds


class Arrival(NamedTuple):
    """The on-disk record of a migration or failover that brings a guest to this node.

    node:         the guest's previous owner.
    revision:     the revision that the guest's configuration file must still have when it is moved to this node.
    created:      the volumes that are created for the guest on this node.
    is_recovery:  True if the previous owner is offline, and therefore cannot try to keep the guest.
    uses_replica: True if this node's replica becomes the guest's disks on success.
    """

    node: str
    revision: int
    created: list[str]
    is_recovery: bool = False
    uses_replica: bool = False

    def save(self, host: Host, vmid: int) -> None:
        """Write this record to disk. This call blocks.

        Also remove the guest's `unchanged` record, which may be left over from when the guest was last on this node.
        """
        remove_record(host.paths.record(vmid, "unchanged"))
        write_record(host.paths.record(vmid, KIND), self, durable=True)


async def check_arrival(host: Host, _: Caller, offer: Offer, processor: HostHardware | None) -> Answer:
    """Check that a guest can migrate to this node, for a dry run. The arguments are those of `arrive`.

    Return the address at which the guest would be received, and the highest hardware level that this node can build.
    """
    checked = await _check(host, offer, processor)
    return {"address": checked.address, "level": LEVEL}


async def arrive(host: Host, caller: Caller, offer: Offer, processor: HostHardware | None, generation: str) -> Answer:
    """Receive a guest that is migrating to this node.

    processor:  the machine type and CPU vendor of the running guest, or None if the guest is stopped.
    generation: if the source node keeps the old disks as a replica, that replica's generation; otherwise "".
    """
    assert caller.call is not None
    guest = offer.guest
    what = f"it is migrating from {guest.node}"
    async with host.occupy(guest.vmid, what, caller, state="arriving", peer=guest.node) as activity:
        await require_cleaned_up(host, guest.vmid)
        checked = await _check(host, offer, processor)
        migration = _IncomingMigration(host, activity, caller.call, offer, checked)
        await migration.run(generation)
    return {}


class _Checked(NamedTuple):
    """An incoming guest that has passed this node's checks.

    local:        disk key -> the volume to create on this node.
    address:      this node's address in the migration network.
    online:       True for a live migration.
    grace_period: seconds without a majority after which the fencer kills the guest; 0 unless it is a running HA guest.
    """

    machine: Machine
    storages: Storages
    local: dict[str, Volume]
    address: str
    online: bool
    grace_period: int


async def require_cleaned_up(host: Host, vmid: int) -> None:
    """Raise Conflict if this node still has a QEMU process or an Arrival record for this guest."""
    if host.running(vmid) or host.paths.record(vmid, KIND).exists():
        name = (await tree.require_node(host.cluster))["name"]
        raise Conflict(f"{name} is still cleaning up after VM {vmid}", "try again in a moment")


def check_machine(host: Host, machine: Machine, storages: Storages) -> None:
    """Check that this host can provide a guest's hardware, bridges, storages and shared volumes.

    Raises ClientError if anything is missing. This call blocks.
    """
    check_hardware(machine)
    for nic in machine.nics:
        check_bridge(nic)

    local = storages.local_volumes(machine.disks)
    for key, volume in storages.volumes(machine.disks).items():
        host.volumes.check_storage(volume.storage)
        if key not in local and not host.volumes.exists(volume):
            raise Failed(f"{key}: the volume {volume} does not exist", f"expected at {host.volumes.path(volume)}")


async def _check(host: Host, offer: Offer, hardware: HostHardware | None) -> _Checked:
    """Check that this node can receive and run a guest. Raises ClientError if it cannot.

    hardware: None if the guest is stopped.
    """
    guest = offer.guest
    this_node = await tree.require_node(host.cluster)
    await tree.catch_up(host.cluster)
    await tree.require_target(host.cluster, this_node["name"])
    await tree.require_allowed(host.cluster, guest.vmid, this_node)

    storages = await host.read_storages()
    machine = parse_machine(guest.vmid, guest.text)
    ha_file = await tree.read_file(host.cluster, ha_settings_path(guest.vmid))
    ha_settings = parse_ha_settings(ha_file.text)

    try:
        if hardware is not None:
            machine = _match_source_hardware(machine, hardware, guest.node)
            require_memory(machine)
        await asyncio.to_thread(check_machine, host, machine, storages)
        local = storages.incoming_volumes(guest.vmid, machine.disks)
        await _check_local_volumes(host, offer, local)
    except ClientError as error:
        raise type(error)(f"{this_node['name']} cannot run VM {guest.vmid}: {error.message}", error.hint) from None
    if ha_settings:
        await check_fencing(host)

    address = await connections.own_address(host, this_node, offer.route.network)
    online = hardware is not None
    grace_period = ha_settings.grace_period if ha_settings and online else 0
    return _Checked(machine, storages, local, address, online, grace_period)


def _match_source_hardware(machine: Machine, hardware: HostHardware, source_node: str) -> Machine:
    """Return `machine` with the chipset and level that it runs with on the source node.

    Raises ConfigRefused if it cannot continue on this host's CPU.
    """
    chipset = require_match(r"[\w.-]+", hardware.chipset)
    machine = replace(machine, chipset=chipset, level=min(hardware.level, LEVEL))
    if machine.kvm and hardware.vendor != cpu_vendor():
        text = f"its CPU vendor is {cpu_vendor()}, but that of {source_node} is {hardware.vendor}"
        raise ConfigRefused(text, "shut the VM down, then migrate it")
    return machine


async def _check_local_volumes(host: Host, offer: Offer, local: dict[str, Volume]) -> None:
    """Raise ClientError unless both nodes regard the same disks as local, and these disks really are local."""
    if local.keys() != offer.sizes.keys():
        raise Conflict("storage.cfg has changed in the meantime", "run the command again")

    for key, volume in local.items():
        identity = await asyncio.to_thread(host.volumes.identify, volume)
        if identity and identity == offer.identities.get(key):
            text = f"its volume {volume} seems to be on storage that it shares with {offer.guest.node}"
            hint = f"if it is, add `shared 1` to {volume.storage.name} in storage.cfg; otherwise, rename the volume"
            raise ConfigRefused(text, hint)


class _IncomingMigration:
    """Receives one migrating guest that has passed this node's checks."""

    def __init__(self, host: Host, activity: Activity, source: Call, offer: Offer, checked: _Checked) -> None:
        self._host = host
        self._activity = activity
        self._source = source
        self._offer = offer
        self._checked = checked
        self._vmid = offer.guest.vmid
        self._instance: Instance | None = None

    async def run(self, generation: str) -> None:
        """Receive the guest, become its owner, and resume it if it was running. See `arrive` for `generation`."""
        host = self._host
        guest = self._offer.guest

        # A rollback removes the volumes in the record, so older volumes of the same names must be out of the way first.
        warnings = await self._move_old_volumes_aside()
        created = [str(volume) for volume in self._checked.local.values()]
        record = Arrival(guest.node, guest.revision, created)
        await asyncio.to_thread(record.save, host, self._vmid)

        try:
            await self._receive(warnings)
            if self._instance is not None:
                await self._close_exports(self._instance, generation)
        except BaseException:
            await abandon(host, self._vmid, self._instance, record)
            raise

        # This node has all data. The compare-and-set now decides which node may run the guest.
        instance = self._instance if self._checked.online else None
        if not await commit(host, self._activity, guest, instance):
            await abandon(host, self._vmid, instance, record)
            this_node = await tree.require_node(host.cluster)
            await tree.require_target(host.cluster, this_node["name"])  # has a better message if maintenance has begun
            raise Failed(f"{guest.node} has kept the VM, or the VM's configuration has changed")

        if instance is not None:
            await instance.resume(announce=True)  # after an error, the record remains, and the supervisor tries again
        await self._source.send("running")
        await asyncio.to_thread(remove_record, host.paths.record(self._vmid, KIND))  # before the source removes disks
        host.note(self._vmid, f"was migrated here from {guest.node}")
        await self._clean_up(instance)

    async def _move_old_volumes_aside(self) -> list[str]:
        """Rename the volumes left over from when the guest was last on this node. Return a warning for each."""
        warnings = []
        for volume in self._checked.local.values():
            warning = await asyncio.to_thread(self._host.replicas.move_aside, volume)
            if warning:
                warnings.append(warning)
        return warnings

    async def _receive(self, warnings: list[str]) -> None:
        """Start QEMU, and wait until it has received the disks and the memory."""
        offer = self._offer
        checked = self._checked
        with ExitStack() as opened:
            base = await self._create_volumes()
            instance = await self._launch()

            ports = {}
            if instance is not None:
                await connections.install_key(instance, offer.key, "server")
                if checked.local:
                    ports["disks"] = await export_disks(instance, checked.local, checked.address, offer)
            if checked.online:
                listener = opened.enter_context(connections.listen(checked.address, offer.address, offer.ports))
                ports["memory"] = listener.getsockname()[1]
            await self._source.send(
                "ready", address=checked.address, warnings=warnings, level=LEVEL, base=base, **ports
            )

            # A stopped guest has no memory to receive, so only the source knows when the transfer is complete.
            if instance is None or not checked.online:
                await self._activity.wait_for(self._source, "complete")
                return

            connection = await connections.accept_memory(listener, offer.key, self._check_source)
            with connection:
                await instance.execute("getfd", {"fdname": "memory"}, descriptor=connection.fileno())

        await memory_transfer.configure(instance, "late-block-activate", secure=offer.route.secure)
        await instance.execute("migrate-incoming", {"uri": "fd:memory"})
        await self._wait_for_memory(instance)

    async def _create_volumes(self) -> str:
        """Create the guest's local volumes, and fill them from this node's replica if it is usable.

        Return the replica's generation, or "" if the volumes are empty. The replica itself stays as it is, because it
        is needed if the source fails during the migration.
        """
        host = self._host
        local = self._checked.local
        sizes = self._offer.sizes
        for key, volume in local.items():
            await asyncio.to_thread(host.volumes.create, volume, sizes[key])

        # The replica is usable if it is complete, and the source knows which blocks have changed since.
        replica = host.replicas.get(self._vmid)
        if replica is None or replica.step or replica.generation not in self._offer.known:
            return ""
        if replica.sizes != {str(volume): sizes[key] for key, volume in local.items()}:
            return ""
        can_merge = [await asyncio.to_thread(host.replicas.can_merge, volume) for volume in local.values()]
        if not all(can_merge):
            return ""

        sources = {key: volume.variant("copy") for key, volume in local.items()}
        await copy_volumes(host, self._activity, sources, local, None)
        return replica.generation

    async def _launch(self) -> Instance | None:
        """Start the QEMU process that receives the data. Return None for a stopped guest without local disks."""
        host = self._host
        checked = self._checked
        if checked.online:
            if checked.grace_period:
                await start_fencer(host)
            volumes = checked.storages.volumes(checked.machine.disks)
            self._instance = await host.launcher.launch_guest(
                checked.machine, self._offer.guest.text, volumes, incoming=True, grace_period=checked.grace_period
            )
            host.instances[self._vmid] = self._instance
            if checked.grace_period:
                await keep_fencer(host)
        elif checked.local:
            images = {key: partial(host.volumes.open, volume, direct=False) for key, volume in checked.local.items()}
            self._instance = await host.launcher.launch_disks(self._vmid, images)
        return self._instance

    def _check_source(self) -> None:
        """Raise ClientError if the migration was aborted, or contact with the source node is lost."""
        self._activity.check()
        if self._source.lost:
            raise Failed(f"lost contact with {self._offer.guest.node}")

    async def _wait_for_memory(self, instance: Instance) -> None:
        """Wait until QEMU has received all of the guest's memory.

        If the source node disconnects, keep waiting briefly, because the remaining data may still be in transit.
        """
        loop = asyncio.get_running_loop()
        deadline = None
        while True:
            with suppress(TimeoutError):  # a QEMU that hangs must not delay the checks
                status = await asyncio.wait_for(instance.read_status(), _STATUS_TIMEOUT)
                if status != "inmigrate":
                    break
                if self._source.lost and "status" not in await instance.execute("query-migrate"):
                    self._check_source()  # no memory has arrived yet

            self._activity.check()
            if self._source.lost:
                if deadline is None:
                    deadline = loop.time() + connections.CONNECTION_TIMEOUT
                if loop.time() > deadline:
                    self._check_source()
            await instance.wait_change()

        if instance.status != "paused":
            raise Failed(f"QEMU has the unexpected state {instance.status}")

    async def _close_exports(self, instance: Instance, generation: str) -> None:
        """End the source's access to the disks. If the source keeps a replica, track the changes from now on."""
        if self._checked.local:
            await instance.execute("nbd-server-stop")
            if generation and self._source.peer:
                source_id = self._source.peer[0]
                await start_tracking(instance, self._checked.local, source_id, generation)
        if not self._checked.online:
            await instance.quit()

    async def _clean_up(self, instance: Instance | None) -> None:
        """Remove the transfer's TLS key and this node's outdated replica of the guest. Errors are only logged."""
        try:
            if instance is not None:
                await clean_up(instance)
            await asyncio.to_thread(self._host.replicas.remove, self._vmid, self._checked.storages)
        except (ClientError, OSError) as error:
            self._host.note(self._vmid, f"cleaning up after its migration failed: {as_client_error(error).message}")


async def commit(host: Host, activity: Activity, guest: Guest, instance: Instance | None) -> bool:
    """Move a guest's configuration file to this node. Return True if this node owns the guest afterwards.

    The file stays with the source if this node has entered maintenance, or if `instance` has exited. It then gets a new
    revision, which settles the outcome.

    instance: the QEMU process that has received the guest's memory; None for a stopped guest.
    """

    async def plan() -> Change:
        this_node = await tree.require_node(host.cluster)
        is_closed = this_node["name"] in await tree.read_closed(host.cluster)
        if is_closed or (instance is not None and not instance.process.exists()):
            return tree.touch(guest)
        return await tree.plan_move(host.cluster, guest, this_node)

    return await tree.decide(host.cluster, guest, plan, activity.on_doubt)


async def abandon(host: Host, vmid: int, instance: Instance | None, record: Arrival) -> None:
    """Kill an incoming guest's QEMU process, and remove the volumes that were created for the guest.

    Call this only once the migration or failover can no longer succeed.
    """
    if instance is not None:
        await instance.kill()

    storages = await host.read_storages()
    for name in record.created:
        await asyncio.to_thread(host.volumes.remove, storages.volume(name))

    # The record is removed last, so that a crash does not leave volumes behind.
    await asyncio.to_thread(remove_record, host.paths.record(vmid, KIND))


async def finish_arrival(host: Host, activity: Activity) -> None:
    """Complete or roll back an incoming migration or failover that was interrupted, for example by a crash."""
    vmid = activity.vmid
    path = host.paths.record(vmid, KIND)
    record = Arrival(*read_record(path))
    instance = host.running(vmid)
    guest = Guest(vmid, record.node, record.revision)
    activity.peer = record.node

    # Only a QEMU that has received all data is paused. Otherwise, give up, unless this node owns the guest already.
    status = await _read_status(instance)
    if status == "paused":
        is_own = await commit(host, activity, guest, instance)
    else:
        is_own = await tree.void(host.cluster, guest, activity.on_doubt, contested=not record.is_recovery)
    if not is_own:
        await abandon(host, vmid, instance, record)
        host.note(vmid, f"an interrupted migration from {record.node} was rolled back")
        return

    if record.uses_replica:
        storages = await host.read_storages()
        await asyncio.to_thread(host.replicas.promote, vmid, storages)

    if instance is not None and status == "inmigrate":  # the file was moved by hand
        await instance.kill()
    elif instance is not None and status:
        await clean_up(instance)
        if status == "paused":
            await instance.resume(announce=True)

    await asyncio.to_thread(remove_record, path)
    host.note(vmid, f"was transferred here from {record.node}")


async def _read_status(instance: Instance | None) -> str:
    """Return QEMU's run state, or "" if there is no QEMU process. Raises QemuGone if QEMU is not responding."""
    if instance is None:
        return ""
    try:
        return await instance.read_status()
    except QemuGone:
        if instance.process.exists():
            raise
        return ""
