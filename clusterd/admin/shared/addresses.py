"""Determines this host's address on each link, from the command line or by resolving the host name."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Mapping, Sequence

from clusterd.admin.shared.names import LinkAddress
from clusterd.client import Client, NotFound, UsageError
from clusterd.config.values import parse_ip
from clusterd.host import resolver
from clusterd.host.deadlines import look_up
from clusterd.host.interfaces import ADDRESSES, InterfaceAddress, decode_published, list_addresses

DEFAULT_IP_VERSION = "ipv4-6"
"""The `ip_version` of a new cluster. IPv4 is preferred for host names with addresses of both families."""
Choose = Callable[[str, Sequence[InterfaceAddress]], str]
"""Receives why the host's name is of no use, and the host's addresses. Returns one of them, or "" for none."""


def resolve_own_links(
    given: Mapping[int, LinkAddress], name: str, ip_version: str = DEFAULT_IP_VERSION, choose: Choose | None = None
) -> dict[int, LinkAddress]:
    """Return this node's links, with host names resolved to IP addresses.

    The configuration stores IP addresses, because a host name may later resolve to a different address. If no link is
    given, link 0 uses `default_address`. Raises UsageError if an address is unusable or is given for two links.
    """
    if not given:
        return {0: LinkAddress(default_address(name, ip_version, choose))}
    found = {link: one._replace(address=_own(link, one.address, ip_version)) for link, one in sorted(given.items())}
    taken: dict[str, int] = {}
    for link, one in found.items():
        if one.address in taken:
            raise UsageError(f"--link{link}: {one.address} is already used by link {taken[one.address]}")
        taken[one.address] = link
    return found


def resolve_address(name: str, ip_version: str) -> str | None:
    """Resolve a host name, or normalize an IP address. Return None if the name does not resolve."""
    if (ip := parse_ip(name)) is not None:
        return ip
    try:
        return resolver.choose_address(look_up(name), ip_version)
    except OSError:
        return None


def _own(link: int, address: str, ip_version: str) -> str:
    if missing := resolver.missing_interface(address):
        raise UsageError(f"--link{link}: {address}: this host has no interface {missing}", _choice())
    ip = resolve_address(address, ip_version)
    if ip is None:
        raise UsageError(f"--link{link}: {address} does not resolve on this host", "use an IP address instead")
    named = "" if ip == address else f" (the address of {address})"
    if not resolver.is_local(ip):
        raise UsageError(f"--link{link}: {ip}{named} is not an address of this host", _choice(link))
    if any(one.ip == ip and one.temporary for one in list_addresses()):
        raise UsageError(f"--link{link}: {ip}{named} is a temporary address, which changes within days", _choice(link))
    if named and ipaddress.ip_address(ip.partition("%")[0]).is_loopback:
        raise UsageError(
            f"--link{link}: {ip}{named} is a loopback address, which other hosts cannot reach", _choice(link)
        )
    return ip


def default_address(name: str, ip_version: str, choose: Choose | None = None) -> str:
    """Return the default address for link 0, which is normally the local address that the host's name resolves to.

    The name may not resolve, or may resolve to a loopback address, as on Debian. In that case, return the host's IPv4
    address if it has exactly one. A host without IPv4 uses its IPv6 address if it has exactly one.

    In all other cases, call `choose` to pick an address. Raises UsageError if no address is chosen.
    """
    ip, usable = resolve_address(name, ip_version), _usable()
    is_loopback = ip is not None and ipaddress.ip_address(ip.partition("%")[0]).is_loopback
    if ip is None or is_loopback:
        preferred = [one for one in usable if ipaddress.ip_address(one.ip).version == 4] or usable
        if len(preferred) == 1:
            return preferred[0].ip
    elif resolver.is_local(ip):
        return ip
    if ip is None:
        reason = f"this host's name, {name}, does not resolve, and no address is given for link 0"
    elif is_loopback:
        reason = f"this host's name, {name}, resolves to {ip}, a loopback address, which other hosts cannot reach"
    else:
        reason = f"this host's name, {name}, resolves to {ip}, which is not an address of this host"
    if choose and usable and (chosen := choose(reason, usable)):
        return chosen
    raise UsageError(reason, _choice())


def _choice(link: int = 0) -> str:
    """Return a hint that lists this host's usable addresses for a link."""
    usable = _usable()
    if not usable:
        return "give this host an address that other hosts can reach"
    listed = ", ".join(f"{one.ip} ({one.interface})" for one in usable[:6])
    return f"add --link{link} with one of {listed}" if len(usable) > 1 else f"add --link{link} {usable[0].ip}"


def _usable() -> list[InterfaceAddress]:
    return [one for one in list_addresses() if one.usable]


def published_addresses(client: Client, node: str) -> list[InterfaceAddress]:
    """Return the addresses that a node has published; an empty list if there are none or their format is unknown."""
    try:
        return decode_published(client.value(ADDRESSES, node)["data"])
    except NotFound:
        return []
