"""Changes the keys of a guest's file after checking them, and creates the volumes that they ask for."""

from __future__ import annotations

import asyncio
import re
import uuid
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from functools import partial

from clusterd.client import ClientError, ConfigRefused, Conflict, UsageError
from clusterd.text import format_size
from guests.cluster import tree
from guests.cluster.failover_nodes import find_cached_disks
from guests.cluster.overview import read_reports
from guests.cluster.reports import GuestState
from guests.config import editing
from guests.config.devices import EFI_DISK, NIC_KEY, TPM_DISK, VOLUME_KEY, parse_disk
from guests.config.editing import UNUSED_KEY, volume_of
from guests.config.guest_file import is_set, read_keys
from guests.config.machine import Firmware, Machine, parse_machine
from guests.config.storage import Volume
from guests.config.syntax import parse_flag, require_match, split_properties
from guests.qemu import image_import, media
from guests.qemu.instance import Instance
from guests.service.activity import Answer, Caller
from guests.service.host import Host
from guests.service.migration.incoming import check_machine
from guests.service.storage import volume_transaction
from guests.service.storage.linked_clones import require_no_clones
from guests.service.storage.volume_transaction import VolumeTransaction

_NEW_VOLUME = re.compile(r"([A-Za-z][\w.-]*):([\d.]+[KMGT]?)", re.ASCII)
_STATES = {EFI_DISK: {"efitype": "4m"}, TPM_DISK: {"version": "v2.0"}}
"""The default properties of new volumes for the EFI variables and the TPM."""
_TPM_SIZE = 4 << 20

Settings = Mapping[str, str | None]
"""Key -> its new value, or None to remove it. The key `unused` stands for the next free one, such as `unused0`."""


async def change(host: Host, caller: Caller, vmid: int, settings: Settings, files: dict[str, int]) -> Answer:
    """Change a guest's file. Return the keys that have changed, and those that take effect at its next start.

    A disk that is removed or replaced stays as an unused volume. Removing an unused volume destroys it.

    files: key -> size in bytes, for the new disks that the caller fills from files of its own.
    """
    async with host.occupy(vmid, "it is being changed", caller) as activity:
        guest = await host.require_own(vmid, even_if_held=True)
        await require_no_clones(host, guest, "changed")
        async with volume_transaction.changing(host, activity, guest) as transaction:
            text = await apply_settings(transaction, guest.text, settings, files, "change")
        old, new = guest.keys, read_keys(text)
        changed = {key: new.get(key) for key in sorted({*old, *new}) if old.get(key) != new.get(key)}
        if (instance := host.running(vmid)) is not None:
            await _eject(vmid, instance, {key: value for key, value in new.items() if key in settings})
        if changed:
            await host.announce(activity, f"was changed: {', '.join(changed)}")
        return {"keys": changed, "pending": editing.find_pending(instance.text, text) if instance else []}


async def apply_settings(
    transaction: VolumeTransaction, text: str, settings: Settings, files: Mapping[str, int], doing: str
) -> str:
    """Check settings, create their volumes, and commit a file. Return its text.

    text:  the file to which they apply.
    doing: see `parse_machine`.
    """
    host, vmid, old = transaction.host, transaction.guest.vmid, read_keys(text)
    changes: dict[str, str | None] = {}
    for key, value in settings.items():
        try:
            changes[editing.free_unused_key(old) if key == "unused" else key] = value and _complete(
                transaction, key, value, old
            )
        except ValueError as error:
            raise UsageError(f"{key[:40]}: {error}", "see `clusterctl guest set --help`") from None
    sizes = {editing.free_unused_key(old) if key == "unused" else key: size for key, size in files.items()}
    new = {key: value for key, value in changes.items() if value and _asks_for_volume(key, value)}
    for number, (key, value) in enumerate(new.items(), 1000):  # the checks come first, with provisional names
        changes[key] = editing.with_volume(
            value, transaction.storages.new_volume(volume_of(value).split(":")[0], vmid, number, "raw")
        )
    await _check(transaction, old, changes, _parse(vmid, text, changes, doing), new)
    for key, value in new.items():
        changes[key] = await _create_volume(transaction, key, value, sizes.get(key))
    _keep_detached(transaction, old, changes)
    text, doomed = editing.edit_text(text, changes), _find_doomed(transaction, old, changes)
    if text != editing.edit_text(transaction.guest.text, {}):
        await transaction.commit(text)
    for volume in (one for one in doomed if str(one) not in text):  # a snapshot may still need it
        await volume_transaction.remove_volume(host, volume)
        await transaction.activity.step(f"removed {volume}")
    machine = parse_machine(vmid, text)
    if settings.keys() & {"boot", "bootdisk"} and (
        absent := [one for one in machine.boot if one not in read_keys(text)]
    ):
        await transaction.activity.warn(f"the VM cannot boot from {', '.join(absent)[:80]}: it has no such device")
    try:
        await asyncio.to_thread(check_machine, host, machine, transaction.storages)
    except ClientError as error:
        await transaction.activity.warn(
            f"the VM cannot start yet: {error.message}" + (f" ({error.hint})" if error.hint else "")
        )
    return text


