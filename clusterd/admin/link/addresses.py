"""Determines the nodes' addresses and the keys of a link that is added or changed."""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from typing import TYPE_CHECKING

from clusterd.admin.shared.addresses import DEFAULT_IP_VERSION, published_addresses, resolve_address
from clusterd.admin.shared.node_lookup import find_node
from clusterd.client import Client, UsageError
from clusterd.host.interfaces import InterfaceAddress
from clusterd.host.waiting import Deadline

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node

_PUBLISHED_WITHIN = 5.0  # seconds in which a node that has just started publishes its addresses


def interface_keys(priority: int | None, port: int | None) -> dict[str, str]:
    """Return the keys to set in a link's `interface` section."""
    given = {"knet_link_priority": priority, "mcastport": port}
    return {key: str(value) for key, value in given.items() if value is not None}


def resolve_addresses(client: Client, pairs: Sequence[tuple[str, str]]) -> dict[int, str]:
    """Return node id -> IP address for pairs of a node and an address."""
    return {find_node(client, node)["id"]: resolve(address) for node, address in pairs}


def resolve(address: str) -> str:
    """Return the IP address of a host name. The name itself is not stored, because it may later resolve differently."""
    ip = resolve_address(address, DEFAULT_IP_VERSION)
    if ip is None:
        raise UsageError(f"{address} is neither an IP address nor a host name that resolves here")
    return ip


def find_address(client: Client, node: Node, network: str) -> str:
    """Return the address that a node has in a network. Raises UsageError if it has none, or more than one."""
    inside = ipaddress.ip_network(network)
    ips = [one.ip for one in _published_addresses(client, node) if ipaddress.ip_address(one.ip) in inside]
    if len(ips) != 1:
        found = f"{len(ips)} addresses ({', '.join(ips)})" if ips else "no address"
        hint = f"add {node['name']}=ADDRESS" + ("" if ips else "; new addresses are detected within a minute")
        raise UsageError(f"{node['name']} has {found} in {network}", hint)
    return ips[0]


def _published_addresses(client: Client, node: Node) -> list[InterfaceAddress]:
    """Return the addresses that a node has published. If it has just started, wait until it does."""
    deadline = Deadline(_PUBLISHED_WITHIN)
    while not (found := published_addresses(client, node["name"])) and node["online"] and deadline.sleep(0.1):
        pass
    return found
