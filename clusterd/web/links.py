"""Reads the links from the configuration, and the networks that could become links."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from clusterd.client import AsyncClient, NotFound
from clusterd.config import amend
from clusterd.config.draft import ConfigDraft
from clusterd.config.parser import ConfigError
from clusterd.control.responses.status import Status
from clusterd.host.interfaces import ADDRESSES, InterfaceAddress, decode_published
from clusterd.host.network_card import SPEEDS, decode_speeds
from clusterd.netcheck.shared_networks import SharedNetwork, find_networks
from transport.ids import FIRST_PORT


class LinkSettings(NamedTuple):
    """A configured link.

    addresses: each node's address on this link, by node name.
    """

    addresses: Mapping[str, str]
    port: int
    priority: int


async def read_links(cluster: AsyncClient, status: Status) -> dict[int, LinkSettings]:
    """Return the settings of each link, by link number. The result is empty if the configuration cannot be parsed."""
    try:
        draft = ConfigDraft((await cluster.config_text())["text"].encode())
    except ConfigError:
        return {}
    names = {node["id"]: node["name"] for node in status["nodes"]}
    found = amend.node_addresses(draft)
    links: dict[int, LinkSettings] = {}
    for number in sorted({link for addresses in found.values() for link in addresses}):
        addresses = {names.get(node, str(node)): of[number][0] for node, of in found.items() if number in of}
        keys = amend.interface_keys(draft, number)
        port, priority = int(keys.get("mcastport", FIRST_PORT + number)), int(keys.get("knet_link_priority", 1))
        links[number] = LinkSettings(addresses, port, priority)
    return links


async def read_networks(cluster: AsyncClient, status: Status) -> list[SharedNetwork]:
    """Return the networks of the nodes. See find_networks."""
    return find_networks({node["name"]: await read_addresses(cluster, node["name"]) for node in status["nodes"]})


async def read_speeds(cluster: AsyncClient, status: Status) -> dict[str, dict[str, int]]:
    """Return the interface speeds in Mbit/s that the nodes have published, by node name and interface name."""
    speeds = {}
    for node in status["nodes"]:
        with suppress(NotFound):
            speeds[node["name"]] = decode_speeds((await cluster.value(SPEEDS, node["name"]))["data"])
    return speeds


async def read_addresses(cluster: AsyncClient, node: str) -> list[InterfaceAddress]:
    """Return the IP addresses that a node has published. A newly added address appears within a minute."""
    try:
        return decode_published((await cluster.value(ADDRESSES, node))["data"])
    except NotFound:
        return []
