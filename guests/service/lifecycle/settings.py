"""Checks and changes the settings in a VM's configuration file, and creates the volumes that they ask for."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from functools import partial

from clusterd.client import ClientError, ConfigRefused, Conflict, UsageError
from clusterd.text import format_size
from guests.cluster import passwords, tree
from guests.cluster.failover_nodes import find_cached_disks
from guests.cluster.overview import read_reports
from guests.cluster.reports import GuestState
from guests.config import editing, password
from guests.config.completion import STATE_DISKS, Target, asks_for_volume, complete_value
from guests.config.devices import EFI_DISK, VOLUME_KEY, Disk, parse_disk
from guests.config.editing import UNUSED_KEY, volume_of
from guests.config.guest_file import is_set, read_keys
from guests.config.machine import Firmware, Machine, parse_machine
from guests.config.storage import Volume
from guests.config.syntax import split_properties
from guests.qemu import image_import, media
from guests.qemu.instance import Instance
from guests.service.activity import Answer, Caller
from guests.service.host import Host
from guests.service.migration.incoming import check_machine
from guests.service.storage import volume_transaction
from guests.service.storage.linked_clones import require_no_clones
from guests.service.storage.volume_transaction import VolumeTransaction

_TPM_SIZE = 4 << 20  # bytes
_MIB = 1 << 20  # bytes
_FIRST_PLACEHOLDER = 1000  # the disk number in the name of the first volume that does not exist yet

Settings = Mapping[str, str | None]
"""Key -> its new value, or None to remove it. The key `unused` stands for the next free one, such as `unused0`."""


async def change(host: Host, caller: Caller, vmid: int, settings: Settings, files: dict[str, int]) -> Answer:
    """Change a VM's configuration file.

    A disk that is removed or replaced stays as an unused volume. Removing an unused volume destroys it.

    files: key -> size in bytes, for the new disks that the caller fills from its own files.

    Return {"keys": changed key -> its new value or None, "pending": the keys that take effect at the next start}.
    """
    async with host.occupy(vmid, "it is being changed", caller) as activity:
        guest = await host.require_own(vmid, even_if_held=True)
        if settings.keys() != {password.KEY}:  # a template's password must stay replaceable, and affects no disk
            await require_no_clones(host, guest, "changed")
        before = await passwords.reveal(host.cluster, guest)
        async with volume_transaction.changing(host, activity, guest) as transaction:
            text = await apply_settings(transaction, guest.text, settings, files, "change")

        after = await passwords.reveal(host.cluster, guest._replace(text=text))
        old_keys = before.keys
        new_keys = after.keys
        all_keys = sorted({*old_keys, *new_keys})
        changed = {key: new_keys.get(key) for key in all_keys if old_keys.get(key) != new_keys.get(key)}
        if password.ID_KEY in changed:  # a lost password was replaced or deleted
            del changed[password.ID_KEY]
            changed.setdefault(password.KEY, None)
        if changed.get(password.KEY):
            changed[password.KEY] = password.MASK

        instance = host.running(vmid)
        if instance is not None:
            requested = {key: value for key, value in new_keys.items() if key in settings}
            await _eject(vmid, instance, requested)
        if changed:
            await host.announce(activity, f"was changed: {', '.join(changed)}")

        pending = editing.find_pending(instance.text, after.text) if instance else []
        return {"keys": changed, "pending": pending}


async def hide_password(host: Host, caller: Caller, vmid: int) -> Answer:
    """Move the password in a VM's file to its private file.

    The VM gets the same seed as before. So unlike `change`, this also accepts a template with linked clones, and a file
    with unsupported keys.
    """
    async with host.occupy(vmid, "it is being changed", caller) as activity:
        guest = await host.require_own(vmid, even_if_held=True)
        async with volume_transaction.changing(host, activity, guest) as transaction:
            await transaction.commit(guest.text, hide_password=True)

        value = guest.keys.get(password.KEY)
        if value and not password.is_hash(value):
            command = f"clusterctl guest set {vmid} cipassword=-"
            await activity.warn(f"the password of VM {vmid} was readable as plain text; to replace it, run: {command}")
        await host.announce(activity, "was changed: its password is now in a private file")
        return {}


async def apply_settings(
    transaction: VolumeTransaction, text: str, settings: Settings, files: Mapping[str, int], doing: str
) -> str:
    """Check settings, create their volumes, and commit the VM's configuration file. Return the new configuration.

    text:  the configuration to which the settings apply.
    files: see `change`.
    doing: see `parse_machine`.

    Raises UsageError or ConfigRefused if a setting is invalid, and Conflict if the VM's state does not allow it.
    """
    vmid = transaction.guest.vmid
    old_keys = read_keys(text)
    changes = _complete_settings(transaction, settings, old_keys)
    file_sizes = {_resolve_key(key, old_keys): size for key, size in files.items()}
    to_create = {key: value for key, value in changes.items() if value and asks_for_volume(key, value)}

    # Check everything before any volume is created. Until then, the new volumes have placeholder names.
    for number, (key, value) in enumerate(to_create.items(), _FIRST_PLACEHOLDER):
        storage = volume_of(value).split(":")[0]
        placeholder = transaction.storages.new_volume(storage, vmid, number, "raw")
        changes[key] = editing.with_volume(value, placeholder)
    proposed = _parse(vmid, text, changes, doing)
    await _check(transaction, old_keys, changes, proposed, to_create)

    for key, value in to_create.items():
        changes[key] = await _create_volume(transaction, key, value, file_sizes.get(key))
    _keep_detached(transaction, old_keys, changes)

    new_text = editing.edit_text(text, changes)
    to_remove = _find_removed_volumes(transaction, old_keys, changes)
    normalized_old_text = editing.edit_text(transaction.guest.text, {})
    if new_text != normalized_old_text:
        await transaction.commit(new_text, hide_password=password.KEY in changes)

    for volume in to_remove:
        if str(volume) in new_text:  # a snapshot may still need it
            continue
        await volume_transaction.remove_volume(transaction.host, volume)
        await transaction.activity.step(f"removed {volume}")

    await _warn_if_unbootable(transaction, new_text, settings)
    return new_text


def _resolve_key(key: str, old_keys: Mapping[str, str]) -> str:
    """Replace the key `unused` with the next free `unusedN`. Return any other key unchanged."""
    return editing.free_unused_key(old_keys) if key == "unused" else key


def _complete_settings(
    transaction: VolumeTransaction, settings: Settings, old_keys: Mapping[str, str]
) -> dict[str, str | None]:
    """Return the settings with their real keys and complete values. Raises UsageError."""
    storages = transaction.storages
    target = Target(
        vmid=transaction.guest.vmid,
        old_keys=old_keys,
        mac_prefix=transaction.mac_prefix,
        is_directory=lambda name: storages.find(name).kind == "dir",
    )

    changes: dict[str, str | None] = {}
    for key, value in settings.items():
        try:
            completed = complete_value(target, key, value) if value else value
        except ValueError as error:
            raise UsageError(f"{key[:40]}: {error}", "see `clusterctl guest set --help`") from None
        changes[_resolve_key(key, old_keys)] = completed

    # A new password replaces the ID when it is hidden.
    if password.KEY in changes and not changes[password.KEY]:
        changes[password.KEY] = None
        changes[password.ID_KEY] = None
    return changes


def _parse(vmid: int, text: str, changes: Settings, doing: str) -> Machine:
    """Return the hardware that a VM would have after the changes. Raises UsageError and ConfigRefused."""
    try:
        return parse_machine(vmid, editing.edit_text(text, changes), doing=doing)
    except ValueError as error:
        raise UsageError(str(error)) from None


async def _check(
    transaction: VolumeTransaction,
    old_keys: Mapping[str, str],
    changes: Settings,
    machine: Machine,
    to_create: Settings,
) -> None:
    """Raise ClientError if valid settings would harm this VM or another guest.

    machine:   the VM's hardware after the changes.
    to_create: the changes whose volumes do not exist yet.
    """
    host = transaction.host
    vmid = transaction.guest.vmid
    volumes = transaction.storages.volumes(machine.disks)
    has_ha = bool(await tree.read_ha_settings(host.cluster, vmid))
    for key, value in changes.items():
        if value and UNUSED_KEY.fullmatch(key) and key not in to_create:
            volumes[key] = transaction.storages.volume(value)

    for key, volume in volumes.items():
        if key not in changes or key in to_create:
            continue
        if str(volume) != volume_of(old_keys.get(key, "")):
            _require_attachable(vmid, machine, key, volume)
            await asyncio.to_thread(host.volumes.activate, volume)

    if has_ha:
        obstacles = find_cached_disks(machine, volumes)
        if obstacles:
            raise ConfigRefused(f"VM {vmid} is an HA guest, so {'; '.join(obstacles)}")

    becomes_template = is_set({"template": changes.get("template") or "0"}, "template")
    if becomes_template and (has_ha or host.running(vmid)):
        command = "ha remove" if has_ha else "guest shutdown"
        raise Conflict("a template cannot be running or be an HA guest", f"first run `clusterctl {command} {vmid}`")

    await _check_unused_volumes(host, vmid, old_keys, changes)
    await _check_failover(transaction, machine, has_ha)


def _require_attachable(vmid: int, machine: Machine, key: str, volume: Volume) -> None:
    """Raise ConfigRefused unless a volume is the VM's own, or has no owner and is attached read-only."""
    if volume.owner == vmid:
        return
    if not volume.owner:
        disk = machine.disk(key)
        if disk and disk.read_only:
            return

    hint = f"copy it with {key}={volume.storage.name}:0,import-from={volume}"
    raise ConfigRefused(f"{key}: the volume {volume} does not belong to VM {vmid}", hint)


