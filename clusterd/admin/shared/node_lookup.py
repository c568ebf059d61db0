"""Finds the node that an administrator has named."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterd.client import Client, NotFound, UsageError

if TYPE_CHECKING:
    from clusterd.control.responses.status import Node


def find_node(client: Client, wanted: str) -> Node:
    """Return the node with this name, id or address.

    Raises NotFound if no node matches. Raises UsageError if several nodes match.
    """
    nodes = client.nodes()["nodes"]
    found = [node for node in nodes if wanted in (node["name"], str(node["id"]), *node["addresses"])]
    if not found:
        names = ", ".join(node["name"] for node in nodes)
        raise NotFound(f"there is no node {wanted}; the nodes are {names}")
    if len(found) > 1:  # a node's name may be another node's id
        names = " or ".join(f"{node['name']} (id {node['id']})" for node in found)
        raise UsageError(f"{wanted} is ambiguous: it can mean {names}", "use the node's address")
    return found[0]
