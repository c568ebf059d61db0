"""Parses names and link addresses given on the command line. Names follow the rules of Proxmox VE."""

from __future__ import annotations

import re
from typing import NamedTuple

from transport.ids import MAX_LINKS

MAX_CLUSTER_NAME = 15
MAX_NODE_NAME = 63
"""Maximum length in characters. A node's name is one label of a host name (RFC 1035)."""
_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9-]*[A-Za-z0-9])?")


class LinkAddress(NamedTuple):
    """The value `ADDR[,priority=N]` of an option such as --link0.

    address:  an IP address or a host name, as typed.
    priority: None if not given.
    """

    address: str
    priority: int | None = None


def node_name(text: str) -> str:
    """Return a node's name unchanged. Raises ValueError if it is invalid."""
    return _name(text, MAX_NODE_NAME, "a node's name")


def cluster_name(text: str) -> str:
    """Return a cluster's name unchanged. Raises ValueError if it is invalid."""
    return _name(text, MAX_CLUSTER_NAME, "a cluster's name")


def site_name(text: str) -> str:
    """Return a site's name unchanged; "" stands for none. Raises ValueError if it is invalid."""
    return text and _name(text, MAX_NODE_NAME, "a site's name")


def _name(text: str, most: int, what: str) -> str:
    if not _NAME.fullmatch(text):
        raise ValueError(
            f"{what} may only contain letters, digits and hyphens, and must start and end with a letter or digit"
        )
    if len(text) > most:
        raise ValueError(f"{what} can have at most {most} characters; this one has {len(text)}")
    return text


def link_address(text: str) -> LinkAddress:
    """Parse `[address=]ADDR[,priority=N]`, with the parts in any order. Raises ValueError."""
    from clusterd.config.values import is_address  # loads pydantic, which an arbiter's host does not have

    found: dict[str, str] = {}
    for part in text.split(","):
        key, equals, value = part.partition("=")
        if not equals:
            key, value = "address", part
        if key not in ("address", "priority"):
            raise ValueError(f"unknown key {key!r}; expected ADDRESS[,priority=N]")
        if key in found:
            raise ValueError(f"{key} is specified twice")
        found[key] = value
    if not found.get("address"):
        raise ValueError("the address is missing; expected ADDRESS[,priority=N]")
    if not is_address(found["address"]):
        raise ValueError(f"{found['address']!r} is neither an IP address nor a host name")
    priority = found.get("priority")
    if priority is None:
        return LinkAddress(found["address"])
    if not re.fullmatch(r"[0-9]{1,3}", priority) or int(priority) > 255:
        raise ValueError("a priority is a whole number from 0 to 255; the highest is used first")
    return LinkAddress(found["address"], int(priority))


def given_links(values: dict[str, LinkAddress | None]) -> dict[int, LinkAddress]:
    """Return link -> value for the options --link0 to --link7 that were given."""
    found = {link: values.get(f"link{link}") for link in range(MAX_LINKS)}
    return {link: given for link, given in found.items() if given is not None}


def config_key(text: str) -> str:
    """Validate the name of a corosync.conf key, such as `totem.token`, and return it unchanged.

    Raises ValueError if the name is malformed, or if users may not set the key.
    """
    if not re.fullmatch(r"[a-z_]+\.[a-z_0-9]+", text):
        raise ValueError("expected SECTION.KEY, such as totem.token")
    if text == "totem.config_version":
        raise ValueError("the version is incremented automatically with every change")
    return text


def node_address(text: str) -> tuple[str, str]:
    """Parse `NODE=ADDRESS`. Raises ValueError."""
    node, equals, address = text.partition("=")
    if not equals:
        raise ValueError("expected NODE=ADDRESS, such as hp1=10.1.0.1")
    return node, address