def _asks_for_volume(key: str, value: str) -> bool:
    return bool((VOLUME_KEY.fullmatch(key) or UNUSED_KEY.fullmatch(key)) and _NEW_VOLUME.fullmatch(volume_of(value)))


def _complete(transaction: VolumeTransaction, key: str, value: str, old: Mapping[str, str]) -> str:
    """Add what a user may omit from a value. Raises ValueError."""
    if key == "lock":
        raise ValueError("a lock can only be set by the program that works on the VM")
    if key in ("onboot", "protection", "template"):
        parse_flag(value)  # in a file, an invalid value counts as off
    if NIC_KEY.fullmatch(key) and not editing.address_of(value):
        return editing.with_address(
            value, editing.address_of(old.get(key, "")) or editing.new_address(transaction.mac_prefix)
        )
    if (key, value) == ("vmgenid", "1"):
        return str(uuid.uuid4())
    if not VOLUME_KEY.fullmatch(key) and not key.startswith("unused"):
        return value
    given, (storage, _, name) = split_properties(value, "file"), volume_of(value).partition(":")
    if name == "cloudinit":
        is_directory = transaction.storages.find(storage).kind == "dir"
        return f"{editing.seed_volume(storage, is_directory, transaction.guest.vmid)},media=cdrom"
    if _NEW_VOLUME.fullmatch(volume_of(value)):
        require_match("raw|qcow2", given.get("format", "raw"))
        if not (editing.parse_size(name) or key in _STATES or "import-from" in given):
            raise ValueError("a new disk needs a size, or import-from")
        return ",".join([value, *("=".join(one) for one in _STATES.get(key, {}).items() if one[0] not in given)])
    return f"{value},media=cdrom" if "media" not in given and (value == "none" or name.endswith(".iso")) else value


def _parse(vmid: int, text: str, changes: Settings, doing: str) -> Machine:
    try:
        return parse_machine(vmid, editing.edit_text(text, changes), doing=doing)
    except ValueError as error:
        raise UsageError(str(error)) from None


async def _check(
    transaction: VolumeTransaction, old: Mapping[str, str], changes: Settings, machine: Machine, new: Settings
) -> None:
    """Raise ClientError if valid settings would harm the guest or another one."""
    host, vmid = transaction.host, transaction.guest.vmid
    volumes, has_ha = transaction.storages.volumes(machine.disks), await tree.read_ha_settings(host.cluster, vmid)
    volumes |= {
        key: transaction.storages.volume(one)
        for key, one in changes.items()
        if one and UNUSED_KEY.fullmatch(key) and key not in new
    }
    for key, volume in volumes.items():
        if key not in changes or key in new or str(volume) == volume_of(old.get(key, "")):
            continue
        if volume.owner != vmid and (volume.owner or not ((disk := machine.disk(key)) and disk.read_only)):
            hint = f"copy it with {key}={volume.storage.name}:0,import-from={volume}"
            raise ConfigRefused(f"{key}: the volume {volume} does not belong to VM {vmid}", hint)
        await asyncio.to_thread(host.volumes.activate, volume)
    if has_ha and (obstacles := find_cached_disks(machine, volumes)):
        raise ConfigRefused(f"VM {vmid} is an HA guest, so {'; '.join(obstacles)}")
    if is_set({"template": changes.get("template") or "0"}, "template") and (has_ha or host.running(vmid)):
        words = "ha remove" if has_ha else "guest shutdown"
        raise Conflict("a template cannot be running or be an HA guest", f"first run `clusterctl {words} {vmid}`")
    instance = host.running(vmid)
    for key in (key for key in changes if UNUSED_KEY.fullmatch(key) and key in old):
        if instance and f":{old[key].partition(':')[2]}" in instance.text:  # its storage may have been renamed
            raise Conflict(f"{key}: the VM uses that volume until its next start", "shut it down first")
        await tree.require_released(host.cluster, vmid)
    await _check_standby(transaction, machine, bool(has_ha))


async def _check_standby(transaction: VolumeTransaction, machine: Machine, has_ha: bool) -> None:
    """Raise Conflict, or warn, if other local disks would keep other nodes from taking a guest over."""
    host, vmid, old = transaction.host, transaction.guest.vmid, transaction.guest.keys
    local, replica_nodes = (
        transaction.storages.local_volumes(machine.disks),
        await tree.read_replica_nodes(host.cluster, vmid),
    )
    added = [key for key, volume in local.items() if str(volume) != volume_of(old.get(key, ""))]
    if added and has_ha and not replica_nodes:
        text = f"VM {vmid} is an HA guest, and {added[0]} would be neither on shared storage nor replicated"
        raise Conflict(text, f"choose shared storage, or first run `clusterctl ha remove {vmid}`")
    if replica_nodes and host.running(vmid):
        with suppress(ConfigRefused):
            if local != transaction.storages.local_volumes(parse_machine(vmid, transaction.guest.text).disks):
                await transaction.activity.warn("replication stops until the VM is shut down and started")


