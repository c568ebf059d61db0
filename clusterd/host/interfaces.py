"""Lists the addresses of this host's network interfaces, and those that other nodes publish.

This host's addresses are read through rtnetlink(7), because the standard library cannot list IPv6 or secondary
addresses.
"""

from __future__ import annotations

import ipaddress
import json
import socket
import struct
import sys
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from transport.ids import MAX_LINKS

ADDRESSES = "clusterd/addresses"
"""The status value in which each node publishes its addresses."""

_NEWLINK, _GETLINK, _NEWADDR, _GETADDR, _DONE, _ERROR = 16, 18, 20, 22, 3, 2
_REQUEST_DUMP = 0x301
_HEAD = struct.Struct("=IHHII")
_LINK = struct.Struct("=BxHiII")  # struct ifinfomsg
_ADDRESS = struct.Struct("=BBBBI")  # struct ifaddrmsg
_ATTRIBUTE = struct.Struct("=HH")
_IFLA_NAME, _IFLA_MTU, _IFA_ADDRESS, _IFA_LOCAL = 3, 4, 1, 2
_LOOPBACK, _RUNNING = 0x8, 0x40
_IFA_F_TEMPORARY = 0x1  # for IPv4, this bit marks a secondary address


class InterfaceAddress(NamedTuple):
    """An address on a network interface.

    interface: name of the interface.
    ip:        the address. An IPv6 link-local address includes a scope, such as `%eth0`.
    prefix:    length of the network prefix, in bits.
    mtu:       the largest IP packet that the interface can send, in bytes. It is 0 if unknown, which is the case for
               addresses of other nodes.
    loopback:  True if the interface is a loopback device.
    temporary: True for an IPv6 privacy address, which the kernel replaces within days (RFC 8981).
    up:        False if the interface is switched off, or has no carrier.
    """

    interface: str
    ip: str
    prefix: int
    mtu: int = 0
    loopback: bool = False
    temporary: bool = False
    up: bool = True

    @property
    def network(self) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
        return ipaddress.ip_network(f"{self.ip.partition('%')[0]}/{self.prefix}", strict=False)

    @property
    def usable(self) -> bool:
        """True if other hosts can reach this host at this address for good, without specifying a scope."""
        address = ipaddress.ip_address(self.ip)
        return not (self.temporary or address.is_loopback or address.is_link_local or address.is_multicast)


def list_addresses() -> list[InterfaceAddress]:
    """Return all addresses of this host, in the kernel's order. Raises OSError."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, socket.NETLINK_ROUTE) as kernel:
        kernel.settimeout(1.0)  # only a safeguard, because the kernel replies immediately
        links: dict[int, tuple[str, int, int]] = {}
        for body in _dump(kernel, _GETLINK, _NEWLINK):
            _, _, index, flags, _ = _LINK.unpack_from(body)
            found = _attributes(body[_LINK.size :])
            name = found.get(_IFLA_NAME, b"").rstrip(b"\0").decode(errors="replace")
            links[index] = (name, int.from_bytes(found.get(_IFLA_MTU, b""), sys.byteorder), flags)
        addresses = []
        for body in _dump(kernel, _GETADDR, _NEWADDR):
            _, prefix, flags, _, index = _ADDRESS.unpack_from(body)
            found = _attributes(body[_ADDRESS.size :])
            packed = found.get(_IFA_LOCAL, found.get(_IFA_ADDRESS, b""))
            if len(packed) in (4, 16) and index in links:
                name, mtu, state = links[index]
                loopback, up = bool(state & _LOOPBACK), bool(state & _RUNNING)
                ip = ipaddress.ip_address(packed)
                scope = f"%{name}" if ip.is_link_local and ip.version == 6 else ""
                temporary = ip.version == 6 and bool(flags & _IFA_F_TEMPORARY)
                addresses.append(InterfaceAddress(name, f"{ip}{scope}", prefix, mtu, loopback, temporary, up))
    return addresses


def find_address(ip: str, addresses: list[InterfaceAddress]) -> InterfaceAddress | None:
    """Return the entry for an address of this host, or None. All of 127.0.0.0/8 belongs to the loopback interface."""
    for each in addresses:
        if each.ip == ip:
            return each
    plain = ipaddress.ip_address(ip.partition("%")[0])
    return next((each for each in addresses if each.loopback and plain.is_loopback), None)


def encode_usable() -> bytes:
    """Encode this host's usable addresses as the status value ADDRESSES, which is published to the other nodes.

    Raises OSError if the addresses cannot be listed.
    """
    return encode_addresses(one for one in list_addresses() if one.usable)


def encode_addresses(addresses: Iterable[InterfaceAddress]) -> bytes:
    rows = [[one.interface, one.ip, one.prefix] for one in addresses]
    return json.dumps(rows, separators=(",", ":")).encode()


def decode_published(data: bytes) -> list[InterfaceAddress]:
    """Decode the addresses in a node's status value ADDRESSES. Return an empty list if the format is unknown."""
    try:
        return [_decode(*row) for row in json.loads(data)]
    except (ValueError, TypeError, RecursionError):
        return []


def _decode(interface: Any, ip: Any, prefix: Any) -> InterfaceAddress:
    """Check and decode a published address. Raises TypeError or ValueError."""
    if not (isinstance(interface, str) and isinstance(ip, str) and isinstance(prefix, int)):
        raise TypeError
    ipaddress.ip_network(f"{ip}/{prefix}", strict=False)
    return InterfaceAddress(interface, ip, prefix)


def _dump(kernel: socket.socket, what: int, answer: int) -> Iterator[bytes]:
    """Send a request to the kernel, and yield the body of each reply."""
    kernel.send(_HEAD.pack(_HEAD.size + _LINK.size, what, _REQUEST_DUMP, what, 0) + bytes(_LINK.size))
    while True:
        data = kernel.recv(1 << 17)
        while len(data) >= _HEAD.size:
            size, kind, _, number, _ = _HEAD.unpack_from(data)
            if kind in (_DONE, _ERROR) or size < _HEAD.size:
                return
            if kind == answer and number == what:
                yield data[_HEAD.size : size]
            data = data[size + 3 & ~3 :]


def _attributes(data: bytes) -> dict[int, bytes]:
    found = {}
    while len(data) >= _ATTRIBUTE.size:
        size, kind = _ATTRIBUTE.unpack_from(data)
        if size < _ATTRIBUTE.size:
            break
        found[kind] = data[_ATTRIBUTE.size : size]
        data = data[size + 3 & ~3 :]
    return found


def encode_lab_addresses(address: str) -> bytes:
    """Encode the addresses that a node of a test cluster publishes: one loopback address for each possible link.

    address: the node's address on link 0. If it is not a loopback address, the host's real addresses are used instead.
    """
    parts = address.split(".")
    if parts[0] != "127" or len(parts) != 4:
        return encode_usable()
    _, base, _, node = parts
    return encode_addresses(InterfaceAddress(f"lab{k}", f"127.{base}.{k}.{node}", 24) for k in range(MAX_LINKS))
