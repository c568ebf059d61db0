"""Builds QEMU's command line. No I/O.

QEMU opens nothing itself: it inherits its disks, sockets and tap devices. It always starts paused. Devices are in the
same PCI slots as with Proxmox VE, so that a VM's network interfaces keep their names.

Live migration needs the same devices in the same order on both nodes, even if they run different versions of clusterd.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from guests.config.devices import EFI_DISK, NIC_MODELS, TPM_DISK, Disk, Nic
from guests.config.machine import PROXMOX_CPU_LEVEL, Machine
from guests.qemu.cpu import cpu_option
from guests.qemu.tap import Tap
from guests.qemu.volumes import Image

SANDBOX = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny"
FIRMWARE = "firmware"
"""The block node with the program of the UEFI firmware."""
_SLOTS = {
    "vga": 2,
    "balloon": 3,
    "watchdog": 4,
    "scsi": 5,
    "sata": 7,
    "agent": 8,
    "virtio": 10,
    "net": 18,
    "rng": 25,
    "audio": 26,
    "usb": 27,
}
"""The kind of a device -> the PCI slot of the first such device."""
_BASE_FDSET_OFFSET = 1000
"""The base image of a linked clone is in the fd set whose number is higher than the clone's by this much."""
_UNALIGNED = 8
"""KiB that are added to each memory block of an emulated VM, to work around a bug in QEMU 7.2.

If a block's size is a multiple of 256 KiB, QEMU misses writes after the first round of a migration. The target then
receives outdated pages.
"""
_FIRST_BOOT_INDEX = 100

Arguments = Iterator[tuple[str, str]]
"""Pairs of an option and its value."""


class Descriptors(NamedTuple):
    """The file descriptors that QEMU inherits.

    sockets:  listening Unix sockets, by name: monitor, power, agent, serial0 ...
    images:   disk images, by configuration key, such as scsi0. The key also names the block node.
    taps:     TAP devices, by the configuration key of their network interface, such as net0.
    console:  the file that receives the output of the first serial port; None if there is no serial port.
    lifeline: the read end of a pipe, if any. Closing the write end kills QEMU; see Launch.
    tpm:      a pair of connected sockets, for QEMU and for swtpm; empty if the VM has no TPM.
    """

    sockets: Mapping[str, int]
    images: Mapping[str, Image]
    taps: Mapping[str, Tap]
    console: int | None = None
    lifeline: int | None = None
    tpm: tuple[int, ...] = ()


def guest_arguments(machine: Machine, given: Descriptors, *, incoming: bool) -> list[str]:
    """Return the QEMU arguments for running a VM.

    incoming: True to wait for an incoming migration instead of booting.
    """
    unlocked = [FIRMWARE, *(disk.key for disk in machine.disks if disk.read_only)]
    pairs = [
        *_common(machine.name, given, unlocked),
        *_board(machine),
        *_ports(machine, given),
        *_controllers(machine),
        *_disks(machine),
        *_nics(machine, given),
        *_extras(machine, given),
    ]
    if incoming:
        pairs.append(("-incoming", "defer"))
    return _flatten(pairs)


def disks_arguments(name: str, given: Descriptors) -> list[str]:
    """Return the arguments for a QEMU process that only copies disks and runs no VM."""
    return _flatten([*_common(name, given), ("-machine", "none")])


def block_node(name: str, image: Image, fdset: int) -> dict[str, Any]:
    """Return the `blockdev-add` options for an image whose file descriptors QEMU has in the fd set `fdset`."""
    shared = {
        "read-only": len(image.descriptors) == 1,
        "discard": "unmap",
        "cache": {"direct": image.direct},
    }
    file = {
        "driver": "host_device" if image.is_device else "file",
        "filename": f"/dev/fdset/{fdset}",
        "locking": _switch(image.locks),
        **shared,
    }
    node: dict[str, Any] = {"driver": image.format, **shared, "file": file}

    if image.format == "qcow2":
        # Without an explicit null, QEMU would open the backing file that the image's header names.
        node["backing"] = None
        if image.base:
            base = image.base._replace(locks=False)  # all linked clones of the template have it open
            node["backing"] = block_node(f"base-{name}", base, fdset + _BASE_FDSET_OFFSET)

    if image.window:
        node = {"driver": "raw", **shared, "size": image.window, "file": node}
    return {"node-name": name, **node}


