"""Resolves the addresses in a nodelist, and determines which of them belong to this host."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from clusterd.config.values import parse_ip
from clusterd.host.own_thread import run_in_own_thread
from transport.config import TransportConfig
from transport.ids import LinkId, NodeId
from transport.link.events import Address
from transport.link.links import Resolve

RESOLVE_TIMEOUT = 10.0  # seconds
ANY_VERSION = "ipv6-4"


def host_names(config: TransportConfig) -> set[str]:
    """Return the addresses in the nodelist that are host names."""
    return {a for n in config.nodes.values() for a in n.addresses.values() if parse_ip(a) is None}


def resolve_nodes(config: TransportConfig, known: dict[str, str]) -> Resolve:
    """Return the address of each node on each link: (node, link) -> (IP address, port).

    known: host name -> IP address. Links whose host name has no address in `known` are omitted.
    """
    found: dict[tuple[NodeId, LinkId], Address] = {}
    for node in config.nodes.values():
        for link, text in node.addresses.items():
            ip = parse_ip(text) or known.get(text)
            if ip:
                found[node.id, link] = (ip, config.links[link].port)
    return found


def families(ip_version: str) -> tuple[socket.AddressFamily, ...]:
    """Return the address families for a `totem.ip_version` (corosync.conf(5)), starting with the preferred one."""
    named = {"4": socket.AF_INET, "6": socket.AF_INET6}
    return tuple(named[digit] for digit in ip_version.removeprefix("ipv").split("-"))


def choose_address(answers: Iterable[tuple[Any, ...]], ip_version: str) -> str | None:
    """Return the best address from a getaddrinfo(3) result, or None if `ip_version` permits none of the addresses.

    This is the first address of the preferred family or, if there is none, the first address of the other permitted
    family.
    """
    return next(iter(order_addresses([str(answer[4][0]) for answer in answers], ip_version)), None)


def order_addresses(ips: Sequence[str], ip_version: str) -> list[str]:
    """Return the IP addresses that `ip_version` permits, the preferred family first."""
    return [ip for family in families(ip_version) for ip in ips if (":" in ip) == (family == socket.AF_INET6)]


async def resolve_names(names: set[str], ip_version: str) -> dict[str, str]:
    """Resolve host names, and return name -> IP address. Names that do not resolve are omitted.

    Each name is resolved in its own thread, because the loop's getaddrinfo runs only a few lookups at once. If no DNS
    server responded, stalled lookups would delay the names in /etc/hosts beyond the timeout.

    ip_version: the value of `totem.ip_version`.
    """

    def look_up(name: str) -> str | None:
        return choose_address(_look_up(name), ip_version)

    tasks = {name: asyncio.create_task(run_in_own_thread(partial(look_up, name))) for name in sorted(names)}
    if not tasks:
        return {}
    done, stalled = await asyncio.wait(tasks.values(), timeout=RESOLVE_TIMEOUT)
    for task in stalled:
        task.cancel()
    return {name: ip for name, task in tasks.items() if task in done and (ip := task.result()) is not None}


async def resolve_all(host: str, ip_version: str) -> list[str]:
    """Return all addresses of a host that `ip_version` permits, the preferred family first. The result may be empty."""
    if (ip := parse_ip(host)) is not None:
        return [ip]
    answers = await run_in_own_thread(partial(_look_up, host))
    return order_addresses([str(each[4][0]) for each in answers], ip_version)


def _look_up(name: str) -> list[tuple[Any, ...]]:
    try:
        return list(socket.getaddrinfo(name, None, type=socket.SOCK_DGRAM))
    except (OSError, UnicodeError):  # UnicodeError: not a valid host name
        return []


def is_local(ip: str) -> bool:
    """Return True if a socket on this host can be bound to `ip`."""
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as probe:
        try:
            where = socket.getaddrinfo(ip, 0, family, socket.SOCK_DGRAM, flags=socket.AI_NUMERICHOST)[0][4]
            probe.bind(where)
        except OSError:
            return False
    return True


def missing_interface(address: str) -> str:
    """Return the interface named in a link-local address if this host does not have it, otherwise ""."""
    scope = address.partition("%")[2]
    try:
        if scope.isdecimal():
            socket.if_indextoname(int(scope))
        elif scope:
            socket.if_nametoindex(scope)
    except (OSError, OverflowError):
        return scope
    return ""


def find_local(addresses: set[str], bound: Callable[[str], bool] = is_local) -> tuple[str, ...]:
    """Return the `addresses` that belong to this host.

    Loopback addresses do not count, because every host has them.
    """
    found: list[str] = []
    for text in sorted(addresses):
        ip = parse_ip(text)
        if ip is not None and not ipaddress.ip_address(ip.partition("%")[0]).is_loopback and bound(ip):
            found.append(text)
    return tuple(found)


def find_local_names(addresses: set[str]) -> tuple[str, ...]:
    """Return the host names among `addresses` that resolve to a non-loopback address of this host."""
    from clusterd.control.client_errors import Timeout
    from clusterd.host.deadlines import NAME_TIMEOUT, call_within

    def find() -> tuple[str, ...]:
        return tuple(name for name in names if find_local({str(answer[4][0]) for answer in _look_up(name)}))

    names = sorted(text for text in addresses if parse_ip(text) is None)
    try:
        return call_within(NAME_TIMEOUT, find, "the names were not resolved") if names else ()
    except Timeout:
        return ()
