"""Builds QEMU's command line. No I/O.

QEMU opens nothing itself: it inherits its disks, sockets and tap devices. It always starts paused. Devices are in the
same PCI slots as with Proxmox VE, so that a guest's network interfaces keep their names.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from guests.config.devices import EFI_DISK, NIC_MODELS, TPM_DISK, Disk, Nic
from guests.config.machine import Machine
from guests.qemu.tap import Tap
from guests.qemu.volumes import Image

SANDBOX = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny"
FIRMWARE = "firmware"
"""The block node with the program of the UEFI firmware."""
_SLOTS = {"vga": 2, "balloon": 3, "watchdog": 4, "scsi": 5, "sata": 7, "agent": 8, "virtio": 10, "net": 18}
_SLOTS |= {"rng": 25, "audio": 26, "usb": 27}
_BASES = 1000  # added to the number of an image's fd set, it gives that of its base
_UNALIGNED = 8
"""KiB that are added to each memory block of an emulated guest, to work around a bug in QEMU 7.2.

If a block's size is a multiple of 256 KiB, QEMU misses writes after the first round of a migration. The target then
receives outdated pages.
"""
_HYPER_V = ("hv_relaxed", "hv_vapic", "hv_time", "hv_spinlocks=0x1fff")

Arguments = Iterator[tuple[str, str]]


class Descriptors(NamedTuple):
    """The file descriptors that QEMU inherits.

    sockets:  listening Unix sockets, by name: monitor, power, agent, serial0 ...
    images:   disk images, by configuration key, such as scsi0. The key also names the block node.
    taps:     TAP devices, by the configuration key of their network card, such as net0.
    console:  the file that receives the output of the first serial port; None if there is no serial port.
    lifeline: the read end of a pipe, if any. Closing the write end kills QEMU; see Launch.
    tpm:      a pair of connected sockets, for QEMU and for swtpm; empty if the guest has no TPM.
    """

    sockets: Mapping[str, int]
    images: Mapping[str, Image]
    taps: Mapping[str, Tap]
    console: int | None = None
    lifeline: int | None = None
    tpm: tuple[int, ...] = ()


def guest_arguments(machine: Machine, given: Descriptors, *, incoming: bool) -> list[str]:
    """Return the QEMU arguments for running a guest.

    incoming: True to wait for an incoming migration instead of booting.
    """
    cds = [FIRMWARE, *(disk.key for disk in machine.disks if disk.cdrom)]
    pairs = [*_common(machine.name, given, cds), *_board(machine), *_ports(machine, given), *_controllers(machine)]
    pairs += [("-device", _disk(machine, disk)) for disk in machine.disks if disk.key not in (EFI_DISK, TPM_DISK)]
    for nic in machine.nics:
        tap = given.taps[nic.key]
        vhost = "" if tap.vhost is None else f",vhost=on,vhostfd={tap.vhost}"
        pairs += [("-netdev", f"tap,id={nic.key},fd={tap.descriptor}{vhost}"), ("-device", _nic(machine, nic, tap))]
    pairs += _extras(machine, given)
    return _flatten([*pairs, *([("-incoming", "defer")] if incoming else [])])


def disks_arguments(name: str, given: Descriptors) -> list[str]:
    """Return the arguments for a QEMU process that only copies disks and runs no guest."""
    return _flatten([*_common(name, given), ("-machine", "none")])


def block_node(name: str, image: Image, fdset: int, *, locks: bool = True) -> dict[str, Any]:
    """Return the `blockdev-add` options for an image whose file descriptors QEMU has in the fd set `fdset`."""
    shared = {"read-only": len(image.descriptors) == 1, "discard": "unmap", "cache": {"direct": image.direct}}
    file = {"driver": "host_device" if image.is_device else "file", "filename": f"/dev/fdset/{fdset}"}
    file["locking"] = _switch(locks)
    node: dict[str, Any] = {"driver": image.format, **shared, "file": {**file, **shared}}
    if image.format == "qcow2":
        node["backing"] = image.base and block_node(f"base-{name}", image.base, fdset + _BASES)
    if image.window:
        node = {"driver": "raw", **shared, "size": image.window, "file": node}
    return {"node-name": name, **node}


def _flatten(pairs: list[tuple[str, str]]) -> list[str]:
    return ["-S", "-nodefaults", "-no-user-config", *(word for pair in pairs for word in pair)]


def _common(name: str, given: Descriptors, cds: Collection[str] = ()) -> Arguments:
    """Yield the command-line options that all QEMU processes share.

    cds: the keys of the CD drives and the firmware. Their images are opened without file locking, because any other
         QEMU process could hold a conflicting lock on them.
    """
    yield from (("-name", name), ("-display", "none"), ("-sandbox", SANDBOX), ("-msg", "timestamp=on"))
    for monitor in ("monitor", "power"):
        yield "-chardev", _socket(monitor, given)
        yield "-mon", f"chardev={monitor},mode=control"
    for fdset, (key, image) in enumerate(given.images.items(), 1):
        yield from (("-add-fd", f"fd={descriptor},set={fdset}") for descriptor in image.descriptors)
        for descriptor in image.base.descriptors if image.base else ():
            yield "-add-fd", f"fd={descriptor},set={fdset + _BASES}"
        yield "-blockdev", json.dumps(block_node(key, image, fdset, locks=key not in cds))


def _socket(name: str, given: Descriptors) -> str:
    # The service connects before QEMU runs. If QEMU accepted that in its main loop, it would race with the thread that
    # takes the monitor over, and might greet twice or crash.
    return f"socket,id={name},fd={given.sockets[name]},server=on,wait={_switch(name == 'monitor')}"


def _board(machine: Machine) -> Arguments:
    # Omit the description after a migration's last byte. If sending it failed, the source would resume a guest
    # that the target has received completely.
    board = [machine.chipset, "suppress-vmdesc=on", *([] if machine.acpi else ["acpi=off"])]
    if machine.serial_display:
        board.append("graphics=off")  # SeaBIOS then uses the serial port as its screen and keyboard
    if machine.firmware:
        board += [f"pflash0={FIRMWARE}", f"pflash1={EFI_DISK}", *(["smm=on"] if machine.firmware.has_smm else [])]
        if machine.firmware.has_smm:
            yield "-global", "driver=cfi.pflash01,property=secure,value=on"
    yield "-machine", ",".join(board)
    yield "-accel", "kvm" if machine.kvm else "tcg"
    model, *features = machine.cpu
    if machine.kvm:
        features += [*(_HYPER_V if machine.windows else ()), "enforce"]
    yield "-cpu", ",".join(["max" if model == "host" and not machine.kvm else model, *features])
    yield "-smp", f"sockets={machine.sockets},cores={machine.cores},threads=1"
    nodes, extra = machine.sockets if machine.numa else 0, 0 if machine.kvm else _UNALIGNED
    yield "-m", f"{(machine.memory << 10) + extra * max(1, nodes)}k"
    for node in range(nodes):
        share = machine.memory // machine.sockets + (machine.memory % machine.sockets if node == 0 else 0)
        cpus = f"{node * machine.cores}-{(node + 1) * machine.cores - 1}"
        yield "-object", f"memory-backend-ram,id=ram{node},size={(share << 10) + extra}k"
        yield "-numa", f"node,nodeid={node},cpus={cpus},memdev=ram{node}"
    yield "-rtc", "base=localtime,driftfix=slew" if machine.localtime else "base=utc"
    yield "-boot", "strict=on,reboot-timeout=1000"
    if machine.smbios:
        fields = (f"{name}={value.replace(',', ',,')}" for name, value in machine.smbios.items())
        yield "-smbios", ",".join(["type=1", *fields])
    if machine.vmgenid:
        yield "-device", f"vmgenid,guid={machine.vmgenid}"
    if _is_q35(machine):
        for port in range(4):
            address = f"bus=pcie.0,addr=0x1c.{port},multifunction=on"
            yield "-device", f"ioh3420,id=port{port},{address},port={port + 1},chassis={port + 1}"
        yield "-device", "i82801b11-bridge,id=dmi,bus=pcie.0,addr=0x1e"
        yield "-device", "pci-bridge,id=pci.0,bus=dmi,addr=1,chassis_nr=1"
    if machine.display:
        yield "-device", f"{machine.display},{'bus=pcie.0,addr=1' if _is_q35(machine) else _slot('vga')}"
        yield "-vnc", "none"  # it listens nowhere, and gets its clients by `add_client`
    if machine.balloon:
        yield "-device", f"virtio-balloon-pci,{_slot('balloon')},free-page-reporting=on"


def _extras(machine: Machine, given: Descriptors) -> Arguments:
    if machine.tablet:
        yield "-device", f"qemu-xhci,id=usb,{_slot('usb')}"
        yield "-device", "usb-tablet,bus=usb.0"
    if machine.rng is not None:
        yield "-object", "rng-builtin,id=rng"
        limits = (f"{name}={value}" for name, value in machine.rng.items())
        yield "-device", ",".join(["virtio-rng-pci,rng=rng", _slot("rng"), *limits])
    if machine.watchdog:
        yield "-device", f"i6300esb,{_slot('watchdog')}"
        yield "-action", f"watchdog={machine.watchdog}"
    if machine.audio:
        yield "-audiodev", "none,id=audio"
        yield "-device", f"{machine.audio},{_slot('audio')}{',audiodev=audio' if machine.audio == 'AC97' else ''}"
        if machine.audio != "AC97":
            yield "-device", "hda-duplex,audiodev=audio"
    if given.tpm:
        yield "-chardev", f"socket,id=swtpm,fd={given.tpm[0]}"
        yield "-tpmdev", "emulator,id=tpm,chardev=swtpm"
        yield "-device", "tpm-tis,tpmdev=tpm"


def _ports(machine: Machine, given: Descriptors) -> Arguments:
    for number in machine.serials:
        name, log = f"serial{number}", ""
        if number == machine.serials[0]:
            yield "-add-fd", f"fd={given.console},set=0"
            log = ",logfile=/dev/fdset/0,logappend=on"
        yield "-chardev", _socket(name, given) + log
        yield "-device", f"isa-serial,chardev={name},index={number}"
    if machine.agent:
        yield "-chardev", _socket("agent", given)
        yield "-device", f"virtio-serial-pci,{_slot('agent')}"
        yield "-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"


def _controllers(machine: Machine) -> Arguments:
    buses = {disk.bus for disk in machine.disks}
    threads = {"scsi" if disk.bus == "scsi" else disk.key for disk in machine.disks if disk.iothread}
    yield from (("-object", f"iothread,id=io-{name}") for name in sorted(threads))
    if "scsi" in buses:
        thread = ",iothread=io-scsi" if "scsi" in threads and machine.controller == "virtio-scsi-pci" else ""
        yield "-device", f"{machine.controller},id=scsi,{_slot('scsi')}{thread}"
    if "sata" in buses:
        yield "-device", f"ahci,id=sata,{_slot('sata')}"


def _disk(machine: Machine, disk: Disk) -> str:
    kind, index = "cd" if disk.cdrom else "hd", disk.index
    if disk.bus == "virtio":
        words = ["virtio-blk-pci", _slot("virtio", index), f"discard={_switch(disk.discard)}"]
        words += [f"iothread=io-{disk.key}"] if disk.iothread else []
    elif disk.bus == "scsi":
        address = f"scsi-id=0,lun={index}" if machine.controller == "virtio-scsi-pci" else f"scsi-id={index}"
        words = [f"scsi-{kind}", "bus=scsi.0", address, f"device_id=drive-{disk.key}"]
    elif disk.bus == "sata":
        words = [f"ide-{kind}", f"bus=sata.{index}"]
    else:
        words = [f"ide-{kind}", f"bus=ide.{index}" if _is_q35(machine) else f"bus=ide.{index // 2},unit={index % 2}"]
    if disk.bus != "virtio" and not disk.cdrom:
        words += [*([] if disk.discard else ["discard_granularity=0"]), *(["rotation_rate=1"] if disk.ssd else [])]
    if disk.volume or disk.seed:
        words += [f"drive={disk.key}", *([] if disk.cdrom else [f"write-cache={_switch(disk.write_cache)}"])]
    words += [f"serial={disk.serial}"] if disk.serial else []
    boot = _boot_index(machine, disk.key)
    if disk.seed and disk.bus == "ide" and machine.firmware and not boot:
        boot = [f"bootindex={100 + len(machine.boot)}"]  # OVMF enables only the IDE channels that it may boot from
    return ",".join([*words, f"id=disk-{disk.key}", *boot])


def _nic(machine: Machine, nic: Nic, tap: Tap) -> str:
    words = [NIC_MODELS[nic.model], f"netdev={nic.key}", f"mac={nic.mac}", _slot("net", nic.index)]
    mtu = tap.mtu if nic.mtu == 1 else nic.mtu
    words += [f"host_mtu={mtu}"] if mtu and nic.model == "virtio" else []
    return ",".join([*words, *(_boot_index(machine, nic.key) or ["romfile="])])


def _boot_index(machine: Machine, key: str) -> list[str]:
    return [f"bootindex={100 + machine.boot.index(key)}"] if key in machine.boot else []


def _slot(kind: str, index: int = 0) -> str:
    return f"bus=pci.0,addr={_SLOTS[kind] + index:#x}"


def _switch(on: bool) -> str:
    return "on" if on else "off"


def _is_q35(machine: Machine) -> bool:
    return "q35" in machine.chipset
