"""Adds what a user may omit from a setting, and checks settings as far as that needs no cluster. No I/O."""

from __future__ import annotations

import re
import uuid
from collections.abc import Callable, Mapping
from typing import NamedTuple

from clusterd.client import ConfigRefused
from guests.config import editing, password
from guests.config.devices import EFI_DISK, NIC_KEY, TPM_DISK, VOLUME_KEY
from guests.config.editing import UNUSED_KEY, volume_of
from guests.config.machine import parse_machine
from guests.config.syntax import parse_flag, require_match, split_properties

STATE_DISKS = {EFI_DISK: {"efitype": "4m"}, TPM_DISK: {"version": "v2.0"}}
"""The keys of the disks for the EFI variables and the TPM's state, with the default properties of new volumes."""
_NEW_VOLUME = re.compile(r"([A-Za-z][\w.-]*):([\d.]+[KMGT]?)", re.ASCII)
"""Matches a request for a new volume, such as `local:32G`."""


class Target(NamedTuple):
    """The VM whose settings are completed.

    old_keys:     its present settings.
    mac_prefix:   the first bytes of new MAC addresses.
    is_directory: returns True if the storage with this name is a directory. It may raise ConfigRefused.
    """

    vmid: int
    old_keys: Mapping[str, str]
    mac_prefix: bytes
    is_directory: Callable[[str], bool]


def asks_for_volume(key: str, value: str) -> bool:
    """Return True for a setting such as `scsi0=local:32`."""
    names_volume = VOLUME_KEY.fullmatch(key) or UNUSED_KEY.fullmatch(key)
    return bool(names_volume and _NEW_VOLUME.fullmatch(volume_of(value)))


def complete_value(target: Target, key: str, value: str) -> str:
    """Add what a user may omit from a value. Raises ValueError."""
    if key == "lock":
        raise ValueError("a lock can only be set by the program that works on the VM")
    if key == password.ID_KEY:
        raise ValueError(f"this key is set automatically; set {password.KEY} instead")
    if key in ("onboot", "protection", "template"):
        parse_flag(value)  # in a file, an invalid value would silently count as off

    if NIC_KEY.fullmatch(key) and not editing.address_of(value):
        old_address = editing.address_of(target.old_keys.get(key, ""))
        address = old_address or editing.new_address(target.mac_prefix)
        return editing.with_address(value, address)
    if key == "vmgenid" and value == "1":
        return str(uuid.uuid4())
    if VOLUME_KEY.fullmatch(key) or key.startswith("unused"):
        return _complete_disk(target, key, value)
    return value


def check_setting(key: str, value: str) -> None:
    """Raise ValueError for a setting that no VM can have, in any cluster. The message names the key."""
    if key == "vcpus":  # it depends on other keys
        return
    if key.startswith("unused") and not value:
        raise ValueError(f"{key[:40]}: expected a volume; to destroy the volume, delete the key")

    any_vm = Target(100, {}, b"\2", lambda _: True)
    real_key = "unused0" if key == "unused" else key
    try:
        completed = complete_value(any_vm, real_key, value) if value else value
        if asks_for_volume(real_key, completed):
            completed = editing.with_volume(completed, "new:vm-100-disk-0")
        text = editing.edit_text("", {real_key: completed})
    except ValueError as error:
        raise ValueError(f"{key[:40]}: {error}") from None

    try:
        parse_machine(any_vm.vmid, text, doing="change")
    except ConfigRefused as error:
        raise ValueError(error.message.partition(": ")[2]) from None  # without the VM's ID


def _complete_disk(target: Target, key: str, value: str) -> str:
    """Add what a user may omit from the value of a disk or a CD/DVD drive. Raises ValueError."""
    properties = split_properties(value, "file")
    storage, _, name = volume_of(value).partition(":")

    if name == "cloudinit":
        seed = editing.seed_volume(storage, target.is_directory(storage), target.vmid)
        return f"{seed},media=cdrom"

    if _NEW_VOLUME.fullmatch(volume_of(value)):
        require_match("raw|qcow2", properties.get("format", "raw"))
        size = editing.parse_size(name)
        if not size and key not in STATE_DISKS and "import-from" not in properties:
            raise ValueError("a new disk needs a size, or import-from")
        defaults = STATE_DISKS.get(key, {})
        missing = [f"{option}={default}" for option, default in defaults.items() if option not in properties]
        return ",".join([value, *missing])

    looks_like_cdrom = value == "none" or name.endswith(".iso")
    if looks_like_cdrom and "media" not in properties:
        return f"{value},media=cdrom"
    return value
