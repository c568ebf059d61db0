"""Interprets a guest's configuration file as the hardware of a virtual machine. Source: qm.conf(5) of Proxmox VE.

Keys such as `description` have no effect on a running guest, and are ignored. Keys such as `cpuunits` only affect
performance, and are reported as not applied. Any other unsupported key would change the guest's hardware, so it causes
an error that names the key.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

from clusterd.client import ConfigRefused
from guests.config.devices import CARD_KEY, DISK_KEY, Card, Disk, parse_card, parse_disk
from guests.config.guest_file import DEFAULT_MEMORY, parse_memory, read_keys
from guests.config.syntax import parse_flag, parse_number, require_match, split_properties

Value = TypeVar("Value")
DEFAULT_DOWN = 180
"""Seconds that a guest gets to shut down."""
NAME = r"[A-Za-z0-9][A-Za-z0-9.-]{0,127}"
CONTROLLERS = {
    "virtio-scsi-pci": "virtio-scsi-pci",
    "virtio-scsi-single": "virtio-scsi-pci",
    "lsi": "lsi53c895a",
    "lsi53c810": "lsi53c810",
    "megasas": "megasas",
    "pvscsi": "pvscsi",
}
"""The value of scsihw -> QEMU's device."""
_NOTES = re.compile(r"description|tags|meta|parent|onboot|protection|template|lock|hotplug|tablet|unused\d+")
_TUNING = re.compile(r"cpuunits|cpulimit|affinity|shares|keyboard|migrate_speed|migrate_downtime")
_UUID = r"[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}"
_LEVEL_2 = ("+popcnt", "+pni", "+sse4.1", "+sse4.2", "+ssse3")
_LEVEL_3 = (*_LEVEL_2, "+aes", "+avx", "+avx2", "+bmi1", "+bmi2", "+f16c", "+fma", "+abm", "+movbe", "+xsave")
_LEVELS = {
    "x86-64-v2": _LEVEL_2,
    "x86-64-v2-AES": (*_LEVEL_2, "+aes"),
    "x86-64-v3": _LEVEL_3,
    "x86-64-v4": (*_LEVEL_3, "+avx512f", "+avx512bw", "+avx512cd", "+avx512dq", "+avx512vl"),
}
"""Proxmox VE's own processor types: QEMU's qemu64 with these features. Source: the x86-64 psABI, section 3.1.1."""


class Startup(NamedTuple):
    """A guest's `startup` setting.

    order: the position in the start-up order, lowest first. With None, the guest starts after all others.
    up:    seconds to wait before starting the next guest.
    down:  seconds to wait for the guest to shut down.
    """

    order: int | None = None
    up: int = 0
    down: int = DEFAULT_DOWN


@dataclass(frozen=True, slots=True)
class Machine:
    """The hardware of a guest.

    memory:   MiB.
    cpu:      QEMU's model, followed by features such as `+aes`.
    chipset:  QEMU's machine type.
    boot:     the keys of the devices to boot from, in order.
    smbios:   the fields of the system's SMBIOS table.
    serials:  the numbers of the serial ports.
    ignored:  the keys and properties that are not applied.
    """

    vmid: int
    name: str
    memory: int
    sockets: int
    cores: int
    numa: bool
    cpu: tuple[str, ...]
    chipset: str
    kvm: bool
    acpi: bool
    windows: bool
    localtime: bool
    graphics: bool
    balloon: bool
    agent: bool
    controller: str
    disks: tuple[Disk, ...]
    cards: tuple[Card, ...]
    serials: tuple[int, ...]
    boot: tuple[str, ...]
    smbios: dict[str, str]
    vmgenid: str
    startup: Startup
    ignored: tuple[str, ...]


class _Reader:
    """Parses the values in one guest configuration file, and collects the errors."""

    def __init__(self, text: str) -> None:
        self.left = read_keys(text)
        self.problems: list[str] = []

    def read(self, key: str, convert: Callable[[str], Value], default: str) -> Value:
        """Return a key's value, or the default if it is missing or invalid."""
        try:
            return convert(self.left.pop(key, default))
        except ValueError as error:
            self.problems.append(f"{key}: {error}")
            return convert(default)

    def read_all(self, pattern: re.Pattern[str], convert: Callable[[str, str], Value]) -> tuple[Value, ...]:
        """Return the converted values of all keys that match `pattern`. Invalid values are recorded as errors."""
        found = []
        for key in sorted(filter(pattern.fullmatch, self.left), key=lambda key: (len(key), key)):
            try:
                found.append(convert(key, self.left.pop(key)))
            except ValueError as error:
                self.problems.append(f"{key}: {error}")
        return tuple(found)


