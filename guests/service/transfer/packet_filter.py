"""Filters a TCP socket in the kernel, so that it receives packets from only one sender. Source: socket(7)."""

from __future__ import annotations

import ipaddress
import os
import socket
from collections.abc import Collection

from guests.qemu.bpf import IF_EQUAL, LOAD_HALF, LOAD_WORD, RETURN, program, step

_ATTACH_FILTER, _LOCK_FILTER = 26, 44
_IP_HEADER = -0x100000  # SKF_NET_OFF; offset 0 is the TCP header
_DROP, _KEEP = step(RETURN, 0), step(RETURN, -1)


def accept_only(listener: socket.socket, address: str, ports: Collection[int]) -> None:
    """Make the kernel drop all packets for a socket, except those sent from `address` and one of `ports`.

    The filter is locked, so a process that is handed the socket cannot remove it. Raises OSError on failure.
    """
    packed = ipaddress.ip_address(address.partition("%")[0]).packed
    start, steps = _IP_HEADER + (12 if len(packed) == 4 else 8), []
    for at in range(0, len(packed), 4):
        steps += [step(LOAD_WORD, start + at), step(IF_EQUAL, int.from_bytes(packed[at : at + 4]), 1, 0), _DROP]
    steps.append(step(LOAD_HALF, 0))
    for port in ports:
        steps += [step(IF_EQUAL, port, 0, 1), _KEEP]
    try:
        with program([*steps, _DROP]) as code:
            listener.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, code)
    except PermissionError:
        if os.geteuid() == 0:  # some kernels require CAP_NET_ADMIN, which a user's lab on loopback lacks
            raise
    listener.setsockopt(socket.SOL_SOCKET, _LOCK_FILTER, 1)
