"""Reads the state, the speed and the wake-on-LAN setting of this host's network interfaces.

This uses ioctl(2) instead of /sys, which shows another host's interfaces in some containers.
"""

from __future__ import annotations

import array
import fcntl
import json
import socket
import struct

from clusterd.host.interfaces import list_addresses

SPEEDS = "clusterd/speeds"
"""The status value in which each node publishes the speeds of its interfaces with addresses, in Mbit/s."""
_SIOCGIFFLAGS, _SIOCETHTOOL, _ETHTOOL_GSET = 0x8913, 0x8946, 1
_IFF_UP, _IFF_RUNNING = 0x1, 0x40
_SETTINGS_BYTES, _SPEED, _SPEED_HIGH = 44, 12, 28  # struct ethtool_cmd and its fields
_SIOCGIFHWADDR, _ETHTOOL_GWOL, _ETHTOOL_GPERMADDR = 0x8927, 0x5, 0x20
_ETHERNET, _WAKE_MAGIC, _MAX_ADDRESS = 1, 0x20, 32
_UNKNOWN = (0, 0xFFFF, 0xFFFFFFFF)


def is_connected(interface: str) -> bool:
    """Return True if an interface is up and has a carrier, such as a cable to a running switch."""
    try:
        flags: int = struct.unpack_from("H", _call(_SIOCGIFFLAGS, interface, bytes(8)), 16)[0]
    except OSError:
        return False
    return flags & (_IFF_UP | _IFF_RUNNING) == _IFF_UP | _IFF_RUNNING


def read_speed(interface: str) -> int | None:
    """Return the speed of an interface in Mbit/s, or None if it is unknown, as for most virtual interfaces."""
    if not (settings := _ethtool(interface, struct.pack("I", _ETHTOOL_GSET))):
        return None
    low, high = struct.unpack_from("H", settings, _SPEED)[0], struct.unpack_from("H", settings, _SPEED_HIGH)[0]
    return None if low | high << 16 in _UNKNOWN else low | high << 16


def read_wake(interface: str) -> bool | None:
    """Return whether a magic packet for an interface powers the host on; None if that is impossible or unknown.

    The kernel reveals this only to processes with CAP_NET_ADMIN.
    """
    supported, enabled = struct.unpack_from("4xII", _ethtool(interface, struct.pack("I", _ETHTOOL_GWOL)) or bytes(12))
    return bool(enabled & _WAKE_MAGIC) if supported & _WAKE_MAGIC else None


def read_mac(interface: str) -> str:
    """Return an Ethernet interface's hardware address, or "". A card's own one is preferred to that of its bond."""
    try:
        kind, current = struct.unpack_from("H6s", _call(_SIOCGIFHWADDR, interface, b""), 16)
    except OSError:
        return ""
    permanent = _ethtool(interface, struct.pack("II", _ETHTOOL_GPERMADDR, _MAX_ADDRESS))[8:14]
    return (permanent if any(permanent) else bytes(current)).hex(":") if kind == _ETHERNET else ""


def encode_speeds() -> bytes:
    """Encode this host's interface speeds as the status value SPEEDS, which is published to the other nodes.

    Raises OSError if the interfaces cannot be queried.
    """
    speeds = {name: read_speed(name) for name in sorted({one.interface for one in list_addresses() if one.usable})}
    return json.dumps({name: speed for name, speed in speeds.items() if speed}).encode()


def decode_speeds(data: bytes) -> dict[str, int]:
    """Decode a node's status value SPEEDS, and return each interface's speed in Mbit/s. Skip invalid entries."""
    try:
        speeds = json.loads(data)
    except (ValueError, RecursionError):
        return {}
    return {name: one for name, one in speeds.items() if isinstance(one, int)} if isinstance(speeds, dict) else {}


def _ethtool(interface: str, request: bytes) -> bytes:
    """Send a request to an interface's driver. Return the answer, or b"" if the driver does not support it."""
    buffer = array.array("B", request.ljust(_SETTINGS_BYTES, b"\0"))
    try:
        _call(_SIOCETHTOOL, interface, struct.pack("P", buffer.buffer_info()[0]))
    except OSError:
        return b""
    return buffer.tobytes()


def _call(request: int, interface: str, value: bytes) -> bytes:
    """Call ioctl(2) with a struct ifreq. Raises OSError."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as any_socket:
        return fcntl.ioctl(any_socket, request, struct.pack("16s", interface.encode()[:15]) + value.ljust(24, b"\0"))
