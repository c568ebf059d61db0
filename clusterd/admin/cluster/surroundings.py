"""Describes the networks of a host that is not in a cluster yet, and the clusters that it can reach."""

from __future__ import annotations

from typing_extensions import TypedDict

from clusterd.admin.cluster import discovery
from clusterd.admin.shared import addresses, this_node
from clusterd.client import UsageError
from clusterd.config.defaults import WEB_PORT
from clusterd.host import interfaces, network_card
from clusterd.netcheck.neighbors import measure_networks


class OwnNetwork(TypedDict):
    """One address of this host that a link could use, and the measured quality of its network.

    network:   such as `10.0.0.0/24`.
    speed:     in Mbit/s; None if unknown.
    neighbors, latency_s, loss: see `NetworkQuality`.
    """

    interface: str
    address: str
    network: str
    mtu: int
    connected: bool
    speed: int | None
    neighbors: int
    latency_s: float | None
    loss: float


class FoundCluster(TypedDict):
    """A cluster discovered on one of this host's networks, with one of the nodes that answered."""

    name: str
    node: str
    address: str


class Surroundings(TypedDict):
    """This host's networks, and the clusters found on them.

    default: the default address for link 0, or "" if there is none.
    """

    networks: list[OwnNetwork]
    clusters: list[FoundCluster]
    default: str


def find_surroundings() -> Surroundings:
    """Measure this host's networks, and search them for clusters. Raises OSError."""
    own = [one for one in interfaces.list_addresses() if one.usable]
    clusters = {one.id: one for one in reversed(discovery.find_clusters(own, WEB_PORT))}
    # Measure second, because the replies of the clusters have added their nodes to the ARP table.
    quality = measure_networks(dict.fromkeys(one.interface for one in own), WEB_PORT)
    try:
        default = addresses.default_address(this_node.host_name(), addresses.DEFAULT_IP_VERSION)
    except UsageError:
        default = ""
    return {
        "networks": [
            {
                "interface": one.interface,
                "address": one.ip,
                "network": str(one.network),
                "mtu": one.mtu,
                "connected": network_card.is_connected(one.interface),
                "speed": network_card.read_speed(one.interface),
                **quality[one.interface]._asdict(),  # type: ignore[typeddict-item]
            }
            for one in own
        ],
        "clusters": [
            {"name": one.cluster, "node": one.node, "address": one.address} for one in sorted(clusters.values())
        ],
        "default": default,
    }
