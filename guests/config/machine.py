"""Interprets a guest's configuration file as the hardware of a virtual machine. Source: qm.conf(5) of Proxmox VE.

Keys such as `description` have no effect on a running guest, and are ignored. Keys such as `cpuunits` only affect
performance, and are reported as not applied. Any other unsupported key would change the guest's hardware, so it causes
an error that names the key.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

from clusterd.client import ConfigRefused
from guests.config import cloud_init
from guests.config.devices import EFI_DISK, NIC_KEY, VOLUME_KEY, Disk, Nic, parse_disk, parse_nic
from guests.config.guest_file import DEFAULT_MEMORY, parse_memory, read_keys
from guests.config.syntax import parse_flag, parse_number, refuse_others, require_match, split_properties

Value = TypeVar("Value")
LEVEL = 3
"""The hardware level, which rises whenever a new version builds other hardware from the same file.

A VM keeps its level until its next start. Version 0.4.0 has level 2, the oldest that is supported.
"""
PROXMOX_CPU_LEVEL = 3
"""The first level at which a VM gets the same CPU and timers as in Proxmox VE."""
DEFAULT_DOWN = 180
"""Seconds that a guest gets to shut down."""
MAX_UP = 600
"""The most seconds by which a guest delays the start of the next one."""
MAX_DOWN = 3600
"""The most seconds that a guest gets to shut down. This is also the limit of its systemd unit."""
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
_DISPLAYS = {"std": "VGA", "cirrus": "cirrus-vga", "qxl": "qxl-vga", "vmware": "vmware-svga", "virtio": "virtio-vga"}
_NOTES = re.compile(r"description|tags|meta|parent|onboot|protection|template|lock|hotplug|unused\d+|cipassword-id")
_OUTSIDE = {
    r"hostpci\d+": "passthrough is",
    r"usb\d+": "USB devices are",
    "args": "arguments for QEMU are",
    "cicustom": "snippets for cloud-init are",
}
_TUNING = re.compile(r"cpuunits|cpulimit|affinity|shares|keyboard|migrate_speed|migrate_downtime")
_UUID = r"[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}"
_OLD_WINDOWS = {"w2k": 5, "wxp": 5, "w2k3": 5, "wvista": 6, "w2k8": 6}
_LEVEL_2 = ("+popcnt", "+pni", "+sse4.1", "+sse4.2", "+ssse3")
_LEVEL_3 = (*_LEVEL_2, "+aes", "+avx", "+avx2", "+bmi1", "+bmi2", "+f16c", "+fma", "+abm", "+movbe", "+xsave")
_LEVELS = {
    "x86-64-v2": _LEVEL_2,
    "x86-64-v2-AES": (*_LEVEL_2, "+aes"),
    "x86-64-v3": _LEVEL_3,
    "x86-64-v4": (*_LEVEL_3, "+avx512f", "+avx512bw", "+avx512cd", "+avx512dq", "+avx512vl"),
}
"""Proxmox VE's own CPU types: QEMU's qemu64 with these features. Source: the x86-64 psABI, section 3.1.1."""


class Startup(NamedTuple):
    """A guest's `startup` setting.

    order: the position in the start-up order, lowest first. With None, the guest starts after all others.
    up:    seconds to wait before starting the next guest.
    down:  seconds to wait for the guest to shut down.
    """

    order: int | None = None
    up: int = 0
    down: int = DEFAULT_DOWN


class Firmware(NamedTuple):
    """A VM's UEFI firmware.

    is_large: True for the layout with 4 MB.
    has_smm:  True if the guest OS cannot change its variables directly, which Secure Boot requires.
    has_keys: True if new variables contain Microsoft's keys.
    """

    is_large: bool
    has_smm: bool
    has_keys: bool


@dataclass(frozen=True, slots=True)
class Machine:
    """The hardware of a VM.

    memory:   MiB.
    cpu:      QEMU's model, followed by features such as `+aes`; empty for the default. See guests/qemu/cpu.py.
    chipset:  QEMU's machine type.
    firmware: None for SeaBIOS.
    display:  QEMU's graphics card, perhaps with properties; "" if the VM has no graphical console.
    rng:      the properties of the random number generator, if there is one.
    watchdog: the action when the watchdog expires; "" if there is none.
    seed:     the files for cloud-init, by name.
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
    ostype: str
    localtime: bool
    firmware: Firmware | None
    display: str
    tablet: bool
    serial_display: bool
    rng: dict[str, int] | None
    watchdog: str
    audio: str
    seed: dict[str, str] = field(repr=False)
    balloon: bool
    agent: bool
    controller: str
    disks: tuple[Disk, ...]
    nics: tuple[Nic, ...]
    serials: tuple[int, ...]
    boot: tuple[str, ...]
    smbios: dict[str, str]
    vmgenid: str
    startup: Startup
    ignored: tuple[str, ...]
    level: int = LEVEL

    @property
    def windows(self) -> int:
        """The version of Windows that `ostype` names, such as 6 for Vista, or 0 for any other system."""
        if numbered := re.fullmatch(r"win(\d{1,3})", self.ostype, re.ASCII):
            return int(numbered[1])
        return _OLD_WINDOWS.get(self.ostype, 0)

    def disk(self, key: str) -> Disk | None:
        return next((disk for disk in self.disks if disk.key == key), None)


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