def parse_machine(vmid: int, text: str, *, is_new: bool = False) -> Machine:
    """Return the hardware that a guest's configuration file describes.

    is_new: True if the file does not exist yet, so that an error must not refer to it.
    Raises ConfigRefused if any keys are invalid or unsupported. The message lists them.
    """
    reader = _Reader(text)
    read = reader.read
    disks, cards = reader.read_all(DISK_KEY, parse_disk), reader.read_all(CARD_KEY, parse_card)
    windows = read("ostype", str, "other").startswith("w")
    sockets, cores = read("sockets", _count, "1"), read("cores", _count, "1")
    read("vcpus", lambda text: require_match(str(sockets * cores), text), str(sockets * cores))
    read("bios", lambda text: require_match("seabios", text), "seabios")
    read("arch", lambda text: require_match("x86_64", text), "x86_64")
    boot_disk = read("bootdisk", str, "")
    machine = Machine(
        vmid=vmid,
        name=read("name", lambda text: require_match(NAME, text), f"vm{vmid}"),
        memory=read("memory", parse_memory, str(DEFAULT_MEMORY)),
        sockets=sockets,
        cores=cores,
        numa=read("numa", parse_flag, "0"),
        cpu=read("cpu", _parse_cpu, "kvm64"),
        chipset=read("machine", _parse_chipset, "pc"),
        kvm=read("kvm", parse_flag, "1"),
        acpi=read("acpi", parse_flag, "1"),
        windows=windows,
        localtime=read("localtime", parse_flag, str(int(windows))),
        graphics=not read("vga", lambda text: split_properties(text, "type").get("type", ""), "").startswith(
            ("none", "serial")
        ),
        balloon=read("balloon", str, "") != "0",
        agent=read("agent", lambda text: parse_flag(split_properties(text, "enabled").get("enabled", "0")), "0"),
        controller=CONTROLLERS[read("scsihw", lambda text: require_match("|".join(CONTROLLERS), text), "lsi")],
        disks=disks,
        cards=cards,
        serials=reader.read_all(re.compile("serial[0-3]"), _parse_serial),
        boot=read("boot", lambda text: _parse_boot(text, boot_disk, disks, cards), "cdn"),
        smbios=read("smbios1", _parse_smbios, ""),
        vmgenid=read("vmgenid", lambda text: "" if text in ("0", "1") else require_match(_UUID, text), "0"),
        startup=read("startup", parse_startup, ""),
        ignored=(
            *filter(_TUNING.fullmatch, reader.left),
            *(f"{name} of {disk.key}" for disk in disks for name in disk.ignored),
            *(f"{name} of {card.key}" for card in cards for name in card.ignored),
        ),
    )
    unknown = [key for key in reader.left if not _NOTES.fullmatch(key) and not _TUNING.fullmatch(key)]
    if problems := [*reader.problems, *(f"{key[:40]}: this key is not supported" for key in unknown)]:
        listed = "; ".join(problems[:10])
        if is_new:
            raise ConfigRefused(f"cannot create guest {vmid}: {listed}", "see `clusterctl guest create --help`")
        raise ConfigRefused(f"{vmid}.conf: {listed}", "change or remove these lines")
    return machine


def parse_startup(text: str) -> Startup:
    """Parse the value of the key `startup`. Raises ValueError."""
    given = {name: parse_number(value, 0, 1 << 31) for name, value in split_properties(text, "order").items()}
    return Startup(given.get("order"), given.get("up", 0), given.get("down", DEFAULT_DOWN))


def _count(text: str) -> int:
    return parse_number(text, 1, 1024)


def _parse_cpu(text: str) -> tuple[str, ...]:
    given = split_properties(text, "cputype")
    model = require_match(r"(?!custom-)\w[\w.-]*", given.pop("cputype", "kvm64"))
    flags = [require_match(r"[+-]\w[\w.-]*", flag) for flag in given.pop("flags", "").split(";") if flag]
    if given:
        raise ValueError(f"the property {next(iter(given))[:40]} is not supported")
    return ("qemu64", *_LEVELS[model], *flags) if model in _LEVELS else (model, *flags)


def _parse_chipset(text: str) -> str:
    """Return the machine type without Proxmox VE's suffix, such as `+pve1`."""
    name = require_match(r"(type=)?(pc|q35|pc-(i440fx|q35)-\d+\.\d+)(\+pve\d+)?", text)
    return name.removeprefix("type=").partition("+")[0]


def _parse_serial(key: str, text: str) -> int:
    require_match("socket", text)
    return int(key[-1])


def _parse_boot(text: str, boot_disk: str, disks: tuple[Disk, ...], cards: tuple[Card, ...]) -> tuple[str, ...]:
    """Parse `order=scsi0;net0`, or the older letters: c for the boot disk, d for CD drives, n for the network."""
    given = split_properties(text, "legacy")
    if "order" in given:
        return tuple(dict.fromkeys(given["order"].split(";")))
    kinds = {
        "c": [boot_disk] if boot_disk else [disk.key for disk in disks if not disk.cdrom][:1],
        "d": [disk.key for disk in disks if disk.cdrom],
        "n": [card.key for card in cards],
    }
    letters = require_match("[acdn]{0,4}", given.get("legacy", ""))
    return tuple(dict.fromkeys(key for letter in letters for key in kinds.get(letter, ())))


def _parse_smbios(text: str) -> dict[str, str]:
    given = split_properties(text)
    encoded = parse_flag(given.pop("base64", "0"))
    fields = {}
    for name, value in given.items():
        require_match("uuid|manufacturer|product|version|serial|sku|family", name)
        plain = base64.b64decode(value, validate=True).decode() if encoded and name != "uuid" else value
        fields[name] = require_match(_UUID if name == "uuid" else r"[ -~]{0,512}", plain)
    return fields
