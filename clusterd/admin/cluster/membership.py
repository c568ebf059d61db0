"""Checks whether this host is already a cluster member, and matches the options given to `create` or `join`."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import NamedTuple, NotRequired, TypedDict

from clusterd.admin.shared.addresses import resolve_address
from clusterd.admin.shared.names import LinkAddress
from clusterd.admin.shared.report import Changes
from clusterd.client import Client, Conflict, UsageError
from clusterd.config.schema import ClusterConfig
from clusterd.text import plural


class NodeOptions(NamedTuple):
    """An administrator's choices for a new node. Omitted links and values of None use the defaults.

    links: link -> this host's address.
    """

    links: Mapping[int, LinkAddress] = {}
    nodeid: int | None = None
    votes: int | None = None
    site: str | None = None

    def check(self) -> None:
        """Raise UsageError if a number is too large for the protocol."""
        for option, value in (("--nodeid", self.nodeid), ("--votes", self.votes)):
            if value is not None and value > 65535:
                raise UsageError(f"{option}: the maximum is 65535")


class Member(TypedDict):
    """This host as a node of its cluster. addresses: one for each link."""

    id: int
    name: str
    addresses: list[str]


class Membership(Changes):
    """The result of making this host a member. pid: its daemon's process id, if known."""

    cluster: str
    node: Member
    pid: NotRequired[int | None]


def check_not_removed(client: Client, config: ClusterConfig) -> None:
    """Raise Conflict if the other nodes have removed this host from its cluster."""
    if client.status()["cluster"]["removed"]:
        text = f"this host was removed from cluster {config.cluster_name}"
        raise Conflict(text, "run `clusterctl leave`, then add this host again")


def describe_member(config: ClusterConfig, options: NodeOptions, dry_run: bool) -> Membership:
    """Return the result of `create` or `join` for a host that is already in the cluster.

    Raises Conflict if the options specify a different address, node id, site or number of votes.
    """
    _check_options(config, options)
    me = config.transport.nodes[config.me]
    return {
        "cluster": config.cluster_name,
        "node": {"id": me.id, "name": me.name, "addresses": list(me.addresses.values())},
        "dry_run": dry_run,
        "changed": [],
        "warnings": [],
        "steps": [],
    }


def _check_options(config: ClusterConfig, options: NodeOptions) -> None:
    me = config.transport.nodes[config.me]
    already = f"{me.name} is already in cluster {config.cluster_name}"
    for link, wanted in options.links.items():
        present = me.addresses.get(link)
        if present is None:
            raise Conflict(f"{already}, which has no link {link}", f"run `clusterctl link add {link}`")
        spellings = {present, resolve_address(present, config.ip_version)}
        if spellings.isdisjoint({wanted.address, resolve_address(wanted.address, config.ip_version)}):
            hint = f"run `clusterctl node set {me.name} --address {wanted.address} --link {link}`"
            raise Conflict(f"{already}, with the address {present} on link {link}", hint)
    if options.votes not in (None, me.votes):
        hint = f"run `clusterctl node set {me.name} --votes {options.votes}`"
        raise Conflict(f"{already}, with {plural(me.votes, 'vote')}", hint)
    if options.site not in (None, me.site):
        hint = f"run `clusterctl node set {me.name} --site {shlex.quote(options.site or '')}`"
        raise Conflict(f"{already}, {f'at site {me.site}' if me.site else 'without a site'}", hint)
    if options.nodeid not in (None, me.id):
        raise Conflict(f"{already}, with the id {me.id}", "omit --nodeid")
