"""Parses the disks and network cards in a guest's configuration file. Source: qm.conf(5) of Proxmox VE."""

from __future__ import annotations

import re
from dataclasses import dataclass

from guests.config.syntax import parse_flag, parse_number, require_match, split_properties

DISK_KEY = re.compile(r"(scsi)([12]?\d|30)|(virtio|sata)([0-5])|(ide)([0-3])", re.ASCII)
CARD_KEY = re.compile(r"net([0-5])")
CARD_MODELS = {"virtio": "virtio-net-pci", **{name: name for name in ("e1000", "e1000e", "rtl8139", "vmxnet3")}}
"""The name in the file -> QEMU's device."""
_CACHES = {
    "none": (True, True),
    "directsync": (True, False),
    "writethrough": (False, False),
    "writeback": (False, True),
    "unsafe": (False, True),  # a migration relies on flushes, so they are never skipped
}
"""Mode -> (bypasses the host's cache, the guest sees a write cache)."""
_DISK_NOTES = ("size", "backup", "format")
_DISK_TUNING = re.compile(r"iothread|aio|queues|replicate|detect_zeroes|(m?bps|iops)\w*")
_CARD_TUNING = ("firewall", "queues", "rate")


@dataclass(frozen=True, slots=True)
class Disk:
    """A disk or a CD drive.

    key:     the configuration key, such as scsi0. It consists of `bus` and `index`.
    volume:  `STORAGE:NAME`; "" for an empty CD drive.
    direct:  True if reads and writes bypass the host's cache.
    ignored: the properties that are set but have no effect.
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
    ignored: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Card:
    """A network card.

    tag, mtu: 0 if not set.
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
    """Parse a line whose key matches DISK_KEY. Raises ValueError."""
    bus = key.rstrip("0123456789")
    given = split_properties(text, "file")
    volume = given.pop("file", "") or given.pop("volume", "")
    cdrom = require_match("cdrom|disk", given.pop("media", "disk")) == "cdrom"
    if cdrom and bus == "virtio":
        raise ValueError("a CD drive needs the bus ide, sata or scsi")
    if "cloudinit" in volume:
        raise ValueError("cloud-init drives are not supported")
    if not re.fullmatch(r"[A-Za-z][\w.-]*:\S+", volume) and not (cdrom and volume == "none"):
        raise ValueError(f"{volume[:80]!r} is not a volume of a storage, such as local:100/vm-100-disk-0.qcow2")
    direct, write_cache = _CACHES[require_match("|".join(_CACHES), given.pop("cache", "none"))]
    disk = Disk(
        key=key,
        bus=bus,
        index=int(key.removeprefix(bus)),
        volume="" if volume == "none" else volume,
        cdrom=cdrom,
        direct=direct and not cdrom,
        write_cache=write_cache,
        discard=require_match("on|ignore", given.pop("discard", "ignore")) == "on",
        ssd=parse_flag(given.pop("ssd", "0")),
        read_only=parse_flag(given.pop("ro", "0")) or cdrom,
        serial=require_match(r"[\w.-]{0,20}", given.pop("serial", "")),
        ignored=tuple(name for name in given if _DISK_TUNING.fullmatch(name)),
    )
    _refuse_others(given, (*disk.ignored, *_DISK_NOTES))
    return disk


def parse_card(key: str, text: str) -> Card:
    """Parse a line whose key matches CARD_KEY. Raises ValueError."""
    given = split_properties(text, "model")
    for model in CARD_MODELS.keys() & given.keys():
        given |= {"model": model, "macaddr": given.pop(model)}
    if "macaddr" not in given or "bridge" not in given:
        raise ValueError(f"expected MODEL=MAC,bridge=NAME, with one of the models {', '.join(CARD_MODELS)}")
    mtu = parse_number(given.pop("mtu", "1"), 1, 65520)
    card = Card(
        key=key,
        index=int(key.removeprefix("net")),
        model=require_match("|".join(CARD_MODELS), given.pop("model", "")),
        mac=require_match(r"([0-9A-Fa-f]{2}:){5}[0-9A-Fa-f]{2}", given.pop("macaddr")),
        bridge=require_match(r"\w[\w.-]{0,14}", given.pop("bridge")),
        tag=parse_number(given.pop("tag"), 1, 4094) if "tag" in given else 0,
        mtu=0 if mtu == 1 else mtu,  # 1 stands for the bridge's
        ignored=tuple(name for name in _CARD_TUNING if given.get(name, "0") != "0"),
    )
    _refuse_others(given, _CARD_TUNING)
    return card


def _refuse_others(given: dict[str, str], accepted: tuple[str, ...]) -> None:
    if others := [name for name in given if name not in accepted]:
        raise ValueError(f"the property {others[0][:40]} is not supported")