async def _check_unused_volumes(host: Host, vmid: int, old_keys: Mapping[str, str], changes: Settings) -> None:
    """Raise Conflict if an `unusedN` is replaced, or is removed while the VM still uses its volume or is on hold."""
    instance = host.running(vmid)
    for key, value in changes.items():
        if not UNUSED_KEY.fullmatch(key) or key not in old_keys:
            continue
        if value not in (None, old_keys[key]):
            free_key = editing.free_unused_key(old_keys)
            raise Conflict(f"{key} of VM {vmid} already holds the volume {old_keys[key]}", f"use {free_key} instead")

        name = old_keys[key].partition(":")[2]  # without its storage, which may have been renamed
        if instance and f":{name}" in instance.text:
            raise Conflict(f"{key}: the VM uses that volume until its next start", "shut it down first")
        await tree.require_released(host.cluster, vmid)


async def _check_failover(transaction: VolumeTransaction, machine: Machine, has_ha: bool) -> None:
    """Raise Conflict, or warn, if a change of a VM's local disks would keep other nodes from recovering the VM."""
    host = transaction.host
    guest = transaction.guest
    vmid = guest.vmid
    old_keys = guest.keys
    local_volumes = transaction.storages.local_volumes(machine.disks)
    replica_nodes = await tree.read_replica_nodes(host.cluster, vmid)

    added = [key for key, volume in local_volumes.items() if str(volume) != volume_of(old_keys.get(key, ""))]
    if added and has_ha and not replica_nodes:
        text = f"VM {vmid} is an HA guest, and {added[0]} would be neither on shared storage nor replicated"
        raise Conflict(text, f"choose shared storage, or first run `clusterctl ha remove {vmid}`")

    if replica_nodes and host.running(vmid):
        with suppress(ConfigRefused):
            old_disks = parse_machine(vmid, guest.text).disks
            if local_volumes != transaction.storages.local_volumes(old_disks):
                await transaction.activity.warn("replication stops until the VM is shut down and started")