def parse_machine(vmid: int, text: str, *, doing: str = "") -> Machine:
    """Return the hardware that a guest's configuration file describes.

    doing: a verb such as `create` if the text is only proposed, so that an error must not refer to the file.
    Raises ConfigRefused if any keys are invalid or unsupported. The message lists them.
    """
    reader = _Reader(text)
    read = reader.read

    # The order of these reads is the order of the errors in the message.
    disks = reader.read_all(VOLUME_KEY, parse_disk)
    nics = reader.read_all(NIC_KEY, parse_nic)
    ostype = read("ostype", str, "other")
    sockets = read("sockets", _count, "1")
    cores = read("cores", _count, "1")
    read("vcpus", lambda text: require_match(str(sockets * cores), text), str(sockets * cores))
    name = read("name", lambda text: require_match(NAME, text), f"vm{vmid}")
    chipset = read("machine", _parse_chipset, "pc")

    is_uefi = read("bios", lambda text: require_match("seabios|ovmf", text), "seabios") == "ovmf"
    variables = next((disk for disk in disks if disk.key == EFI_DISK), None)
    is_large = variables is None or variables.version == "4m"
    has_smm = is_large and variables is not None and "q35" in chipset
    firmware = Firmware(is_large, has_smm, variables is not None and variables.has_keys) if is_uefi else None

    seed_settings = dict(reader.read_all(cloud_init.KEY, cloud_init.parse_setting))
    has_seed = any(disk.seed for disk in disks)

    serial_display = bool(re.match("(type=)?serial", reader.left.get("vga", "")))
    display = read("vga", _parse_display, "")
    audio = read("audio0", _parse_audio, "")
    read("arch", lambda text: require_match("x86_64", text), "x86_64")
    boot_disk = read("bootdisk", str, "")
    shortened = _list_shortened(reader.left.get("startup", ""))

    machine = Machine(
        vmid=vmid,
        name=name,
        memory=read("memory", parse_memory, str(DEFAULT_MEMORY)),
        sockets=sockets,
        cores=cores,
        numa=read("numa", parse_flag, "0"),
        cpu=read("cpu", _parse_cpu, ""),
        chipset=chipset,
        kvm=read("kvm", parse_flag, "1"),
        acpi=read("acpi", parse_flag, "1"),
        ostype=ostype,
        localtime=read("localtime", parse_flag, "1" if ostype.startswith("w") else "0"),
        firmware=firmware,
        display=display,
        serial_display=serial_display,
        tablet=read("tablet", parse_flag, "1") and bool(display),
        rng=read("rng0", _parse_rng, ""),
        watchdog=read("watchdog", _parse_watchdog, ""),
        audio=audio,
        seed=cloud_init.seed_files(name, seed_settings, nics) if has_seed else {},
        balloon=read("balloon", str, "") != "0",
        agent=read("agent", lambda text: parse_flag(split_properties(text, "enabled").get("enabled", "0")), "0"),
        controller=CONTROLLERS[read("scsihw", lambda text: require_match("|".join(CONTROLLERS), text), "lsi")],
        disks=disks,
        nics=nics,
        serials=reader.read_all(re.compile("serial[0-3]"), _parse_serial),
        boot=read("boot", lambda text: _parse_boot(text, boot_disk, disks, nics), "cdn"),
        smbios=read("smbios1", _parse_smbios, ""),
        vmgenid=read("vmgenid", lambda text: "" if text in ("0", "1") else require_match(_UUID, text), "0"),
        startup=read("startup", parse_startup, ""),
        ignored=(
            *filter(_TUNING.fullmatch, reader.left),
            *(() if has_seed else seed_settings),
            *([EFI_DISK] if variables and not firmware else []),
            *([f"pre-enrolled-keys of {EFI_DISK}"] if firmware and firmware.has_keys and not has_smm else []),
            *(["driver of audio0"] if audio else []),
            *shortened,
            *(f"{name} of {disk.key}" for disk in disks for name in disk.ignored),
            *(f"{name} of {nic.key}" for nic in nics for name in nic.ignored),
        ),
    )

    unknown = [key for key in reader.left if not _NOTES.fullmatch(key) and not _TUNING.fullmatch(key)]
    if problems := [*reader.problems, *_find_shared_volumes(disks), *map(_describe_unknown, unknown)]:
        listed = "; ".join(problems[:10])
        if doing:
            raise ConfigRefused(f"cannot {doing} VM {vmid}: {listed}", "see `clusterctl guest set --help`")
        raise ConfigRefused(f"{vmid}.conf: {listed}", f"change or remove these keys with `clusterctl guest set {vmid}`")
    return machine