def _flatten(pairs: list[tuple[str, str]]) -> list[str]:
    words = ["-S", "-nodefaults", "-no-user-config"]
    for pair in pairs:
        words.extend(pair)
    return words


def _common(name: str, given: Descriptors, unlocked: Collection[str] = ()) -> Arguments:
    """Yield the command-line options that all QEMU processes share.

    unlocked: the keys of the read-only disks, the CD/DVD drives and the firmware. See `locks` in Image.
    """
    yield "-name", name
    yield "-display", "none"
    yield "-sandbox", SANDBOX
    yield "-msg", "timestamp=on"

    for monitor in ("monitor", "power"):
        yield "-chardev", _socket(monitor, given)
        yield "-mon", f"chardev={monitor},mode=control"

    # The fd set 0 is reserved for the console file.
    for fdset, (key, image) in enumerate(given.images.items(), 1):
        for descriptor in image.descriptors:
            yield "-add-fd", f"fd={descriptor},set={fdset}"
        if image.base:
            for descriptor in image.base.descriptors:
                yield "-add-fd", f"fd={descriptor},set={fdset + _BASE_FDSET_OFFSET}"
        locks = image.locks and key not in unlocked
        node = block_node(key, image._replace(locks=locks), fdset)
        yield "-blockdev", json.dumps(node)


def _socket(name: str, given: Descriptors) -> str:
    # The service connects before QEMU runs. If QEMU accepted that in its main loop, it would race with the thread that
    # takes the monitor over, and might greet twice or crash.
    wait = _switch(name == "monitor")
    return f"socket,id={name},fd={given.sockets[name]},server=on,wait={wait}"


def _board(machine: Machine) -> Arguments:
    yield from _chipset(machine)
    yield from _cpus(machine)
    yield from _memory(machine)

    yield "-rtc", "base=localtime,driftfix=slew" if machine.localtime else "base=utc"
    yield "-boot", "strict=on,reboot-timeout=1000"

    if machine.smbios:
        fields = ["type=1"]
        for name, value in machine.smbios.items():
            escaped = value.replace(",", ",,")
            fields.append(f"{name}={escaped}")
        yield "-smbios", ",".join(fields)
    if machine.vmgenid:
        yield "-device", f"vmgenid,guid={machine.vmgenid}"

    if _is_q35(machine):
        yield from _q35_bridges()

    if machine.display:
        address = "bus=pcie.0,addr=1" if _is_q35(machine) else _slot("vga")
        yield "-device", f"{machine.display},{address}"
        yield "-vnc", "none"  # it listens nowhere, and gets its clients by `add_client`

    if machine.balloon:
        yield "-device", f"virtio-balloon-pci,{_slot('balloon')},free-page-reporting=on"


def _chipset(machine: Machine) -> Arguments:
    # Omit the description after a migration's last byte. If sending it failed, the source would resume a VM
    # that the target has received completely.
    properties = [machine.chipset, "suppress-vmdesc=on"]
    if not machine.acpi:
        properties.append("acpi=off")
    if machine.serial_display:
        properties.append("graphics=off")  # SeaBIOS then uses the serial port as its display and keyboard

    # Windows is slow with the HPET, and its clock jumps if lost ticks of the PIT are delivered late.
    if machine.windows >= 6 and machine.level >= PROXMOX_CPU_LEVEL:
        properties.append("hpet=off")
        if machine.kvm:
            yield "-global", "kvm-pit.lost_tick_policy=discard"

    if machine.firmware:
        properties.append(f"pflash0={FIRMWARE}")
        properties.append(f"pflash1={EFI_DISK}")
        if machine.firmware.has_smm:
            properties.append("smm=on")
            yield "-global", "driver=cfi.pflash01,property=secure,value=on"

    yield "-machine", ",".join(properties)


