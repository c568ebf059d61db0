"""Checks whether this host is already in the requested cluster, for `create` and `add`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterd.cli.context import CommandContext
from clusterd.client import Conflict
from clusterd.text import plural

if TYPE_CHECKING:
    from clusterd.client import Client
    from clusterd.config.schema import ClusterConfig


def check_not_removed(client: Client, found: ClusterConfig) -> None:
    """Raise Conflict if the other nodes have removed this host from its cluster."""
    if client.status()["cluster"].get("removed"):
        text = f"this host was removed from cluster {found.cluster_name}"
        raise Conflict(text, "run `clusterctl leave`, then add this host again")


def describe_member(context: CommandContext, found: ClusterConfig) -> dict[str, Any]:
    """Return the answer for a host that is already in the cluster.

    Raises Conflict if the command line specifies a different address, node id or number of votes.
    """
    _check_options(context, found)
    me = found.transport.nodes[found.me]
    return {
        "cluster": found.cluster_name,
        "node": {"id": me.id, "name": me.name, "addresses": list(me.addresses.values())},
        "dry_run": bool(context["dry-run"]),
        "changed": [],
        "warnings": [],
        "steps": [],
    }


def _check_options(context: CommandContext, found: ClusterConfig) -> None:
    from clusterd.admin.addresses import resolve_address
    from clusterd.admin.names import given_links

    me = found.transport.nodes[found.me]
    already = f"{me.name} is already in cluster {found.cluster_name}"
    for link, wanted in given_links(dict(context.values)).items():
        present = me.addresses.get(link)
        if present is None:
            raise Conflict(f"{already}, which has no link {link}", f"run `clusterctl link add {link}`")
        if not {wanted.address, resolve_address(wanted.address, found.ip_version)} & {
            present,
            resolve_address(present, found.ip_version),
        }:
            hint = f"run `clusterctl set-address {me.name} {wanted.address} --link {link}`"
            raise Conflict(f"{already}, with the address {present} on link {link}", hint)
    if context["votes"] not in (None, me.votes):
        hint = f"run `clusterctl set-votes {me.name} {context['votes']}`"
        raise Conflict(f"{already}, with {plural(me.votes, 'vote')}", hint)
    if context["nodeid"] not in (None, me.id):
        raise Conflict(f"{already}, with the id {me.id}", "omit --nodeid")
