"""Adds a link to all nodes. Raises the errors of `apply_change`."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from clusterd.admin.link.addresses import find_address, interface_keys, resolve_addresses
from clusterd.admin.shared.config_change import ChangeReport, apply_change
from clusterd.client import Client, UsageError
from clusterd.config import amend
from clusterd.jobs.config_edit import Reconfigured


def add_link(
    client: Client,
    link: int,
    addresses: Sequence[tuple[str, str]],
    *,
    network: str | None = None,
    priority: int | None = None,
    port: int | None = None,
    dry_run: bool,
    report: ChangeReport,
) -> Reconfigured:
    """Add a link to all nodes. Raises UsageError if a node has no address on it.

    addresses: pairs of a node and its address on the link.
    network:   the network, such as `10.1.0.0/24`, in which the other nodes' addresses are looked up.
    """
    found = resolve_addresses(client, addresses)
    nodes = [node for node in client.nodes()["nodes"] if node["id"] not in found]
    if network:
        found |= {node["id"]: find_address(client, node, network) for node in nodes}
    elif missing := [node["name"] for node in nodes]:
        text = f"every node needs an address on link {link}; missing: {', '.join(missing)}"
        raise UsageError(text, f"add {missing[0]}=ADDRESS, or use --network")
    edit = partial(amend.add_link, link=link, addresses=found, keys=interface_keys(priority, port))
    return apply_change(client, edit, dry_run, report, f"link {link} was added", f"link {link} already exists")