def _cpus(machine: Machine) -> Arguments:
    yield "-accel", "kvm" if machine.kvm else "tcg"
    yield "-cpu", cpu_option(machine)
    yield "-smp", f"sockets={machine.sockets},cores={machine.cores},threads=1"


def _memory(machine: Machine) -> Arguments:
    numa_nodes = machine.sockets if machine.numa else 0
    padding_kib = 0 if machine.kvm else _UNALIGNED
    blocks = max(1, numa_nodes)
    total_kib = (machine.memory << 10) + padding_kib * blocks
    yield "-m", f"{total_kib}k"

    # Each socket is a NUMA node with an equal share of the memory. The first one also gets the remainder.
    for node in range(numa_nodes):
        share_mib = machine.memory // machine.sockets
        if node == 0:
            share_mib += machine.memory % machine.sockets
        share_kib = (share_mib << 10) + padding_kib
        yield "-object", f"memory-backend-ram,id=ram{node},size={share_kib}k"

        first_cpu = node * machine.cores
        last_cpu = first_cpu + machine.cores - 1
        yield "-numa", f"node,nodeid={node},cpus={first_cpu}-{last_cpu},memdev=ram{node}"


def _q35_bridges() -> Arguments:
    """Yield the PCIe root ports, and the bridges to the bus `pci.0`, which the chipset q35 lacks."""
    for port in range(4):
        address = f"bus=pcie.0,addr=0x1c.{port},multifunction=on"
        yield "-device", f"ioh3420,id=port{port},{address},port={port + 1},chassis={port + 1}"
    yield "-device", "i82801b11-bridge,id=dmi,bus=pcie.0,addr=0x1e"
    yield "-device", "pci-bridge,id=pci.0,bus=dmi,addr=1,chassis_nr=1"


def _extras(machine: Machine, given: Descriptors) -> Arguments:
    if machine.tablet:
        yield "-device", f"qemu-xhci,id=usb,{_slot('usb')}"
        yield "-device", "usb-tablet,bus=usb.0"

    if machine.rng is not None:
        yield "-object", "rng-builtin,id=rng"
        limits = [f"{name}={value}" for name, value in machine.rng.items()]
        yield "-device", ",".join(["virtio-rng-pci,rng=rng", _slot("rng"), *limits])

    if machine.watchdog:
        yield "-device", f"i6300esb,{_slot('watchdog')}"
        yield "-action", f"watchdog={machine.watchdog}"

    if machine.audio:
        yield "-audiodev", "none,id=audio"
        sound_card = f"{machine.audio},{_slot('audio')}"
        if machine.audio == "AC97":
            yield "-device", f"{sound_card},audiodev=audio"
        else:
            yield "-device", sound_card
            yield "-device", "hda-duplex,audiodev=audio"

    if given.tpm:
        yield "-chardev", f"socket,id=swtpm,fd={given.tpm[0]}"
        yield "-tpmdev", "emulator,id=tpm,chardev=swtpm"
        yield "-device", "tpm-tis,tpmdev=tpm"


def _ports(machine: Machine, given: Descriptors) -> Arguments:
    """Yield the serial ports, and the port of the guest agent."""
    for number in machine.serials:
        name = f"serial{number}"
        chardev = _socket(name, given)
        if number == machine.serials[0]:
            yield "-add-fd", f"fd={given.console},set=0"
            chardev += ",logfile=/dev/fdset/0,logappend=on"
        yield "-chardev", chardev
        yield "-device", f"isa-serial,chardev={name},index={number}"

    if machine.agent:
        yield "-chardev", _socket("agent", given)
        yield "-device", f"virtio-serial-pci,{_slot('agent')}"
        yield "-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"


def _controllers(machine: Machine) -> Arguments:
    """Yield the I/O threads and the disk controllers."""
    # All SCSI disks are on one controller, so they share a thread.
    threads = {"scsi" if disk.bus == "scsi" else disk.key for disk in machine.disks if disk.iothread}
    for name in sorted(threads):
        yield "-object", f"iothread,id=io-{name}"

    buses = {disk.bus for disk in machine.disks}
    if "scsi" in buses:
        controller = f"{machine.controller},id=scsi,{_slot('scsi')}"
        if "scsi" in threads and machine.controller == "virtio-scsi-pci":
            controller += ",iothread=io-scsi"
        yield "-device", controller
    if "sata" in buses:
        yield "-device", f"ahci,id=sata,{_slot('sata')}"


