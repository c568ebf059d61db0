"""Backs guests up, on request and by their schedules, and restores them. guests/qemu/archive.py has the format."""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Literal

from clusterd.client import ClientError, ConfigRefused, Failed, NoDaemon, NoQuorum, UsageError
from clusterd.paths import BACKUP_PLANS
from clusterd.text import format_size
from guests.cluster import tree
from guests.cluster.overview import find_other_manager
from guests.cluster.reports import Trouble
from guests.config import editing
from guests.config.backup_plan import BackupPlan, parse_plan
from guests.config.devices import DISK_KEY, Disk
from guests.config.guest_file import format_keys, read_keys
from guests.config.machine import parse_machine
from guests.qemu.archive import Archive, Backup, Manifest, parse_backup
from guests.service.activity import Aborted, Activity, Answer, Busy, Caller, Rank
from guests.service.host import Host, as_client_error
from guests.service.storage import volume_transaction
from guests.service.storage.disk_copy import copy_volumes, current_keys, measure
from guests.service.storage.volume_transaction import VolumeTransaction

INTERVAL, RETRY = 20.0, 900.0
"""Seconds between two looks at the schedules, and until a backup that has failed is tried again."""
_MAX_LISTED = 500


async def back_up(host: Host, caller: Caller, vmid: int, storage: str, scheduled: bool) -> Answer:
    """Back a guest up now. scheduled: True if the retention rules of its schedule apply to this backup."""
    async with host.occupy(vmid, "it is being backed up", caller) as activity:
        return await _back_up(host, activity, storage, scheduled)


async def _back_up(host: Host, activity: Activity, storage_name: str, scheduled: bool) -> Answer:
    vmid, storages = activity.vmid, await host.read_storages()
    guest, instance, storage = await host.require_own(vmid), host.running(vmid), storages.find(storage_name)
    text = format_keys(current_keys(guest, instance))
    machine, archive = parse_machine(vmid, text), Archive(host.volumes, storage)
    sources = storages.volumes(disk for disk in machine.disks if disk.backup and not disk.cdrom)
    if omitted := [disk.key for disk in machine.disks if not disk.backup and not disk.cdrom]:
        await activity.warn(f"omitted because of backup=0: {', '.join(omitted)}")
    backup = Backup(storage, vmid, int(time.time()))
    targets = {key: backup.volume(key, partial=True) for key in sources}
    step, discard = partial(host.storage_work.step, storage, activity), partial(archive.discard_partial, vmid)
    await step("preparing", discard)
    try:
        for key, target in targets.items():
            await step("preparing", partial(host.volumes.create, target, await measure(host, sources[key])))
        is_clean = await copy_volumes(host, activity, sources, targets, instance)
        manifest = Manifest(
            machine.name, machine.smbios.get("uuid", ""), scheduled, is_clean, dict.fromkeys(sources, 0)
        )
        size = await host.storage_work.run(
            storage, activity, "computing checksums", partial(archive.seal, backup, text, manifest)
        )
    finally:
        with suppress(ClientError, OSError):
            await step("cleaning up", discard)
    await host.announce(activity, f"was backed up to {backup}: {format_size(size)}")
    return {"backup": str(backup), "bytes": size, "frozen": is_clean}


async def list_backups(host: Host, caller: Caller, vmid: int | None) -> Answer:
    """List the newest backups on this node's storages, of one guest or of all."""

    def read(archive: Archive) -> list[Answer]:
        rows: list[Answer] = []
        for backup in [one for one in archive.list_backups() if vmid in (None, one.vmid)][-_MAX_LISTED:]:
            found = archive.describe(backup)
            row = {"backup": str(backup), "id": backup.vmid, "time": backup.time, "shared": backup.storage.shared}
            rows.append({**row, "name": found and found.name[:128], "bytes": found and sum(found.files.values())})
        return rows

    rows = []
    for storage in (await host.read_storages()).usable():
        try:
            rows += await host.storage_work.ask(storage, partial(read, Archive(host.volumes, storage)))
        except ConfigRefused:  # it is no directory, or root does not allow it here
            continue
        except (ClientError, OSError) as error:
            me = (await tree.require_node(host.cluster))["name"]
            await caller.send("warning", f"{me} cannot list {storage.name}: {as_client_error(error).message}")
    return {"backups": rows}


async def restore(host: Host, caller: Caller, backup: str, vmid: int | None, storage: str | None) -> Answer:
    """Create a guest on this node from a backup, after verifying all of it.

    It gets new MAC addresses and a new UUID if another guest has any of the old ones.

    vmid:    its number, or None for the next free one.
    storage: for all disks, or None for their original storages.
    """
    storage_name, _, name = backup.partition(":backup/")
    place = (await host.read_storages()).find(storage_name) if name else None
    if place is None or (found := parse_backup(place, name)) is None:
        raise UsageError(f"{backup[:120]!r} is not the name of a backup", "run `clusterctl guest backups`")
    async with volume_transaction.creating(host, caller, vmid, "it is being restored") as transaction:
        activity, vmid = transaction.activity, transaction.guest.vmid
        manifest, text = await host.storage_work.run(
            place, activity, "verifying", partial(Archive(host.volumes, place).verify, found)
        )
        await activity.step(f"all checksums of {found} are correct")
        disks, keys = parse_machine(vmid, text, doing="restore").disks, read_keys(text)
        sources, volumes = {}, {}
        for disk in (disk for disk in disks if disk.backup and not disk.cdrom):
            if disk.key not in manifest.files:
                raise Failed(f"the backup {found} lacks {disk.key}")
            sources[disk.key] = source = replace(found.volume(disk.key), window=disk.window)
            where, form = (
                _choose_storage(transaction, disk, storage),
                "qcow2" if DISK_KEY.fullmatch(disk.key) else "raw",
            )
            volumes[disk.key] = await transaction.create(where, await measure(host, source), form)
        await copy_volumes(host, activity, sources, volumes, None)
        for disk in [disk for disk in disks if disk.cdrom and disk.volume and not await _has_cd(transaction, disk)]:
            keys[disk.key] = "none,media=cdrom"
            await activity.warn(f"{disk.key} is empty, because this node lacks {disk.volume[:120]}")
        others = await tree.read_guests(host.cluster, await tree.read_owners(host.cluster))
        twin = next((one for one in others if editing.list_identities(one.keys) & editing.list_identities(keys)), None)
        if twin is not None:
            await activity.step(f"the VM gets new MAC addresses and a new UUID: VM {twin.vmid} uses the old ones")
        await transaction.commit(
            format_keys(editing.derive_keys(keys, vmid, volumes, transaction.mac_prefix if twin else None))
        )
        await host.announce(activity, f"was restored from {found}")
    return {"id": vmid}