async def _create_volume(transaction: VolumeTransaction, key: str, value: str, file_size: int | None) -> str:
    """Create and fill the volume for a value such as `local:32,ssd=1`. Return the value for the VM's file.

    file_size: the size in bytes of the file from which the caller fills the volume, or None.
    """
    host = transaction.host
    activity = transaction.activity
    properties = split_properties(value, "file")
    storage, _, size_text = volume_of(value).partition(":")
    size = editing.parse_size(size_text)

    with ExitStack() as opened:
        source = None
        content_size = file_size or 0
        if "import-from" in properties and file_size is None:
            source_volume = await _find_source(transaction, properties["import-from"])
            locks = await _may_be_written(host, source_volume)
            helper = f"{activity.vmid}-from"
            examine = partial(image_import.examine_volume, host.paths, source_volume, helper, opened, locks=locks)
            source = await activity.run("reading the image", examine)
            content_size = source.size

        needed = (content_size + _MIB - 1) // _MIB * _MIB
        if 0 < size < needed:
            raise UsageError(f"{key}: the image needs a disk of {format_size(needed)}", "use the size 0")

        # The EFI variables and the TPM's state have a fixed size and format, whatever the user has asked for.
        state_disk = None
        image_format = properties.get("format", "qcow2")
        if key in STATE_DISKS:
            state_disk = parse_disk(key, editing.with_volume(value, "new:volume"))
            size = state_disk.window or _TPM_SIZE
            image_format = "raw"

        size = max(needed, size)
        volume = await transaction.create(storage, size, image_format)

        call = activity.caller.call
        if source is not None:
            await activity.run("importing", partial(image_import.write_image, host.paths, source, volume, size))
        elif file_size is not None and call:
            await call.send("fill", key=key, volume=str(volume), size=size)
            await activity.wait_for(call, "filled")
        elif state_disk is not None:
            await _write_initial_state(host, state_disk, volume, size)

    await activity.step(f"created {volume}: {format_size(size)}")
    if UNUSED_KEY.fullmatch(key):
        return str(volume)
    return editing.with_volume(value, volume, size=editing.size_property(size))