def _disks(machine: Machine) -> Arguments:
    for disk in machine.disks:
        if disk.key not in (EFI_DISK, TPM_DISK):
            yield "-device", _disk(machine, disk)


def _disk(machine: Machine, disk: Disk) -> str:
    words = _disk_on_bus(machine, disk)

    if disk.bus != "virtio" and not disk.cdrom:
        if not disk.discard:
            words.append("discard_granularity=0")
        if disk.ssd:
            words.append("rotation_rate=1")

    # An empty CD/DVD drive has no block node.
    if disk.volume or disk.seed:
        words.append(f"drive={disk.key}")
        if not disk.cdrom:
            words.append(f"write-cache={_switch(disk.write_cache)}")

    if disk.serial:
        words.append(f"serial={disk.serial}")
    words.append(f"id=disk-{disk.key}")

    if disk.key in machine.boot:
        words.append(_boot_index(machine.boot.index(disk.key)))
    elif disk.seed and disk.bus == "ide" and machine.firmware:
        # OVMF enables only the IDE channels that it may boot from.
        words.append(_boot_index(len(machine.boot)))
    return ",".join(words)


def _disk_on_bus(machine: Machine, disk: Disk) -> list[str]:
    """Return a disk's device model, followed by its address and the other properties that depend on its bus."""
    if disk.bus == "virtio":
        words = ["virtio-blk-pci", _slot("virtio", disk.index), f"discard={_switch(disk.discard)}"]
        if disk.iothread:
            words.append(f"iothread=io-{disk.key}")
        return words

    kind = "cd" if disk.cdrom else "hd"
    if disk.bus == "scsi":
        uses_luns = machine.controller == "virtio-scsi-pci"
        address = f"scsi-id=0,lun={disk.index}" if uses_luns else f"scsi-id={disk.index}"
        return [f"scsi-{kind}", "bus=scsi.0", address, f"device_id=drive-{disk.key}"]
    if disk.bus == "sata":
        return [f"ide-{kind}", f"bus=sata.{disk.index}"]

    # An IDE bus holds one drive with the chipset q35, and two otherwise.
    if _is_q35(machine):
        return [f"ide-{kind}", f"bus=ide.{disk.index}"]
    return [f"ide-{kind}", f"bus=ide.{disk.index // 2},unit={disk.index % 2}"]


def _nics(machine: Machine, given: Descriptors) -> Arguments:
    for nic in machine.nics:
        tap = given.taps[nic.key]
        netdev = f"tap,id={nic.key},fd={tap.descriptor}"
        if tap.vhost is not None:
            netdev += f",vhost=on,vhostfd={tap.vhost}"
        yield "-netdev", netdev
        yield "-device", _nic(machine, nic, tap)


def _nic(machine: Machine, nic: Nic, tap: Tap) -> str:
    words = [NIC_MODELS[nic.model], f"netdev={nic.key}", f"mac={nic.mac}", _slot("net", nic.index)]

    mtu = tap.mtu if nic.mtu == 1 else nic.mtu  # 1 stands for the bridge's MTU
    if mtu and nic.model == "virtio":
        words.append(f"host_mtu={mtu}")

    if nic.key in machine.boot:
        words.append(_boot_index(machine.boot.index(nic.key)))
    else:
        words.append("romfile=")  # no ROM for network boot
    return ",".join(words)


def _boot_index(position: int) -> str:
    """Return the property for the device at this position in the boot order, counted from 0."""
    return f"bootindex={_FIRST_BOOT_INDEX + position}"


def _slot(kind: str, index: int = 0) -> str:
    return f"bus=pci.0,addr={_SLOTS[kind] + index:#x}"


def _switch(on: bool) -> str:
    return "on" if on else "off"


def _is_q35(machine: Machine) -> bool:
    return "q35" in machine.chipset