def _describe_unknown(key: str) -> str:
    what = next((what for pattern, what in _OUTSIDE.items() if re.fullmatch(pattern, key)), "this key is")
    return f"{key[:40]}: {what} not supported"


def _find_shared_volumes(disks: tuple[Disk, ...]) -> list[str]:
    """Return an error for each writable disk whose volume an earlier writable disk already uses."""
    first_keys: dict[str, str] = {}  # by volume
    errors = []
    for disk in disks:
        if disk.read_only:
            continue
        first_key = first_keys.setdefault(disk.volume, disk.key)
        if first_key != disk.key:
            errors.append(f"{disk.key}: {first_key} has the same volume")
    return errors


def parse_startup(text: str) -> Startup:
    """Parse the value of the key `startup`. Longer times count as MAX_UP and MAX_DOWN. Raises ValueError."""
    given = _split_startup(text)
    up = min(given.get("up", 0), MAX_UP)
    down = min(given.get("down", DEFAULT_DOWN), MAX_DOWN)
    return Startup(given.get("order"), up, down)


def _split_startup(text: str) -> dict[str, int]:
    return {name: parse_number(value, 0, 1 << 31) for name, value in split_properties(text, "order").items()}


def _list_shortened(text: str) -> list[str]:
    """Describe the times in the value of `startup` that `parse_startup` shortens."""
    try:
        given = _split_startup(text)
    except ValueError:
        return []
    limits = {"up": MAX_UP, "down": MAX_DOWN}
    return [f"{name} of startup beyond {limit} s" for name, limit in limits.items() if given.get(name, 0) > limit]


def _count(text: str) -> int:
    return parse_number(text, 1, 1024)


def _parse_cpu(text: str) -> tuple[str, ...]:
    if not text:
        return ()

    given = split_properties(text, "cputype")
    model = require_match(r"(?!custom-)\w[\w.-]*", given.pop("cputype", "kvm64"))
    flags = [require_match(r"[+-]\w[\w.-]*", flag) for flag in given.pop("flags", "").split(";") if flag]
    if parse_flag(given.pop("hidden", "0")):
        flags.append("kvm=off")
    refuse_others(given)
    return ("qemu64", *_LEVELS[model], *flags) if model in _LEVELS else (model, *flags)


def _parse_chipset(text: str) -> str:
    """Return the machine type without Proxmox VE's suffix, such as `+pve1`."""
    name = require_match(r"(type=)?(pc|q35|pc-(i440fx|q35)-\d+\.\d+)(\+pve\d+)?", text)
    return name.removeprefix("type=").partition("+")[0]


def _parse_display(text: str) -> str:
    given = split_properties(text, "type")
    kind = re.sub(r"(?<=qxl)[234]|-gl", "", given.get("type", "std"))  # one monitor, drawn by the CPU
    if kind.startswith(("none", "serial")):
        return ""
    device = _DISPLAYS[require_match("|".join(_DISPLAYS), kind)]
    has_size = "memory" in given and kind in ("std", "qxl", "vmware")
    return f"{device},vgamem_mb={parse_number(given['memory'], 4, 512)}" if has_size else device


def _parse_audio(text: str) -> str:
    device = split_properties(text, "device").get("device", "")
    return require_match("ich9-intel-hda|intel-hda|AC97", device) if text else ""


def _parse_rng(text: str) -> dict[str, int] | None:
    given = split_properties(text, "source")
    require_match("/dev/u?random", given.pop("source", "/dev/urandom"))
    limit = parse_number(given.pop("max_bytes", "1024"), 0, 1 << 31)
    period = parse_number(given.pop("period", "1000"), 0, 1 << 31)
    refuse_others(given)
    if not text:
        return None
    return {"max-bytes": limit, "period": period} if limit else {}


def _parse_watchdog(text: str) -> str:
    given = split_properties(text, "model")
    require_match("i6300esb", given.pop("model", "i6300esb"))
    action = require_match("reset|shutdown|poweroff|pause|none", given.pop("action", "reset"))
    refuse_others(given)
    return action if text else ""


def _parse_serial(key: str, text: str) -> int:
    require_match("socket", text)
    return int(key[-1])


def _parse_boot(text: str, boot_disk: str, disks: tuple[Disk, ...], nics: tuple[Nic, ...]) -> tuple[str, ...]:
    """Parse `order=scsi0;net0`, or the older letters: c for the boot disk, d for CD/DVD drives, n for the network."""
    given = split_properties(text, "legacy")
    if "order" in given:
        return tuple(dict.fromkeys(given["order"].split(";")))
    kinds = {
        "c": [boot_disk] if boot_disk else [disk.key for disk in disks if not disk.cdrom][:1],
        "d": [disk.key for disk in disks if disk.cdrom],
        "n": [nic.key for nic in nics],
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
