"""Changes the text of a guest's file, and derives the file of a clone or a restored guest. No I/O."""

from __future__ import annotations

import os
import re
import uuid
from collections.abc import Collection, Mapping, Sequence
from itertools import count

from guests.config.devices import NIC_KEY, NIC_MODELS, VOLUME_KEY, parse_disk
from guests.config.guest_file import read_keys
from guests.config.syntax import split_properties

UNUSED_KEY = re.compile(r"unused\d{1,3}", re.ASCII)
MAX_SIZE = 1 << 50  # bytes
_UNITS = {"K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
_ADDRESS = re.compile(r"(?<==)(?:[0-9A-F]{2}:){5}[0-9A-F]{2}")
_NOT_COPIED = re.compile(r"unused\d+|lock|parent|cipassword-id")
_AT_ONCE = re.compile(rf"{UNUSED_KEY.pattern}|description|tags|meta|parent|onboot|protection|lock|startup")


def edit_text(text: str, changes: Mapping[str, str | None]) -> str:
    """Return a guest's file with other values; None removes a key. Comments and snapshots stay as they are.

    Raises ValueError if a key or a value could not be read back.
    """
    for key, value in changes.items():
        if value is not None and not (re.fullmatch(r"[a-z][\w-]{0,30}", key) and value.isprintable()):
            raise ValueError(f"{key[:40]!r} is not a key, or its value has a line break")
    lines = text.splitlines()
    end = next((number for number, line in enumerate(lines) if line.strip().startswith("[")), len(lines))
    comments = [line for line in lines[:end] if line.strip().startswith("#")]
    keys = sorted((key, value) for key, value in {**read_keys(text), **changes}.items() if value is not None)
    sections = ["", *lines[end:]] if lines[end:] else []
    return "\n".join([*comments, *(f"{key}: {value}".strip() for key, value in keys), *sections]) + "\n"


def find_pending(running: str, text: str) -> list[str]:
    """Return the keys whose values in a guest's file take effect only at its next start."""
    old = read_keys(running)
    new = read_keys(text)
    return sorted(
        key for key in old.keys() | new.keys() if old.get(key) != new.get(key) and not _AT_ONCE.fullmatch(key)
    )


def parse_size(text: str) -> int:
    """Convert a size such as `32G` or `1.5T` to bytes, rounded up to whole MiB. The default unit is GiB.

    Raises ValueError.
    """
    match = re.fullmatch(r"(\d{1,16}(?:\.\d{1,6})?)([KMGT]?)", text, re.ASCII)
    size = int(float(match[1]) * _UNITS[match[2] or "G"]) if match else None
    if size is None or size > MAX_SIZE:
        raise ValueError(f"expected a size such as 32G or 512M, not {text[:40]!r}")
    return -(-size >> 20) << 20


def size_property(size: int) -> str:
    """Format a number of bytes for the property `size`."""
    return next((f"{size // unit}{name}" for name, unit in reversed(_UNITS.items()) if size % unit == 0), str(size))


def volume_of(value: str) -> str:
    """Return the volume in the value of a disk's key, even if the other properties are invalid."""
    named = re.search(r"(?:^|,)(?:file|volume)=([^,]*)", value)
    return named[1] if named else value.partition(",")[0]


def with_volume(value: str, volume: object, **more: str) -> str:
    """Return the value of a disk's key with another volume, and with `more` properties. Raises ValueError."""
    given = split_properties(value, "file") | more
    kept = sorted(item for item in given.items() if item[0] not in ("file", "volume", "format", "import-from"))
    return ",".join([str(volume), *map("=".join, kept)])


def address_of(value: str) -> str:
    """Return the MAC address in the value of a network interface's key, or ""."""
    found = _ADDRESS.search(value.upper())
    return found[0] if found else ""


def with_address(value: str, address: str) -> str:
    """Return the value of a network interface's key with a MAC address. Raises ValueError."""
    given = split_properties(value, "model")
    model = next((name for name in NIC_MODELS if name in given), given.get("model", "virtio"))
    others = (item for item in given.items() if item[0] not in (model, "model", "macaddr"))
    return ",".join([f"{model}={address}", *map("=".join, others)])


def new_address(prefix: bytes) -> str:
    return (prefix + os.urandom(6))[:6].hex(":").upper()


def free_unused_key(taken: Collection[str]) -> str:
    return next(key for number in count() if (key := f"unused{number}") not in taken)


def seed_volume(storage: str, is_directory: bool, vmid: int) -> str:
    """Return the name that Proxmox VE gives the drive for cloud-init. No such volume is created."""
    return f"{storage}:{vmid}/vm-{vmid}-cloudinit.qcow2" if is_directory else f"{storage}:vm-{vmid}-cloudinit"


def list_identities(keys: Mapping[str, str]) -> set[str]:
    """Return the MAC addresses and the UUID of a guest, which no other guest should have."""
    interfaces = ",".join(value for key, value in keys.items() if NIC_KEY.fullmatch(key))
    addresses = _ADDRESS.findall(interfaces.upper())  # all of them: in a forged line, the first may be a decoy
    return {*addresses, *re.findall(r"uuid=([\w-]+)", keys.get("smbios1", "").lower())}


def describe_new(keys: Mapping[str, str], disks: Sequence[str], cdrom: str, nics: Sequence[str]) -> dict[str, str]:
    """Return the settings for `guest create`. The VM boots from its first disk, or from the ISO image if that fails.

    disks: such as `local:32G`.
    cdrom: the volume of an ISO image, or "".
    nics:  the properties of each network interface, except its model.
    """
    settings = {"ostype": "l26", "scsihw": "virtio-scsi-pci", "serial0": "socket", "vga": "std"}
    settings |= {f"scsi{index}": f"{disk},discard=on" for index, disk in enumerate(disks)}
    if cdrom:
        settings["ide2"] = f"{cdrom},media=cdrom"
    settings |= {f"net{index}": f"virtio,{nic}" for index, nic in enumerate(nics)}

    order = []
    if disks:
        order.append("scsi0")
    if cdrom:
        order.append("ide2")
    settings["boot"] = f"order={';'.join(order)}" if order else "cdn"  # whatever it gets later: disk, CD/DVD, network
    return {**settings, **keys}


def derive_keys(
    keys: Mapping[str, str], vmid: int, volumes: Mapping[str, object], mac_prefix: bytes | None
) -> dict[str, str]:
    """Return the keys for a clone or a restored guest. The original file must be valid.

    volumes:    the new volume of each disk. The other disks are omitted, but CD/DVD drives stay.
    mac_prefix: the prefix of new MAC addresses, or None to keep the addresses and the UUID.
    """
    derived = {"vmgenid": str(uuid.uuid4())} if keys.get("vmgenid", "0") != "0" else {}
    for key, value in keys.items():
        if key in volumes:
            derived[key] = with_volume(value, volumes[key])
        elif VOLUME_KEY.fullmatch(key):
            if (disk := parse_disk(key, value)).cdrom:
                derived[key] = re.sub(r"(?<=[:-])\d+(?=/|-cloudinit)", str(vmid), value) if disk.seed else value
        elif NIC_KEY.fullmatch(key) and mac_prefix is not None:
            derived[key] = with_address(value, new_address(mac_prefix))
        elif not _NOT_COPIED.fullmatch(key):
            derived.setdefault(key, value)
    if mac_prefix is not None:
        fields = split_properties(keys.get("smbios1", "")) | {"uuid": str(uuid.uuid4())}
        derived["smbios1"] = ",".join(map("=".join, fields.items()))
    return derived
