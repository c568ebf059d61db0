"""Backs guests up, on request and by their schedules, and restores them. guests/qemu/archive.py has the format."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Collection, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial

from clusterd.client import ClientError, ConfigRefused, Failed, NoDaemon, NoQuorum, UsageError
from clusterd.paths import BACKUP_PLANS
from clusterd.text import format_age, format_size
from guests.cluster import passwords, tree
from guests.cluster.overview import find_other_manager
from guests.cluster.reports import Trouble
from guests.config import editing, password
from guests.config.backup_plan import MAX_LISTED, BackupPlan, parse_plan
from guests.config.devices import DISK_KEY, Disk
from guests.config.guest_file import format_keys, read_keys
from guests.config.machine import parse_machine
from guests.config.storage import Volume
from guests.qemu.archive import Archive, Backup, Manifest, parse_backup
from guests.qemu.free_space import require_space, space_of
from guests.qemu.images import ImageFile, Implausible, Measured, measure_image
from guests.qemu.launcher import Launcher
from guests.service.activity import Aborted, Activity, Answer, Busy, Caller, Rank
from guests.service.backup.review import replace_controls, review_keys
from guests.service.host import Host, as_client_error
from guests.service.storage import volume_transaction
from guests.service.storage.disk_copy import copy_volumes, current_keys, list_unwritten, measure
from guests.service.storage.volume_transaction import VolumeTransaction

INTERVAL, RETRY = 20.0, 900.0
"""Seconds between two checks of the schedules, and until a backup that has failed is tried again."""
_LONG = 600.0  # seconds after which a scheduled backup no longer holds up the next one
_MAX_RUNNING = 4  # scheduled backups per node
_MAX_DELAY = 6 * 3600.0  # seconds after which a backup that is due is overdue, even if its interval is longer


async def back_up(host: Host, caller: Caller, vmid: int, storage: str, scheduled: bool) -> Answer:
    """Back a guest up now. scheduled: True if the retention rules of its schedule apply to this backup."""
    async with host.occupy(vmid, "it is being backed up", caller) as activity:
        return await _back_up(host, activity, storage, scheduled)


async def _back_up(host: Host, activity: Activity, storage_name: str, scheduled: bool) -> Answer:
    vmid, storages = activity.vmid, await host.read_storages()
    guest, instance, storage = await host.require_own(vmid), host.running(vmid), storages.find(storage_name)

    # A backup must be complete without the cluster. Only root can read its files.
    keys = current_keys(await passwords.reveal(host.cluster, guest), instance)
    if keys.pop(password.ID_KEY, None) is not None:
        await activity.warn(f"the backup has no password, because {passwords.describe_loss(vmid)}")

    text = format_keys(keys)
    machine, archive = parse_machine(vmid, text), Archive(host.volumes, storage)
    sources = storages.volumes(disk for disk in machine.disks if disk.backup and not disk.cdrom)
    if omitted := [disk.key for disk in machine.disks if not disk.backup and not disk.cdrom]:
        await activity.warn(f"omitted because of backup=0: {', '.join(omitted)}")
    backup = Backup(storage, vmid, int(time.time()))
    step, discard = partial(host.storage_work.step, storage, activity), partial(archive.discard_partial, vmid)
    await step("preparing", discard)
    try:
        with ExitStack() as held:
            targets = {}
            for key, source in sources.items():
                disk_size = await measure(host, source)
                target = replace(backup.volume(key, partial=True), window=disk_size)
                targets[key] = await step("preparing", partial(host.volumes.create, target, disk_size, held=held))

            unlocked = list_unwritten(guest, machine.disks)
            is_clean = await copy_volumes(host, activity, sources, targets, instance, unlocked)
            manifest = Manifest(machine.name, machine.smbios.get("uuid", ""), scheduled, is_clean, files={})
            seal = partial(archive.seal, backup, text, manifest, targets)
            size = await host.storage_work.run(storage, activity, "computing checksums", seal)
    finally:
        with suppress(ClientError, OSError):
            await step("cleaning up", discard)
    await host.announce(activity, f"was backed up to {backup}: {format_size(size)}")
    return {"backup": str(backup), "bytes": size, "frozen": is_clean}


async def list_backups(host: Host, caller: Caller, vmid: int | None) -> Answer:
    """List the newest backups on this node's storages: those of the guest `vmid`, or of all guests if it is None.

    Return {"backups": a row for each backup}; see `_read_rows`. A storage that cannot be read causes a warning.
    """
    storages = await host.read_storages()
    rows: list[Answer] = []
    for storage in storages.usable():
        try:
            archive = Archive(host.volumes, storage)
            newest = await host.storage_work.ask(storage, partial(_read_rows, archive, vmid))
            rows += newest
            if len(newest) == MAX_LISTED:
                text = f"only the newest {MAX_LISTED} backups on {storage.name} are listed"
                await caller.send("warning", f"{text}; see its directory `dump` for the others")
        except ConfigRefused:  # it is not a directory, or root does not allow it here
            continue
        except (ClientError, OSError) as error:
            this_node = (await tree.require_node(host.cluster))["name"]
            await caller.send("warning", f"{this_node} cannot list {storage.name}: {as_client_error(error).message}")
    return {"backups": rows}


def _read_rows(archive: Archive, vmid: int | None) -> list[Answer]:
    """Describe the newest backups on one storage. `name` and `bytes` are None if a backup is damaged."""
    backups = [backup for backup in archive.list_backups() if vmid is None or backup.vmid == vmid]
    rows: list[Answer] = []
    for backup in backups[-MAX_LISTED:]:
        manifest = archive.describe(backup)
        row = {
            "backup": str(backup),
            "id": backup.vmid,
            "time": backup.time,
            "shared": backup.storage.shared,
            "name": replace_controls(manifest.name[:128]) if manifest else None,
            "bytes": sum(manifest.files.values()) if manifest else None,
        }
        rows.append(row)
    return rows


async def restore(host: Host, caller: Caller, backup: str, vmid: int | None, storage: str | None) -> Answer:
    """Verify a whole backup, then create a VM from it on this node. Return {"id": the VM's ID}.

    The VM gets new MAC addresses and a new UUID if another guest has any of the old ones. It does not start at boot.

    backup:  the backup's name, as `list_backups` returns it. Raises UsageError if it is malformed.
    vmid:    the VM's ID, or None for the next free ID.
    storage: the storage for all disks, or None for their original storages.
    """
    source = await _parse_name(host, backup)
    async with volume_transaction.creating(host, caller, vmid, "it is being restored") as transaction:
        activity = transaction.activity
        vmid = transaction.guest.vmid

        archive = Archive(host.volumes, source.storage)
        verify = partial(archive.verify, source)
        manifest, text = await host.storage_work.run(source.storage, activity, "verifying", verify)
        await activity.step(f"all checksums of {source} are correct")

        disks = parse_machine(vmid, text, doing="restore").disks
        keys = read_keys(text)
        volumes = await _restore_disks(transaction, source, manifest, disks, storage)
        for drive in await _find_drives_without_image(transaction, disks):
            keys[drive.key] = "none,media=cdrom"
            await activity.warn(f"{drive.key} is empty, because this node lacks {drive.volume[:120]}")

        mac_prefix = None  # keeps the MAC addresses and the UUID
        twin = await _find_twin(host, keys)
        if twin is not None:
            mac_prefix = transaction.mac_prefix
            await activity.step(f"the VM gets new MAC addresses and a new UUID: VM {twin.vmid} uses the old ones")

        restored_keys = editing.derive_keys(keys, vmid, volumes, mac_prefix)
        review = review_keys(vmid, restored_keys)
        for line in review.shown:
            await activity.step(line)
        for line in review.warnings:
            await activity.warn(line)

        await transaction.commit(format_keys(review.keys), hide_password=True)
        await host.announce(activity, f"was restored from {source}")
    return {"id": vmid}


async def _parse_name(host: Host, full_name: str) -> Backup:
    """Return the backup `STORAGE:backup/NAME`, which may not exist. Raises UsageError and ConfigRefused."""
    storage_name, _, name = full_name.partition(":backup/")
    if name:
        storages = await host.read_storages()
        backup = parse_backup(storages.find(storage_name), name)
        if backup is not None:
            return backup
    raise UsageError(f"{full_name[:120]!r} is not the name of a backup", "run `clusterctl guest backups`")


async def _restore_disks(
    transaction: VolumeTransaction, backup: Backup, manifest: Manifest, disks: Sequence[Disk], storage: str | None
) -> dict[str, Volume]:
    """Copy the disks in a backup to new volumes, and return disk key -> new volume."""
    host = transaction.host
    sources: dict[str, Volume] = {}
    targets: dict[str, Volume] = {}
    for disk in disks:
        if not disk.backup or disk.cdrom:
            continue
        if disk.key not in manifest.files:
            raise Failed(f"the backup {backup} lacks {disk.key}")

        source = replace(backup.volume(disk.key), window=disk.window)
        target_storage = _choose_storage(transaction, disk, storage)
        image_format = "qcow2" if DISK_KEY.fullmatch(disk.key) else "raw"
        measured = await _examine(transaction, backup, disk.key)
        sources[disk.key] = source
        targets[disk.key] = await transaction.create(target_storage, disk.window or measured.size, image_format)
        await asyncio.to_thread(require_space, space_of(host.volumes, targets[disk.key]), measured.growth)

    await copy_volumes(host, transaction.activity, sources, targets, None)
    return targets


async def _examine(transaction: VolumeTransaction, backup: Backup, key: str) -> Measured:
    """Check and measure a disk's image in a backup, in the same way as an image that is imported."""
    host = transaction.host
    activity = transaction.activity

    def examine() -> Measured:
        launcher = Launcher(host.paths, host.volumes, on_change=lambda: None)  # for another thread's event loop
        with host.volumes.pin(backup.volume(key)) as pinned:
            return measure_image(launcher, f"{activity.vmid}-from", ImageFile(pinned, "qcow2"))

    try:
        return await activity.run("reading the image", examine)
    except Implausible as error:
        hint = f"choose another one from `clusterctl guest backups {backup.vmid}`"
        raise Failed(f"the backup {backup} is damaged or forged: {key} {error.message}", hint) from None


def _choose_storage(transaction: VolumeTransaction, disk: Disk, wanted: str | None) -> str:
    try:
        return transaction.storages.find(wanted or disk.volume.partition(":")[0]).name
    except ConfigRefused as error:
        raise ConfigRefused(f"{disk.key}: {error.message}", "choose a storage with --storage") from None


async def _find_drives_without_image(transaction: VolumeTransaction, disks: Sequence[Disk]) -> list[Disk]:
    """Return the CD/DVD drives whose ISO image is not available on this node."""
    drives = []
    for disk in disks:
        if not disk.cdrom or not disk.volume:
            continue
        if not await _has_iso_image(transaction, disk):
            drives.append(disk)
    return drives


async def _has_iso_image(transaction: VolumeTransaction, disk: Disk) -> bool:
    """Return True if a drive's ISO image exists. A backup must not put another guest's disk into a CD/DVD drive."""
    with suppress(ClientError, OSError):
        volume = transaction.storages.volume(disk.volume)
        if not volume.owner:
            return await asyncio.to_thread(transaction.host.volumes.exists, volume)
    return False


async def _find_twin(host: Host, keys: dict[str, str]) -> tree.Guest | None:
    """Return a guest that has the UUID or one of the MAC addresses in `keys`, or None."""
    identities = editing.list_identities(keys)
    owners = await tree.read_owners(host.cluster)
    for guest in await tree.read_guests(host.cluster, owners):
        if editing.list_identities(guest.keys) & identities:
            return guest
    return None


async def _discard_interrupted(host: Host) -> None:
    """Remove the partial backups of this node's guests that an earlier service has left. No command lists them."""
    for storage in (await host.read_storages()).usable():
        with suppress(ClientError, OSError):
            archive = Archive(host.volumes, storage)
            for vmid in await host.storage_work.ask(storage, archive.list_interrupted):
                with suppress(ClientError):
                    await host.require_own(vmid)
                    async with host.occupy(vmid, "a partial backup is being removed", rank=Rank.BACKGROUND) as activity:
                        await host.storage_work.step(storage, activity, "", partial(archive.discard_partial, vmid))


@dataclass(slots=True)
class _Job:
    """The state of one guest's schedule on this node. Times are from `time.monotonic`.

    text:       the schedule's file.
    due_since:  when the backup was first found to be due, or None if it is not due.
    started:    when the latest attempt began.
    not_before: when the next attempt may begin.
    failure:    why the latest check or attempt has failed.
    is_urgent:  True if two backups have been missed, so that even a busy guest counts as a failure.
    """

    vmid: int
    text: str
    due_since: float | None = None
    started: float = -math.inf
    not_before: float = -math.inf
    failure: Trouble | None = None
    is_urgent: bool = False


async def follow_plans(host: Host) -> None:
    """Make the backups of this node's guests that are due, until the task is cancelled.

    They run one after another, but a backup that lasts long lets the next one begin. It gets no time limit, because a
    large disk on a slow storage cannot be told from a QEMU that only pretends to copy.
    """
    jobs: list[_Job] = []
    running: dict[asyncio.Task[None], _Job] = {}
    is_tidy = False
    async with asyncio.TaskGroup() as group:
        while True:
            if not is_tidy:
                with suppress(ClientError):
                    await tree.catch_up(host.cluster)
                    await _discard_interrupted(host)
                    is_tidy = True

            running = {task: job for task, job in running.items() if not task.done()}
            busy = {job.vmid for job in running.values()}
            with suppress(ClientError):
                jobs = await _read_jobs(host, jobs)
                for job in jobs:
                    if job not in running.values():
                        await _check_job(host, job)

                idle = [job for job in jobs if job.vmid not in busy]
                if chosen := _choose_job(idle, running.values()):
                    chosen.started = time.monotonic()
                    running[group.create_task(_run_job(host, chosen))] = chosen
                    busy.add(chosen.vmid)
                troubles = [job.failure or _find_delay(job, is_running=job.vmid in busy) for job in jobs]
                host.set_findings("backups", filter(None, troubles))

            if running:
                await asyncio.wait(running, timeout=INTERVAL, return_when=asyncio.FIRST_COMPLETED)
            else:
                await asyncio.sleep(INTERVAL)


async def _read_jobs(host: Host, previous: Sequence[_Job]) -> list[_Job]:
    """Return a job for each schedule of this node's guests. It is the previous one if the schedule is unchanged."""
    this_node = (await tree.require_node(host.cluster))["name"]
    owners = await tree.read_owners(host.cluster)
    if await find_other_manager(host.cluster):
        return []

    files = await tree.read_by_vmid(host.cluster, BACKUP_PLANS)
    known = {(job.vmid, job.text): job for job in previous}
    own = sorted((vmid, file.text) for vmid, file in files.items() if owners.get(vmid) == this_node)
    return [known.get(key) or _Job(*key) for key in own]


async def _check_job(host: Host, job: _Job) -> None:
    """Find out from the storage whether a guest's backup is due, and record that in `job`."""
    try:
        plan = parse_plan(job.text)
    except ValueError as error:
        _record_failure(job, f"its schedule is invalid: {error}", "STORAGE --every 1d")
        return

    now = time.time()
    try:
        storage = (await host.read_storages()).find(plan.storage)
        archive = Archive(host.volumes, storage)
        listed = await host.storage_work.ask(storage, archive.list_backups)
        found = [one for one in listed if one.vmid == job.vmid and one.time <= now]
        is_done = False
        if found and found[-1].time >= int(plan.last_due(now)):
            manifest = await host.storage_work.ask(storage, partial(archive.describe, found[-1]))
            is_done = manifest is not None  # otherwise, it is damaged
    except (NoQuorum, NoDaemon):
        job.not_before = max(job.not_before, time.monotonic() + INTERVAL)
        return
    except (ClientError, OSError) as error:
        _record_failure(job, as_client_error(error).message, plan.storage)
        return

    if is_done:
        _record_success(job)
        return
    if job.due_since is None:
        job.due_since = time.monotonic()
    job.is_urgent = bool(found) and now >= found[-1].time + 2 * plan.every + RETRY


def _choose_job(idle: Sequence[_Job], running: Collection[_Job]) -> _Job | None:
    """Return the job that may begin now, if any. Guests take turns, so that a frequent backup starves no other."""
    now = time.monotonic()
    if len(running) >= _MAX_RUNNING or any(now < job.started + _LONG for job in running):
        return None
    ready = [job for job in idle if job.due_since is not None and now >= job.not_before]
    return min(ready, key=lambda job: job.started, default=None)


async def _run_job(host: Host, job: _Job) -> None:
    """Make a guest's scheduled backup, remove its expired ones, and record the outcome in `job`."""
    plan = parse_plan(job.text)
    job.not_before = time.monotonic() + INTERVAL
    try:
        storage = (await host.read_storages()).find(plan.storage)
        prune = partial(_prune, Archive(host.volumes, storage), job.vmid, plan)
        async with host.occupy(job.vmid, "it is being backed up", rank=Rank.BACKGROUND) as activity:
            await _back_up(host, activity, plan.storage, True)
            await host.storage_work.step(storage, activity, "removing old backups", prune)
    except (ClientError, OSError) as error:
        if job.is_urgent or not isinstance(error, Busy | Aborted | NoQuorum | NoDaemon):
            _record_failure(job, as_client_error(error).message, plan.storage)
        else:
            job.not_before = time.monotonic() + INTERVAL
    else:
        _record_success(job)


def _record_success(job: _Job) -> None:
    job.due_since = None
    job.failure = None
    job.not_before = min(job.not_before, job.started + INTERVAL)


def _record_failure(job: _Job, reason: str, arguments: str) -> None:
    """Postpone the next attempt, and set the problem for `status`. arguments: those of the command that fixes it."""
    text = f"VM {job.vmid} was not backed up: {reason}"
    command = f"clusterctl guest backup {job.vmid} {arguments}"
    job.failure = Trouble("error", text, command, code="guest_backup_failed", guest=job.vmid)
    job.not_before = time.monotonic() + RETRY


def _find_delay(job: _Job, *, is_running: bool) -> Trouble | None:
    """Return a warning if a backup has been due for too long."""
    if job.due_since is None:
        return None
    plan = parse_plan(job.text)
    allowed = max(RETRY, min(plan.every, _MAX_DELAY))
    if time.monotonic() < job.due_since + allowed:
        return None

    text = f"the backup of VM {job.vmid} has been due for more than {format_age(allowed)}"
    if is_running:
        text += ", and is still running"
        command = f"clusterctl guest status {job.vmid}"
    else:
        text += ", and is waiting for other operations"
        command = f"clusterctl guest backup {job.vmid} {plan.storage}"
    return Trouble("warning", text, command, code="guest_backup_late", guest=job.vmid)


def _prune(archive: Archive, vmid: int, plan: BackupPlan) -> None:
    """Remove a guest's expired backups. Those that are damaged, made by hand or of an earlier guest do not count."""
    now = time.time()
    found = {one: archive.describe(one) for one in archive.list_backups() if one.vmid == vmid and one.time <= now}
    if newest := next(reversed(found.values()), None):
        own = {one.time: one for one, it in found.items() if it and it.scheduled and it.uuid == newest.uuid}
        for expired in plan.find_expired(own):
            archive.remove(own[expired])
