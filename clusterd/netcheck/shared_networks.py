"""Finds the networks that the nodes have in common, from the addresses that they publish (host/interfaces.py)."""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from clusterd.host.interfaces import InterfaceAddress
from clusterd.text import join_names

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


@dataclass(frozen=True, slots=True)
class SharedNetwork:
    """An IP network in which at least one node has an address.

    nodes: node name -> its addresses in this network. Every node of the cluster has an entry.
    """

    network: Network
    nodes: Mapping[str, tuple[InterfaceAddress, ...]]

    @property
    def addresses(self) -> dict[str, str]:
        """A map from node name to IP address, for the nodes that have exactly one address in this network."""
        return {name: found[0].ip for name, found in self.nodes.items() if len(found) == 1}

    def slowest(self, speeds: Mapping[str, Mapping[str, int]]) -> int | None:
        """Return the speed of the slowest interface in Mbit/s, or None if any interface's speed is unknown.

        speeds: node name -> interface -> its speed.
        """
        known = [speeds.get(name, {}).get(one.interface) for name, found in self.nodes.items() for one in found]
        return min((speed for speed in known if speed), default=None) if all(known) else None

    @property
    def problem(self) -> str:
        """The reason why the network cannot be used as a link, or ""."""
        if missing := [name for name, found in self.nodes.items() if not found]:
            return f"{_join(missing)} {_have(missing)} no address in it"
        if several := [name for name, found in self.nodes.items() if len(found) > 1]:
            return f"{_join(several)} {_have(several)} several addresses in it"
        repeated, count = Counter(self.addresses.values()).most_common(1)[0]
        return f"{count} nodes have the same address, {repeated}" if count > 1 else ""


def find_networks(published: Mapping[str, Iterable[InterfaceAddress]]) -> list[SharedNetwork]:
    """Return all IP networks in which the nodes have addresses.

    Networks that can be used as a cluster link come first. Apart from that, networks with more nodes come first.

    published: node name -> its addresses, for all nodes of the cluster.
    """
    held = {name: [(ipaddress.ip_address(one.ip), one) for one in found] for name, found in published.items()}
    networks = {one.network for found in published.values() for one in found}
    shared = [
        SharedNetwork(
            network,
            {
                name: tuple(one for ip, one in found if ip.version == network.version and ip in network)
                for name, found in held.items()
            },
        )
        for network in networks
    ]
    return sorted(shared, key=_order)


def _order(one: SharedNetwork) -> tuple[bool, int, int, Network]:
    return bool(one.problem), -sum(bool(found) for found in one.nodes.values()), one.network.version, one.network


def _have(names: list[str]) -> str:
    return "has" if len(names) == 1 else "have"


def _join(names: list[str]) -> str:
    return join_names(names, ", ", limit=4)
