"""Interprets the options of datacenter.cfg that concern guests, and chooses the addresses for transfers.

Source: "Guest VMID Auto-Selection" and "Guest Migration" in Proxmox VE's cluster manual.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable
from typing import NamedTuple, TypeVar

from clusterd.client import ConfigRefused, Failed
from clusterd.config.datacenter import LEAST_ID, MAX_ID, read_properties
from clusterd.paths import DATACENTER
from guests.config.guest_file import read_keys
from guests.config.syntax import parse_number, require_match

Value = TypeVar("Value")
_DEFAULT_UPPER = 1_000_000


class Route(NamedTuple):
    """The network settings for migrating or replicating a guest to another node.

    network: the network to use, in CIDR notation; "" for the network of the cluster's first link.
    secure:  True to encrypt the guest's memory in transit. Disk data is always encrypted.
    limit:   the bandwidth limit in KiB per second, or 0 for no limit.
    """

    network: str = ""
    secure: bool = True
    limit: int = 0


def parse_network(text: str) -> str:
    """Parse a network such as 10.1.2.0/24. Host bits in the address are cleared. Raises ValueError."""
    if "/" not in text:
        raise ValueError("expected a network such as 10.1.2.0/24")
    return str(ipaddress.ip_network(text, strict=False))


def read_route(text: str, option: str = "migration") -> Route:
    """Return the network settings from the `migration` or `replication` option of datacenter.cfg.

    If `replication` is not set, the settings of `migration` apply. Raises ConfigRefused if a setting is invalid.
    """
    if not read_properties(text, option):
        option = "migration"
    given = read_properties(text, option)
    limits = read_properties(text, "bwlimit")
    default = "insecure" if read_keys(text).get("migration_unsecure") == "1" else "secure"
    kind = _convert(option, lambda: require_match("secure|insecure", given.get("type", default)))
    network = _convert(option, lambda: parse_network(given["network"])) if "network" in given else ""
    limit = limits.get("migration", limits.get("default", "0")).partition(".")[0]
    return Route(network, kind == "secure", _convert("bwlimit", lambda: parse_number(limit, 0, 1 << 40)))


def read_vmid_range(text: str) -> range:
    """Return the range of IDs for new guests, from datacenter.cfg. Raises ConfigRefused if it is invalid."""
    given = {"lower": str(LEAST_ID), "upper": str(_DEFAULT_UPPER), **read_properties(text, "next-id")}
    lower = _convert("next-id", lambda: parse_number(given["lower"], LEAST_ID, MAX_ID))
    return range(lower, _convert("next-id", lambda: parse_number(given["upper"], lower, MAX_ID + 1)))


def read_workers(text: str) -> int:
    """Return how many guests may migrate at the same time while a node is drained. Raises ConfigRefused."""
    return _convert("max_workers", lambda: parse_number(read_keys(text).get("max_workers", "2"), 1, 1 << 20))


def read_mac_prefix(text: str) -> bytes:
    """Return the prefix for new MAC addresses, from datacenter.cfg. Raises ConfigRefused if it is invalid.

    The default prefix yields locally administered addresses.
    """
    prefix = read_keys(text).get("mac_prefix", "02").lower()
    pattern = r"[0-9a-f][02468ace](:[0-9a-f]{2}){0,2}:?"
    return bytes.fromhex(_convert("mac_prefix", lambda: require_match(pattern, prefix)).replace(":", ""))


def choose_address(node: str, addresses: Iterable[str], network: str) -> str:
    """Return a node's only address in a network. Raises Failed if it has none or several."""
    wanted = ipaddress.ip_network(network)
    found = sorted({one for one in addresses if ipaddress.ip_address(one) in wanted})
    if len(found) == 1:
        return found[0]
    has = f"several addresses in {network}: {', '.join(found)}" if found else f"no address in {network}"
    raise Failed(f"{node} has {has}", "choose a network in which each node has exactly one address")


def _convert(option: str, convert: Callable[[], Value]) -> Value:
    try:
        return convert()
    except ValueError as error:
        raise ConfigRefused(f"{DATACENTER}: {option}: {error}", f"run `clusterctl fs edit {DATACENTER}`") from None
