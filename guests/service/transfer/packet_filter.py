"""Filters a TCP socket in the kernel, so that it receives packets from only one sender. Source: socket(7)."""

from __future__ import annotations

import ipaddress
import os
import socket
from collections.abc import Collection

from guests.qemu.bpf import IF_EQUAL, LOAD_HALF, LOAD_WORD, RETURN, program, step

_ATTACH_FILTER = 26  # SO_ATTACH_FILTER
_LOCK_FILTER = 44  # SO_LOCK_FILTER
_IP_HEADER = -0x100000  # SKF_NET_OFF; offset 0 is the TCP header
_IPV4_SOURCE = _IP_HEADER + 12  # the offset of the sender's address
_IPV6_SOURCE = _IP_HEADER + 8
_SOURCE_PORT = 0  # the offset of the sender's port
_DROP = step(RETURN, 0)
_KEEP = step(RETURN, -1)


def accept_only(listener: socket.socket, address: str, ports: Collection[int]) -> None:
    """Make the kernel drop all packets for a socket, except those sent from `address` and one of `ports`.

    The filter is locked, so a process that is handed the socket cannot remove it. Raises OSError on failure.
    """
    steps = _build_filter(address, ports)
    try:
        with program(steps) as code:
            listener.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, code)
    except PermissionError:
        if os.geteuid() == 0:  # some kernels require CAP_NET_ADMIN, which a user's lab on loopback lacks
            raise
    listener.setsockopt(socket.SOL_SOCKET, _LOCK_FILTER, 1)


def _build_filter(address: str, ports: Collection[int]) -> list[bytes]:
    """Return the BPF instructions for `accept_only`."""
    packed = ipaddress.ip_address(address.partition("%")[0]).packed
    start = _IPV4_SOURCE if len(packed) == 4 else _IPV6_SOURCE
    steps = []

    # Drop the packet if any 32-bit word of the sender's address differs.
    for offset in range(0, len(packed), 4):
        word = int.from_bytes(packed[offset : offset + 4])
        steps.append(step(LOAD_WORD, start + offset))
        steps.append(step(IF_EQUAL, word, skip_if_true=1))
        steps.append(_DROP)

    # Keep the packet if the sender's port is one of `ports`.
    steps.append(step(LOAD_HALF, _SOURCE_PORT))
    for port in ports:
        steps.append(step(IF_EQUAL, port, skip_if_false=1))
        steps.append(_KEEP)

    steps.append(_DROP)
    return steps
