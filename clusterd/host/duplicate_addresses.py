"""Finds other machines that use this host's addresses, as specified in RFC 5227 (ARP) and RFC 4862 (IPv6)."""

from __future__ import annotations

import fcntl
import ipaddress
import select
import socket
import struct
import time
from collections.abc import Mapping
from pathlib import Path

_ETHERTYPE = 0x0806
_PACKET = struct.Struct("!HHBBH6s4s6s4s")  # after the Ethernet header: hardware, protocol, sizes, operation, addresses
_HEAD = struct.Struct("!6s6sH")
_ETHERNET = 1  # ARPHRD_ETHER
_SIOCGIFHWADDR = 0x8927
_PROBES = 3
_INTERVAL = 0.2
"""Seconds to wait for answers after each probe."""
_DUPLICATE = 0x08  # IFA_F_DADFAILED


def find_duplicates(addresses: Mapping[str, str]) -> dict[str, str]:
    """Return the addresses that another machine also uses, each with that machine's hardware address.

    addresses: maps each of this host's addresses to its interface. Only Ethernet interfaces are checked.
    Raises OSError if the probes cannot be sent. For unprivileged users, the error is a PermissionError.
    """
    found = _failed_ipv6(set(addresses))
    wanted = {socket.inet_aton(ip): (ip, name) for ip, name in addresses.items() if ":" not in ip}
    own = {name: _hardware(name) for _, name in socket.if_nameindex()}
    sockets: dict[str, socket.socket] = {}
    try:
        for _, name in wanted.values():
            if name not in sockets and own[name] is not None:
                sockets[name] = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ETHERTYPE))
                sockets[name].bind((name, _ETHERTYPE))
        for _ in range(_PROBES if sockets else 0):
            for packed, (_, name) in wanted.items():
                if name in sockets:
                    sockets[name].send(_probe(packed, sockets[name].getsockname()[4]))
            until = time.monotonic() + _INTERVAL
            while (left := until - time.monotonic()) > 0:
                for ready in select.select(list(sockets.values()), [], [], left)[0]:
                    sender, hardware = _read(ready.recv(1500))
                    if sender in wanted and hardware not in own.values():
                        found[wanted[sender][0]] = hardware.hex(":")
    finally:
        for one in sockets.values():
            one.close()
    return found


def _hardware(interface: str) -> bytes | None:
    """Return the hardware address of an Ethernet interface, or None for any other interface."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        found = fcntl.ioctl(any_socket, _SIOCGIFHWADDR, struct.pack("16s24x", interface.encode()))
    (kind,) = struct.unpack_from("=H", found, 16)
    return found[18:24] if kind == _ETHERNET else None


def _probe(address: bytes, hardware: bytes) -> bytes:
    """Return an ARP request without a sender address, so that it changes no ARP table."""
    request = _PACKET.pack(1, 0x0800, 6, 4, 1, hardware, bytes(4), bytes(6), address)
    return _HEAD.pack(b"\xff" * 6, hardware, _ETHERTYPE) + request


def _read(frame: bytes) -> tuple[bytes, bytes]:
    """Return the IP address and the hardware address that the sender of an ARP packet claims to have."""
    if len(frame) < _HEAD.size + _PACKET.size:
        return b"", b""
    fields = _PACKET.unpack_from(frame, _HEAD.size)
    return fields[6], fields[5]


def _failed_ipv6(addresses: set[str], table: Path = Path("/proc/net/if_inet6")) -> dict[str, str]:
    """Return the IPv6 addresses that the kernel does not use, because another machine had them first."""
    try:
        rows = [line.split() for line in table.read_text().splitlines()]
    except FileNotFoundError:  # this host has no IPv6
        return {}
    failed = {str(ipaddress.IPv6Address(bytes.fromhex(row[0]))) for row in rows if int(row[4], 16) & _DUPLICATE}
    return dict.fromkeys(sorted(failed & addresses), "found by the kernel")