async def _write_initial_state(host: Host, disk: Disk, volume: Volume, size: int) -> None:
    """Fill a new volume with the firmware's default EFI variables, or with `size` zero bytes for a TPM."""
    if disk.key == EFI_DISK:
        firmware = Firmware(is_large=disk.version == "4m", has_smm=False, has_keys=disk.has_keys)
        content = await asyncio.to_thread(media.read_variables, firmware)
    else:
        content = bytes(size)
    await asyncio.to_thread(host.volumes.overwrite, volume, content)


async def _may_be_written(host: Host, volume: Volume) -> bool:
    """Return True unless a volume belongs to a template or, like an ISO image, to no VM."""
    if not volume.owner:
        return False
    owner = await tree.find_guest(host.cluster, volume.owner)
    return owner is None or not is_set(owner.keys, "template")


async def _find_source(transaction: VolumeTransaction, name: str) -> Volume:
    """Return the volume that `import-from` names. Raises Conflict if its owner could write to it during the import."""
    volume = transaction.storages.importable(name)
    reports = await read_reports(transaction.host.cluster)
    for report in reports.values():
        owner = report.guests.get(volume.owner, GuestState())
        if owner.state != "stopped":
            hint = f"shut it down, or import from a copy: clusterctl guest clone {volume.owner}"
            raise Conflict(f"{volume} cannot be imported while VM {volume.owner} is running", hint)
    return volume


def _keep_detached(transaction: VolumeTransaction, old_keys: Mapping[str, str], changes: dict[str, str | None]) -> None:
    """Extend `changes`: a volume that gets attached loses its key `unusedN`, and one that gets detached gains one."""
    new_keys = {**old_keys, **changes}
    volume_names = {key: volume_of(value) for key, value in new_keys.items() if value}

    attached = {name for key, name in volume_names.items() if VOLUME_KEY.fullmatch(key)}
    for key, name in volume_names.items():
        if UNUSED_KEY.fullmatch(key) and name in attached:
            changes[key] = None

    for key in list(changes):
        if not VOLUME_KEY.fullmatch(key) or key not in old_keys:
            continue
        name = volume_of(old_keys[key])
        is_still_listed = name in volume_names.values()
        is_own_disk = f"-{transaction.guest.vmid}-" in name and not re.search("cloudinit|:iso/", name)
        if is_own_disk and not is_still_listed:
            unused_key = editing.free_unused_key({*old_keys, *changes})
            changes[unused_key] = name


def _find_removed_volumes(
    transaction: VolumeTransaction, old_keys: Mapping[str, str], changes: Settings
) -> list[Volume]:
    """Return the VM's own volumes whose key `unusedN` is removed."""
    removed = []
    for key, value in changes.items():
        if value is None and UNUSED_KEY.fullmatch(key) and key in old_keys:
            volume = transaction.storages.volume(old_keys[key])
            if volume.owner == transaction.guest.vmid:
                removed.append(volume)
    return removed


async def _warn_if_unbootable(transaction: VolumeTransaction, text: str, settings: Settings) -> None:
    """Warn if a new boot order names missing devices, or if this node could not start the configuration `text`."""
    activity = transaction.activity
    machine = parse_machine(transaction.guest.vmid, text)

    if "boot" in settings or "bootdisk" in settings:
        keys = read_keys(text)
        missing = [device for device in machine.boot if device not in keys]
        if missing:
            await activity.warn(f"the VM cannot boot from {', '.join(missing)[:80]}: it has no such device")

    try:
        await asyncio.to_thread(check_machine, transaction.host, machine, transaction.storages)
    except ClientError as error:
        hint = f" ({error.hint})" if error.hint else ""
        await activity.warn(f"the VM cannot start yet: {error.message}{hint}")


async def _eject(vmid: int, instance: Instance, keys: Mapping[str, str]) -> None:
    """Eject the images from those CD/DVD drives of a running VM that `keys` sets to `none`."""
    for disk in parse_machine(vmid, instance.text).disks:
        is_loaded_drive = disk.cdrom and (disk.volume or disk.seed)
        if is_loaded_drive and volume_of(keys.get(disk.key, "")) == "none":
            await instance.execute("eject", {"id": f"disk-{disk.key}", "force": True})
            await instance.attempt("blockdev-del", {"node-name": disk.key})
            instance.amend(editing.edit_text(instance.text, {disk.key: keys[disk.key]}))
