"""Records or cuts the TCP connections between a lab's nodes that carry migrations. Needs root."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

import pytest

from guests.service.transfer.connections import PORTS

needs_root = pytest.mark.needs("root")
_SO_RCVBUFFORCE, _ETH_P_IP = 33, 0x0800


@dataclass
class Wire:
    data: bytearray = field(default_factory=bytearray)
    addresses: set[str] = field(default_factory=set)


@contextmanager
def wiretap(base: int) -> Iterator[Wire]:
    """Yield a record that has, after the block, the packets of the addresses 127.BASE.x.x."""
    wire = Wire()
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as tap:
        tap.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 256 << 20)
        tap.bind(("lo", _ETH_P_IP))
        yield wire
        with suppress(BlockingIOError):
            while packet := tap.recv(1 << 17):
                ports = int.from_bytes(packet[20:22]), int.from_bytes(packet[22:24])
                if packet[9] == socket.IPPROTO_TCP and packet[17] == base and any(port in PORTS for port in ports):
                    wire.data += packet
                    wire.addresses |= {socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])}


@contextmanager
def cut_transfers(base: int) -> Iterator[None]:
    """Drop all TCP packets between the addresses 127.BASE.x.x."""
    table, rule = f"table ip guests{base}", f"ip daddr 127.{base}.0.0/16 ip protocol tcp drop"
    rules = f"{table} {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", f"delete {table}"], check=True)
