"""Measures the network to other hosts with TCP connections.

This needs no privileges, and works before clusterd uses the network as a link. The kernel of the other host answers,
whether or not a program accepts connections on the port.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import time
from contextlib import suppress
from typing import NamedTuple

ATTEMPTS, INTERVAL = 20, 0.01
"""Number of connections to each host, and the seconds between them."""
TIMEOUT = 0.8
"""Seconds after which a packet counts as lost. The kernel resends it after one second."""
_RESET_AT_END = struct.pack("ii", 1, 0)
_RTT_AT = 68  # offset of tcpi_rtt in struct tcp_info, in microseconds


class HostLatency(NamedTuple):
    """The measured latency and packet loss to another host.

    latency_s: the median round-trip time in seconds, or None if the host never answered.
    loss:      the fraction of attempts that got no answer, from 0 to 1.
    """

    latency_s: float | None
    loss: float


async def measure_host(ip: str, port: int, attempts: int = ATTEMPTS) -> HostLatency:
    """Measure the latency and packet loss to a host with TCP handshakes.

    port: any TCP port that the host's firewall does not block.
    """
    found = await asyncio.gather(*(_connect(ip, port, number * INTERVAL) for number in range(attempts)))
    times = sorted(one for one in found if one is not None)
    return HostLatency(times[len(times) // 2] if times else None, 1 - len(times) / attempts)


async def _connect(ip: str, port: int, delay: float) -> float | None:
    """Return the round-trip time of a TCP handshake, or None if the host does not answer."""
    await asyncio.sleep(delay)
    ip, _, scope = ip.partition("%")  # a link-local address ends with the index of its interface
    family, target = (socket.AF_INET6, (ip, port, 0, int(scope or 0))) if ":" in ip else (socket.AF_INET, (ip, port))
    with suppress(OSError), socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_AT_END)
        begun = time.monotonic()
        try:
            async with asyncio.timeout(TIMEOUT):
                await asyncio.get_running_loop().sock_connect(connection, target)
        except ConnectionRefusedError:  # an answer, too
            return time.monotonic() - begun
        measured: int = struct.unpack_from(
            "=I", connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 72), _RTT_AT
        )[0]
        return measured / 1e6
    return None
