"""Parses the disks and network interfaces in a VM's configuration file. Source: qm.conf(5) of Proxmox VE."""

from __future__ import annotations

import re
from dataclasses import dataclass

from guests.config.syntax import parse_flag, parse_number, refuse_others, require_match, split_properties

DISK_KEY = re.compile(r"(scsi)([12]?\d|30)|(virtio|sata)([0-5])|(ide)([0-3])", re.ASCII)
EFI_DISK = "efidisk0"
TPM_DISK = "tpmstate0"
VOLUME_KEY = re.compile(rf"{DISK_KEY.pattern}|{EFI_DISK}|{TPM_DISK}", re.ASCII)
"""The keys of disks and CD/DVD drives, and of the small volumes that keep the EFI variables and the TPM's state."""
NIC_KEY = re.compile(r"net([0-5])")
NIC_MODELS = {"virtio": "virtio-net-pci", **{name: name for name in ("e1000", "e1000e", "rtl8139", "vmxnet3")}}
"""The name in the file -> QEMU's device."""
_CACHES = {
    "none": (True, True),
    "directsync": (True, False),
    "writethrough": (False, False),
    "writeback": (False, True),
    "unsafe": (False, True),  # a migration relies on flushes, so they are never skipped
}
"""Mode -> (bypasses the host's cache, the guest sees a write cache)."""
_DISK_NOTES = ("size", "format", "ms-cert")
_DISK_TUNING = re.compile(r"iothread|aio|queues|replicate|detect_zeroes|(m?bps|iops)\w*")
_SEED = re.compile(r"([\w.-]+:)?(\d+/)?(vm-\d+-)?cloudinit(\.\w+)?")
_VARIABLES = {"2m": 128 << 10, "4m": 528 << 10}
"""The value of efitype -> the size of the EFI variables in bytes."""
_NIC_TUNING = ("firewall", "queues", "rate")


@dataclass(frozen=True, slots=True)
class Disk:
    """A disk, a CD/DVD drive, or the volume for the EFI variables or the TPM's state.

    key:      the configuration key, such as scsi0. It consists of `bus` and `index`.
    volume:   `STORAGE:NAME`; "" for a CD/DVD drive that is empty or has the seed.
    seed:     True for the CD/DVD drive with the seed for cloud-init, which is built at each start.
    direct:   True if reads and writes bypass the host's cache.
    backup:   False if backups omit it.
    version:  the value of `efitype`, or the TPM's version; otherwise "".
    has_keys: True if new EFI variables contain Microsoft's keys for Secure Boot.
    ignored:  the properties that are set but have no effect.
    """

    key: str
    bus: str
    index: int
    volume: str
    cdrom: bool
    direct: bool
    write_cache: bool
    discard: bool
    ssd: bool
    read_only: bool
    serial: str
    seed: bool
    iothread: bool
    backup: bool
    version: str
    has_keys: bool
    ignored: tuple[str, ...]

    @property
    def window(self) -> int:
        """The number of bytes at the start of the volume that the guest sees; 0 for all."""
        return _VARIABLES.get(self.version, 0)


@dataclass(frozen=True, slots=True)
class Nic:
    """A network interface.

    tag, mtu: 0 if not set. An MTU of 1 stands for that of the bridge.
    ignored:  the properties that are not applied.
    """

    key: str
    index: int
    model: str
    mac: str
    bridge: str
    tag: int
    mtu: int
    ignored: tuple[str, ...]


def parse_disk(key: str, text: str) -> Disk:
    """Parse a line whose key matches VOLUME_KEY. Raises ValueError."""
    bus = key.rstrip("0123456789")
    given = split_properties(text, "file")
    volume = given.pop("file", "") or given.pop("volume", "")
    seed = bool(_SEED.fullmatch(volume))
    cdrom = require_match("cdrom|disk", given.pop("media", "disk")) == "cdrom" or seed
    if cdrom and bus not in ("ide", "sata", "scsi"):
        raise ValueError("a CD/DVD drive needs the bus ide, sata or scsi")
    if not re.fullmatch(r"[A-Za-z][\w.-]*:\S+", volume) and not (cdrom and volume == "none") and not seed:
        raise ValueError(f"{volume[:80]!r} is not a volume of a storage, such as local:100/vm-100-disk-0.qcow2")
    direct, write_cache = _CACHES[require_match("|".join(_CACHES), given.pop("cache", "none"))]
    version = ""
    if key == EFI_DISK:
        version = require_match("2m|4m", given.pop("efitype", "2m"))
    elif key == TPM_DISK:
        version = require_match(r"v1\.2|v2\.0", given.pop("version", "v1.2"))
    disk = Disk(
        key=key,
        bus=bus,
        index=int(key.removeprefix(bus)),
        volume="" if volume == "none" or seed else volume,
        cdrom=cdrom,
        direct=direct and not cdrom,
        write_cache=write_cache,
        discard=require_match("on|ignore", given.pop("discard", "ignore")) == "on",
        ssd=parse_flag(given.pop("ssd", "0")),
        read_only=parse_flag(given.pop("ro", "0")) or cdrom,
        serial=require_match(r"[\w.-]{0,20}", given.pop("serial", "")),
        seed=seed,
        iothread=bus in ("virtio", "scsi") and parse_flag(given.pop("iothread", "0")),
        backup=parse_flag(given.pop("backup", "1")),
        version=version,
        has_keys=key == EFI_DISK and parse_flag(given.pop("pre-enrolled-keys", "0")),
        ignored=tuple(name for name in given if _DISK_TUNING.fullmatch(name)),
    )
    refuse_others(given, (*disk.ignored, *_DISK_NOTES))
    return disk


def parse_nic(key: str, text: str) -> Nic:
    """Parse a line whose key matches NIC_KEY. Raises ValueError."""
    given = split_properties(text, "model")
    for model in NIC_MODELS.keys() & given.keys():
        given |= {"model": model, "macaddr": given.pop(model)}
    if "macaddr" not in given or "bridge" not in given:
        raise ValueError(f"expected MODEL=MAC,bridge=NAME, with one of the models {', '.join(NIC_MODELS)}")
    nic = Nic(
        key=key,
        index=int(key.removeprefix("net")),
        model=require_match("|".join(NIC_MODELS), given.pop("model", "")),
        mac=require_match(r"([0-9A-Fa-f]{2}:){5}[0-9A-Fa-f]{2}", given.pop("macaddr")),
        bridge=require_match(r"\w[\w.-]{0,14}", given.pop("bridge")),
        tag=parse_number(given.pop("tag"), 1, 4094) if "tag" in given else 0,
        mtu=parse_number(given.pop("mtu"), 1, 65520) if "mtu" in given else 0,
        ignored=tuple(name for name in _NIC_TUNING if given.get(name, "0") != "0"),
    )
    refuse_others(given, _NIC_TUNING)
    return nic