async def _create_volume(transaction: VolumeTransaction, key: str, value: str, file_size: int | None) -> str:
    """Create and fill the volume for a value such as `local:32,ssd=1`. Return the value for the guest's file."""
    host, activity, given = transaction.host, transaction.activity, split_properties(value, "file")
    storage, _, wanted = volume_of(value).partition(":")
    size, source, paths = editing.parse_size(wanted), None, host.paths
    with ExitStack() as opened:
        if "import-from" in given and file_size is None:
            examine = partial(image_import.examine_volume, paths, await _find_source(transaction, given["import-from"]))
            source = await activity.run("reading the image", partial(examine, f"{activity.vmid}-from", opened))
        needed = -(-(source.size if source else file_size or 0) >> 20) << 20
        if 0 < size < needed:
            raise UsageError(f"{key}: the image needs a disk of {format_size(needed)}", "use the size 0")
        disk = parse_disk(key, editing.with_volume(value, "new:volume")) if key in _STATES else None
        size = max(needed, (disk.window or _TPM_SIZE) if disk else size)
        volume = await transaction.create(storage, size, "raw" if disk else given.get("format", "qcow2"))
        if source is not None:
            await activity.run("importing", partial(image_import.write_image, paths, source, volume, size))
        elif file_size is not None and (call := activity.caller.call):
            await call.send("fill", key=key, volume=str(volume), size=size)
            await activity.wait_for(call, "filled")
        elif disk is not None:
            firmware = Firmware(disk.version == "4m", False, disk.has_keys)
            content = await asyncio.to_thread(media.read_variables, firmware) if key == EFI_DISK else bytes(size)
            await asyncio.to_thread(host.volumes.overwrite, volume, content)
    await activity.step(f"created {volume}: {format_size(size)}")
    return (
        str(volume)
        if UNUSED_KEY.fullmatch(key)
        else editing.with_volume(value, volume, size=editing.size_property(size))
    )


async def _find_source(transaction: VolumeTransaction, name: str) -> Volume:
    """Return the volume that `import-from` names. Raises Conflict if its guest could write to it meanwhile."""
    volume, reports = transaction.storages.importable(name), (await read_reports(transaction.host.cluster)).values()
    if any(one.guests.get(volume.owner, GuestState()).state != "stopped" for one in reports):
        hint = f"shut it down, or import from a copy: clusterctl guest clone {volume.owner}"
        raise Conflict(f"{volume} cannot be imported while VM {volume.owner} is running", hint)
    return volume


def _keep_detached(transaction: VolumeTransaction, old: Mapping[str, str], changes: dict[str, str | None]) -> None:
    """Add changes that list the detached volumes as unused, and no longer list the attached ones so."""
    now = {key: volume_of(value) for key, value in {**old, **changes}.items() if value}
    attached = {name for key, name in now.items() if VOLUME_KEY.fullmatch(key)}
    changes |= {key: None for key, name in now.items() if UNUSED_KEY.fullmatch(key) and name in attached}
    for key in (key for key in list(changes) if VOLUME_KEY.fullmatch(key) and key in old):
        name = volume_of(old[key])
        if (
            name not in now.values()
            and f"-{transaction.guest.vmid}-" in name
            and not re.search("cloudinit|:iso/", name)
        ):
            changes[editing.free_unused_key({*old, *changes})] = name


def _find_doomed(transaction: VolumeTransaction, old: Mapping[str, str], changes: Settings) -> list[Volume]:
    """Return the guest's volumes whose key `unusedN` is removed."""
    keys = (key for key, value in changes.items() if value is None and UNUSED_KEY.fullmatch(key) and key in old)
    return [volume for key in keys if (volume := transaction.storages.volume(old[key])).owner == transaction.guest.vmid]


async def _eject(vmid: int, instance: Instance, keys: Mapping[str, str]) -> None:
    """Take the CDs out of a running guest's drives that are empty according to `keys`."""
    for disk in parse_machine(vmid, instance.text).disks:
        if disk.cdrom and (disk.volume or disk.seed) and volume_of(keys.get(disk.key, "")) == "none":
            await instance.execute("eject", {"id": f"disk-{disk.key}", "force": True})
            await instance.attempt("blockdev-del", {"node-name": disk.key})
            instance.amend(editing.edit_text(instance.text, {disk.key: keys[disk.key]}))
