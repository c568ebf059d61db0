"""Decides which settings of a backup a restored VM keeps, and describes those that reach beyond the VM. No I/O.

Whoever can write to a storage can forge a backup, checksums included.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from guests.config.devices import Disk, Nic
from guests.config.guest_file import format_keys, is_set
from guests.config.machine import Machine, parse_machine

_HARMLESS = re.compile(
    r"description|meta|hotplug|ostype|machine|arch|bios|acpi|kvm|cpu|numa|localtime|boot|bootdisk|scsihw|smbios1"
    r"|vmgenid|vga|tablet|keyboard|audio0|watchdog|balloon|agent|serial\d"
    r"|ci(user|password|type|upgrade)|sshkeys|nameserver|searchdomain"
)
"""The keys that affect only the VM itself. A restore shows all others."""
_SUMMARIZED = ("name", "memory", "sockets", "cores", "vcpus")
_MAX_VALUE = 120  # characters
_MAX_UNSEEN = 8192  # characters; a longer value is mentioned even if its key is harmless


class Review(NamedTuple):
    """The outcome of `review_keys`.

    keys:     the keys for the restored VM's file.
    shown:    a line for each setting that reaches beyond the VM.
    warnings: what was not restored, and how to get it back.
    """

    keys: dict[str, str]
    shown: list[str]
    warnings: list[str]


def review_keys(vmid: int, restored: Mapping[str, str]) -> Review:
    """Review the keys of a restored VM, which already name its new volumes. Raises ConfigRefused if they are invalid.

    The VM loses `onboot`, so it first runs when an administrator starts it, who has then seen its settings.
    """
    keys = {key: replace_controls(value) for key, value in restored.items() if key != "onboot"}
    warnings = []
    if is_set(restored, "onboot"):
        command = f"clusterctl guest set {vmid} onboot=1"
        warnings.append(f"onboot was not restored: to start VM {vmid} at boot again, run `{command}`")

    machine = parse_machine(vmid, format_keys(keys), doing="restore")
    cpus = machine.sockets * machine.cores
    shown = [f"name: {machine.name}; memory: {machine.memory} MiB; vCPUs: {cpus}"]
    for key, value in sorted(keys.items()):
        if len(value) > _MAX_UNSEEN:
            warnings.append(f"{key} is unusually long: {len(value)} characters")
        if key in _SUMMARIZED or _HARMLESS.fullmatch(key):
            continue
        description = _describe(machine, key, value)
        if description:
            shown.append(f"{key}: {description}")
    return Review(keys, shown, warnings)


def replace_controls(value: str) -> str:
    """Replace the characters that control a terminal or the direction of text. Tabs stay."""
    return re.sub(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]", "?", value)


def _describe(machine: Machine, key: str, value: str) -> str:
    """Describe a setting by its effect where it has one, because padding could hide a part of its text."""
    for nic in machine.nics:
        if nic.key == key:
            return _describe_nic(nic)
    if disk := machine.disk(key):
        return _describe_disk(disk)
    if key == "startup":
        startup = machine.startup
        order = "last" if startup.order is None else startup.order
        return f"order {order}; the next VM starts {startup.up} s later; a shutdown waits up to {startup.down} s"
    return value if len(value) <= _MAX_VALUE else f"{value[:_MAX_VALUE]}..."


def _describe_nic(nic: Nic) -> str:
    parts = [f"bridge {nic.bridge}", f"VLAN {nic.tag}" if nic.tag else "no VLAN tag", f"MAC address {nic.mac}"]
    if nic.mtu:
        parts.append(f"MTU {nic.mtu}")
    return ", ".join(parts)


def _describe_disk(disk: Disk) -> str:
    """Return "" for a CD/DVD drive without an image."""
    if disk.cdrom and disk.volume:
        return f"the ISO image {disk.volume}"
    return disk.volume
