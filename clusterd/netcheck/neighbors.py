"""Finds other devices on this host's networks, and measures the latency to them. They need not run clusterd."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import select
import socket
import statistics
import struct
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from clusterd.host.waiting import Deadline
from clusterd.netcheck.tcp_latency import HostLatency, measure_host

ATTEMPTS = 5
"""Number of connections to each neighbor."""
MAX_NEIGHBORS = 32
"""Maximum number of neighbors that are measured for each interface and address family."""
_SEARCH_TIMEOUT = 0.2  # seconds
_SPACING = 0.005  # seconds between two neighbors; in a burst, the measurements would delay each other
_ECHO_REQUEST, _ECHO_REPLY = bytes([128, 0, 0, 0, 0, 0, 0, 0]), bytes([129])  # ICMPv6; the kernel adds the checksum


class NetworkQuality(NamedTuple):
    """The measured quality of the network at an interface.

    neighbors: number of devices that have answered.
    latency_s: median of their latencies, in seconds; None if no device has answered.
    loss:      fraction of their replies that were lost, from 0 to 1.
    """

    neighbors: int = 0
    latency_s: float | None = None
    loss: float = 0.0


def measure_networks(interfaces: Iterable[str], port: int) -> dict[str, NetworkQuality]:
    """Measure the networks of these interfaces concurrently.

    port: the TCP port to connect to on each neighbor (see `measure_host`).
    """
    names, turns = list(interfaces), itertools.count()
    families = _ipv4_neighbors(), _ipv6_neighbors(names)

    async def measure_neighbor(ip: str) -> HostLatency:
        await asyncio.sleep(next(turns) * _SPACING)
        return await measure_host(ip, port, ATTEMPTS)

    async def measure_network(name: str) -> NetworkQuality:
        pending = (asyncio.gather(*map(measure_neighbor, known.get(name, [])[:MAX_NEIGHBORS])) for known in families)
        # Most hosts answer in both families, so only the family with more answers counts.
        return max(map(_summarize, await asyncio.gather(*pending)), key=lambda quality: quality.neighbors)

    async def measure_all() -> list[NetworkQuality]:
        return await asyncio.gather(*map(measure_network, names))

    return dict(zip(names, asyncio.run(measure_all()), strict=True))


def _summarize(hosts: list[HostLatency]) -> NetworkQuality:
    if not (answers := [(one.latency_s, one.loss) for one in hosts if one.latency_s is not None]):
        return NetworkQuality()
    latencies, losses = zip(*answers, strict=True)
    return NetworkQuality(len(answers), statistics.median(latencies), statistics.mean(losses))


def _ipv6_neighbors(interfaces: list[str]) -> dict[str, list[str]]:
    """Return, for each interface, the hosts that answer a ping to the IPv6 all-nodes address. This requires root.

    The ping finds Linux hosts even on a new network, where no addresses are configured and the ARP table is empty.
    """
    found: dict[str, list[str]] = {}
    with contextlib.suppress(OSError), socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as icmp:
        icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
        for name in interfaces:
            with contextlib.suppress(OSError):  # the interface has no IPv6
                icmp.sendto(_ECHO_REQUEST, socket.MSG_DONTWAIT, ("ff02::1", 0, 0, socket.if_nametoindex(name)))
        deadline = Deadline(_SEARCH_TIMEOUT)
        while (left := deadline.left) and select.select([icmp], [], [], left)[0]:
            kind, (ip, _, _, scope) = icmp.recvfrom(1, socket.MSG_DONTWAIT)
            if kind == _ECHO_REPLY and scope:
                found.setdefault(socket.if_indextoname(scope), []).append(f"{ip}%{scope}")
    return {name: list(dict.fromkeys(addresses)) for name, addresses in found.items()}


def _ipv4_neighbors() -> dict[str, list[str]]:
    """Return the IPv4 neighbors of each interface: first its gateways, then the addresses in its ARP table."""
    found: dict[str, list[str]] = {}
    with contextlib.suppress(OSError):
        for line in Path("/proc/net/route").read_text().splitlines()[1:]:
            interface, _, gateway, *_ = line.split()
            if int(gateway, 16):
                found.setdefault(interface, []).append(socket.inet_ntoa(struct.pack("=I", int(gateway, 16))))
        for line in Path("/proc/net/arp").read_text().splitlines()[1:]:
            ip, _, flags, _, _, interface = line.split()
            if int(flags, 16) and ip not in found.setdefault(interface, []):
                found[interface].append(ip)
    return found
