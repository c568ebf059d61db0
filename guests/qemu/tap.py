"""Connects a VM's network interface to a bridge of the host. Source: Linux, Documentation/networking/tuntap.rst."""

from __future__ import annotations

import fcntl
import json
import os
import struct
from contextlib import suppress
from typing import NamedTuple

from clusterd.client import ConfigRefused, Failed
from guests.config.devices import Nic
from guests.qemu.programs import run_program
from guests.qemu.volumes import Unavailable

_SET_INTERFACE = 0x400454CA  # TUNSETIFF
_FLAGS = 0x0002 | 0x1000 | 0x4000  # IFF_TAP | IFF_NO_PI | IFF_VNET_HDR
_REQUEST = struct.Struct("16sH22x")  # struct ifreq
_VHOST = "/dev/vhost-net"


class Tap(NamedTuple):
    """An open tap device.

    mtu:   its bridge's MTU.
    vhost: a descriptor of /dev/vhost-net, if the kernel moves the packets instead of QEMU.
    """

    name: str
    descriptor: int
    mtu: int
    vhost: int | None = None


class Port(NamedTuple):
    """A tap device of the host.

    bridge:   the bridge to which it is connected; "" if there is none.
    received: the bytes that the VM has sent.
    """

    bridge: str
    received: int


def read_ports() -> dict[str, Port]:
    """Return the host's tap devices by name. Raises Failed."""
    links = json.loads(run_program("ip", "-statistics", "-json", "link", "show", "type", "tun"))
    ports = {}
    for link in links:
        if not link:  # ip prints an empty object for a device of another type
            continue
        ports[link["ifname"]] = Port(bridge=link.get("master", ""), received=link["stats64"]["rx"]["bytes"])
    return ports


def check_bridge(nic: Nic) -> int:
    """Check that a network interface's bridge is usable, and return the bridge's MTU.

    Raises Unavailable if the bridge does not exist. Raises ConfigRefused if it is not a Linux bridge, or if the
    interface has a VLAN tag and the bridge is not VLAN-aware.
    """
    try:
        (link,) = json.loads(run_program("ip", "-details", "-json", "link", "show", "dev", nic.bridge))
    except Failed:
        raise Unavailable(f"{nic.key}: the bridge {nic.bridge} does not exist") from None

    details = link.get("linkinfo", {})
    if details.get("info_kind") != "bridge":
        raise ConfigRefused(f"{nic.key}: {nic.bridge} is not a Linux bridge")
    if nic.tag and not details["info_data"].get("vlan_filtering"):
        hint = "set `bridge-vlan-aware yes` for it, or use a bridge of that VLAN"
        raise ConfigRefused(f"{nic.key}: tag={nic.tag} needs a VLAN-aware bridge, and {nic.bridge} is not one", hint)
    return int(link["mtu"])


def open_tap(name: str, nic: Nic, *, vhost: bool) -> Tap:
    """Create a tap device on a network interface's bridge.

    Closing its descriptor removes the device. This call blocks briefly. Raises Failed or OSError if the device cannot
    be set up. See `check_bridge` for the errors caused by an unusable bridge.

    name:  the device name. If it contains `%d`, the kernel replaces that with a number.
    vhost: True to let the kernel move the packets, if it can.
    """
    descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_CLOEXEC)
    try:
        answer = fcntl.ioctl(descriptor, _SET_INTERFACE, _REQUEST.pack(name.encode(), _FLAGS))
        padded_name, _ = _REQUEST.unpack(answer)
        name = padded_name.rstrip(b"\0").decode()

        # A bridge adopts the lowest MAC address of its ports, which would interrupt the host's own connections.
        high_address = b"\xfe" + os.urandom(5)
        run_program("ip", "link", "set", "dev", name, "address", high_address.hex(":"))
        mtu = attach_tap(name, nic)
    except BaseException:
        os.close(descriptor)
        raise

    vhost_descriptor = None
    if vhost:
        with suppress(OSError):
            vhost_descriptor = os.open(_VHOST, os.O_RDWR | os.O_CLOEXEC)
    return Tap(name, descriptor, mtu, vhost_descriptor)


def attach_tap(name: str, nic: Nic) -> int:
    """Connect a tap device to the bridge of `nic`, and return the bridge's MTU. Raises as `open_tap` does."""
    mtu = check_bridge(nic)
    run_program("ip", "link", "set", "dev", name, "down", "mtu", mtu, "master", nic.bridge)
    if nic.tag:
        run_program("bridge", "vlan", "del", "dev", name, "vid", "1-4094")
        run_program("bridge", "vlan", "add", "dev", name, "vid", nic.tag, "pvid", "untagged")
    run_program("ip", "link", "set", "dev", name, "up")
    return mtu
