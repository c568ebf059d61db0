"""Finds out how this host can be switched on over the network, and switches on other hosts.

A network card that is set to `wol g` powers its host on when it receives a *magic packet*: six bytes 0xFF, then the
card's address sixteen times. Routers do not forward these broadcasts.
"""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from clusterd.host import network_card
from clusterd.host.interfaces import list_addresses

KEY = "clusterd/wake"
"""The status value in which each node publishes its WakeFacts."""
PORT = 9
_MAX_CARDS = 8
_MAC = re.compile(r"(?:[0-9a-f]{2}:){5}[0-9a-f]{2}", re.IGNORECASE)
_UNSAFE = re.compile(r"[^\w.-]", re.ASCII)  # a card's name becomes part of a command that root is told to run


class Card(NamedTuple):
    """A network card. wakes: True if it is set to power the host on, False if it could be, None if it cannot."""

    interface: str
    mac: str
    wakes: bool | None


class WakeFacts(NamedTuple):
    """The facts that others need before a node sleeps. boot: the id of its host's current boot."""

    boot: str
    cards: tuple[Card, ...]

    def encode(self) -> bytes:
        return json.dumps({"boot": self.boot, "cards": self.cards}).encode()

    @classmethod
    def decode(cls, data: bytes) -> WakeFacts | None:
        """Decode another node's status value. Return None if it is invalid."""
        try:
            found = json.loads(data)
            cards = [
                Card(_UNSAFE.sub("_", name[:15]), find_macs(str(mac))[0], wakes)
                for name, mac, wakes in found["cards"][:_MAX_CARDS]
            ]
            return cls(found["boot"], tuple(cards)) if re.fullmatch(r"[0-9a-f-]{1,36}", found["boot"]) else None
        except (ValueError, TypeError, LookupError, RecursionError):
            return None


def read_boot_id() -> str:
    """Return the random id that the kernel draws at each boot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def list_cards() -> tuple[Card, ...]:
    """Return the connected cards that support wake-on-LAN, or else the interfaces with an address. Raises OSError.

    The cluster's addresses are often on a bridge or a bond, so it is their ports that are found.
    """
    wakes = {name: network_card.read_wake(name) for _, name in socket.if_nameindex()}
    able = [name for name, one in wakes.items() if one is not None and network_card.is_connected(name)]
    names = able or sorted({one.interface for one in list_addresses() if one.usable})
    cards = [Card(name, mac, wakes.get(name)) for name in names if (mac := network_card.read_mac(name))]
    return tuple(sorted(cards, key=lambda card: not card.wakes)[:_MAX_CARDS])


def find_macs(text: str) -> list[str]:
    """Return the first few hardware addresses in a text, in lower case."""
    return _MAC.findall(text.lower())[:_MAX_CARDS]


def send(macs: Iterable[str]) -> list[str]:
    """Broadcast a magic packet for each address on each of this host's networks. Return the interfaces used."""
    packets = [b"\xff" * 6 + bytes.fromhex(mac.replace(":", "")) * 16 for mac in macs]
    used: list[str] = []
    for own in sorted((one for one in list_addresses() if one.usable), key=lambda one: one.network.version):
        if own.interface in used:
            continue
        is_ipv4 = own.network.version == 4
        target = ("255.255.255.255", PORT) if is_ipv4 else ("ff02::1", PORT, 0, socket.if_nametoindex(own.interface))
        with suppress(OSError), socket.socket(socket.AF_INET if is_ipv4 else socket.AF_INET6, socket.SOCK_DGRAM) as out:
            out.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            out.bind((own.ip, 0))  # the source address selects the interface
            for packet in packets:
                out.sendto(packet, target)
            used.append(own.interface)
    return used