def _choose_storage(transaction: VolumeTransaction, disk: Disk, wanted: str | None) -> str:
    try:
        return transaction.storages.find(wanted or disk.volume.partition(":")[0]).name
    except ConfigRefused as error:
        raise ConfigRefused(f"{disk.key}: {error.message}", "choose a storage with --storage") from None


async def _has_cd(transaction: VolumeTransaction, disk: Disk) -> bool:
    """Return True if a CD image exists. A backup must not give a guest the disk of another one as its CD."""
    with suppress(ClientError, OSError):
        volume = transaction.storages.volume(disk.volume)
        return not volume.owner and await asyncio.to_thread(transaction.host.volumes.exists, volume)
    return False


async def _discard_interrupted(host: Host) -> None:
    """Remove what an earlier service has left of the backups of this node's guests. No command lists that."""
    for storage in (await host.read_storages()).usable():
        with suppress(ClientError, OSError):
            archive = Archive(host.volumes, storage)
            for vmid in await host.storage_work.ask(storage, archive.list_interrupted):
                with suppress(ClientError):
                    await host.require_own(vmid)
                    async with host.occupy(vmid, "a partial backup is being removed", rank=Rank.BACKGROUND) as activity:
                        await host.storage_work.step(storage, activity, "", partial(archive.discard_partial, vmid))


async def follow_plans(host: Host) -> None:
    """Make the backups of this node's guests that are due, one after another, until the task is cancelled."""
    failures: dict[tuple[int, str], tuple[float, Trouble]] = {}  # by guest and plan, with the time of the next attempt
    is_tidy = False
    while True:
        with suppress(ClientError):
            me, owners = (await tree.require_node(host.cluster))["name"], await tree.read_owners(host.cluster)
            files = (
                {} if await find_other_manager(host.cluster) else await tree.read_by_vmid(host.cluster, BACKUP_PLANS)
            )
            own = {(vmid, file.text) for vmid, file in files.items() if owners.get(vmid) == me}
            failures = {key: failure for key, failure in failures.items() if key in own}
            for key in sorted(own):
                if trouble := await _follow_plan(host, *key, may_run=time.monotonic() > failures.get(key, (0,))[0]):
                    failures[key] = time.monotonic() + RETRY, trouble
                elif trouble is None:
                    failures.pop(key, None)
                host.set_findings("backups", [trouble for _, trouble in failures.values()])
            host.set_findings("backups", [trouble for _, trouble in failures.values()])
            if not is_tidy:
                await tree.catch_up(host.cluster)
                await _discard_interrupted(host)
                is_tidy = True
        await asyncio.sleep(INTERVAL)


async def _follow_plan(host: Host, vmid: int, text: str, may_run: bool) -> Trouble | Literal[False] | None:
    """Make a guest's backup if it is due. Return the failure, None if all is well, or False if it must wait."""
    command, late = f"clusterctl guest backup {vmid}", -math.inf
    try:
        plan, now = parse_plan(text), time.time()
        command += f" {plan.storage}"
        archive = Archive(host.volumes, storage := (await host.read_storages()).find(plan.storage))
        listed = await host.storage_work.ask(storage, archive.list_backups)
        found = [one for one in listed if one.vmid == vmid and one.time <= now]
        if found and found[-1].time >= int(plan.last_due(now)):
            newest = await host.storage_work.ask(storage, partial(archive.describe, found[-1]))
            if newest is not None:  # otherwise, it is damaged
                return None
        if not may_run:
            return False
        late = now - found[-1].time - 2 * plan.every if found else late
        async with host.occupy(vmid, "it is being backed up", rank=Rank.BACKGROUND) as activity:
            await _back_up(host, activity, plan.storage, True)
            await host.storage_work.step(
                storage, activity, "removing old backups", partial(_prune, archive, vmid, plan)
            )
        return None
    except ValueError as error:
        reason, command = f"its schedule is invalid: {error}", f"{command} STORAGE --every 1d"
    except (ClientError, OSError) as cause:
        if isinstance(cause, Busy | Aborted | NoQuorum | NoDaemon) and late < RETRY:
            return False
        reason = as_client_error(cause).message
    return Trouble("error", f"VM {vmid} was not backed up: {reason}", command, code="guest_backup_failed", guest=vmid)


def _prune(archive: Archive, vmid: int, plan: BackupPlan) -> None:
    """Remove a guest's expired backups. Those that are damaged, made by hand or of an earlier guest do not count."""
    now = time.time()
    found = {one: archive.describe(one) for one in archive.list_backups() if one.vmid == vmid and one.time <= now}
    if newest := next(reversed(found.values()), None):
        own = {one.time: one for one, it in found.items() if it and it.scheduled and it.uuid == newest.uuid}
        for expired in plan.find_expired(own):
            archive.remove(own[expired])
