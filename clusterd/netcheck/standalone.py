"""Measures networks on a host without a daemon, with sockets on the ports that a cluster would use."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from clusterd.control.client_errors import Failed
from clusterd.host import interfaces
from clusterd.host.sockets import port_owner
from clusterd.netcheck.probing import Probing, encode_heard, encode_result
from transport.ids import LinkId
from transport.io.alarm import clock
from transport.io.sockopts import SocketTrouble, open_socket
from transport.io.udp import Datagram, UdpSockets
from transport.link.events import Address
from transport.probe.prober import ProbePath
from transport.probe.wire import PREFIX

if TYPE_CHECKING:
    from clusterd.control.responses.network import ProbeHeard, ProbeRow, ProbeTarget

_ANY = ("0.0.0.0", "::")
_LARGEST = 9000
_ABSENT = frozenset({errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL})


async def measure_paths(targets: list[ProbeTarget], secret: bytes, seconds: float) -> list[ProbeRow]:
    """Measure the paths to these targets. Raises Failed if a port is in use, or a target has no route."""
    held = interfaces.list_addresses()
    sources = [(find_source_address(target["address"]), target["port"]) for target in targets]
    numbers = {source: number for number, source in enumerate(dict.fromkeys(sources))}  # one socket each
    ways = []
    for target, source in zip(targets, sources, strict=True):
        holder = interfaces.find_address(source[0], held)
        largest = min(_LARGEST, holder.mtu) if holder is not None else _LARGEST
        ways.append(ProbePath(target["name"], numbers[source], (target["address"], target["port"]), largest))
    with _sockets({number: source for source, number in numbers.items()}) as probing:
        found = await probing.probe(ways, secret, seconds)
    rows = [encode_result(way, source, each) for way, source, each in zip(ways, sources, found, strict=True)]
    for row, target in zip(rows, targets, strict=True):
        row["link"] = target["link"]
    return rows


async def listen(
    ports: dict[LinkId, int],
    secret: bytes,
    seconds: float,
    ready: Callable[[], None],
    once: bool = True,
    senders: Iterable[tuple[LinkId, str]] = (),
) -> list[ProbeHeard]:
    """Answer probes signed with this secret, and return their senders. Listens on `ports` on all local addresses.

    ready:   called when the ports are open.
    once:    True to stop as soon as the first measurement has ended.
    senders: link and IP address of each host that will send probes, if known.

    Raises Failed if a port is in use.
    """
    places: list[tuple[LinkId, Address]] = []
    for ip in _ANY:
        if _has_family(ip):
            places += [(link, (ip, port)) for link, port in ports.items()]
    expected = [
        (number, (sender, port))
        for number, (link, (ip, port)) in enumerate(places)
        for its_link, sender in senders
        if its_link == link and (":" in sender) == (":" in ip)
    ]
    with _sockets({number: address for number, (_, address) in enumerate(places)}, expected) as probing:
        ready()
        heard = [encode_heard(each) for each in await probing.listen(secret, seconds, once)]
    for each in heard:
        each["link"] = places[each["link"]][0]
    return heard


def find_source_address(ip: str) -> str:
    """Return the address from which this host sends to `ip`. Raises Failed if there is no route."""
    family, _, _, _, where = socket.getaddrinfo(ip, 9, type=socket.SOCK_DGRAM, flags=socket.AI_NUMERICHOST)[0]
    with socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as probe:
        try:
            probe.connect(where)  # sends nothing
        except OSError as error:
            raise Failed(f"no route to {ip}: {(error.strerror or str(error)).lower()}") from None
        found = str(probe.getsockname()[0])
    return f"{found}%{ip.partition('%')[2]}" if "%" in ip and "%" not in found else found


def _has_family(ip: str) -> bool:
    """Return True if this host supports the address family of `ip`."""
    try:
        open_socket((ip, 0)).close()
    except OSError as error:
        if error.errno in _ABSENT:
            return False
        raise
    return True


@contextmanager
def _sockets(addresses: dict[LinkId, Address], expected: Iterable[tuple[LinkId, Address]] = ()) -> Iterator[Probing]:
    """Yield a Probing object with one socket for each address. Raises Failed if a socket cannot be bound.

    addresses: socket number -> local address.
    expected:  (socket number, remote address) for each host that will send requests. Each host is sent a datagram
               first, so that the local stateful firewall treats its requests as replies.
    """
    for address in addresses.values():
        try:
            open_socket(address).close()
        except OSError as error:
            raise _bind_error(address, error) from None
    loop = asyncio.get_running_loop()

    def read(batch: Iterable[Datagram]) -> None:
        now = clock()
        for link, source, data in batch:
            if data[:1] == PREFIX:
                probing.receive_datagram(link, source, data, now)

    def trouble(event: SocketTrouble) -> None:
        if event.kind in ("refused", "unreachable") and event.address is not None:
            probing.on_refused(event.link, event.address, event.reason)

    sockets = UdpSockets(loop, addresses, read, trouble)
    probing = Probing(loop, sockets.send_probes)
    try:
        for number, address in expected:
            sockets.send_urgent(number, address, PREFIX)
        yield probing
    finally:
        probing.close()
        sockets.close()


def _bind_error(address: Address, error: OSError) -> Failed:
    ip, port = address
    if error.errno != errno.EADDRINUSE:
        return Failed(f"cannot listen on {ip}, port {port}: {(error.strerror or str(error)).lower()}")
    program = port_owner(port)
    hint = (
        "the daemon is not responding on the default socket; add --socket PATH"
        if program is not None and program.startswith("clusterd ")
        else "stop that program during the measurement, or use other ports with --ports"
    )
    return Failed(f"UDP port {port} is in use by {program or 'another program'}", hint)
