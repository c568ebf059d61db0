"""Checks whether a host's name, addresses, clock, version and guests allow it to join the cluster.

The checks cover the requirements for new nodes in Proxmox VE's manual, and some problems that `pvecm` does not detect.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Sequence

from clusterd.config.schema import ClusterConfig
from clusterd.control.requests.joining import JoiningHost
from clusterd.control.responses.cluster import JoinProblem
from clusterd.text import join_first
from transport.config import NodeConfig
from transport.ids import MAX_NODE_ID, MAX_RING_MEMBERS, NodeId

CLOCK_WARNING, CLOCK_LIMIT = 1.0, 30.0
"""Clock differences in seconds that cause a warning and a refusal, respectively."""


def choose_id(config: ClusterConfig, wanted: NodeId | None, removed: Collection[NodeId]) -> NodeId:
    """Return the requested id or, if none was requested, the lowest free id.

    A removed node's id stays reserved as long as the removal is on record, because the node may be powered on again.
    """
    if wanted is not None:
        return wanted
    taken = config.transport.nodes.keys() | set(removed)
    return next(node for node in range(1, MAX_NODE_ID + 1) if node not in taken)


def check_host(
    host: JoiningHost,
    config: ClusterConfig,
    online: Collection[NodeId],
    version: str,
    known: Collection[int] = (),
    before: NodeId = 0,
) -> tuple[list[JoinProblem], list[str]]:
    """Return the problems that prevent a host from joining, and the warnings.

    online:  the members of the cluster.
    version: clusterd's version on this node.
    known:   the guests that the cluster's files already list for a node with this name, for example a former member.
    before:  the node id from the host's earlier, unfinished join; 0 if there was none.
    """
    if config.standalone:
        name = config.name_of(config.me)
        text = f"{name} is not in a cluster: run `clusterctl create NAME` on {name} first"
        return [_problem(text)], []
    nodes = [node for node in config.transport.nodes.values() if node.id != before]
    problems, warnings = _identity(host, nodes, online), list[str]()
    problems += _links(host, config, nodes)
    if abs(host.skew) >= CLOCK_LIMIT:
        problems.append(
            _problem(f"{_clocks(host.skew)}: synchronize both clocks with the same time service", forced=True)
        )
    elif abs(host.skew) >= CLOCK_WARNING:
        warnings.append(f"{_clocks(host.skew)}: synchronize both clocks with a time service")
    if host.guests and host.belongings is None:
        text = (
            f"{host.name} has guests ({join_first(host.guests, 5)}), "
            "which its version of clusterd cannot bring into the cluster"
        )
        problems.append(_problem(f"{text}: update {host.name} first", forced=True))
    if more := sorted(set(known) - set(host.guests)):
        text = f"/etc/pve contains guests of an earlier node named {host.name} ({join_first(more, 5)})"
        warnings.append(f"{text}, which will belong to this host")
    if host.version.split(".")[:1] != version.split(".")[:1]:
        problems.append(
            _problem(f"{host.name} runs clusterd {host.version}, but the cluster runs {version}: update the older one")
        )
    elif host.version != version:
        warnings.append(
            f"{host.name} runs clusterd {host.version}, but this node runs {version}: update the older one soon"
        )
    if config.quorum.two_node:
        text = "the cluster is configured for two nodes (two_node)"
        problems.append(
            _problem(f"{text}: run `clusterctl config set quorum.two_node --unset` on one of its nodes first")
        )
    if len(config.transport.nodes) >= MAX_RING_MEMBERS:
        problems.append(_problem(f"the cluster already has {MAX_RING_MEMBERS} nodes, which is the maximum"))
    return problems, warnings


def _identity(host: JoiningHost, nodes: Sequence[NodeConfig], online: Collection[NodeId]) -> list[JoinProblem]:
    problems = []
    for node in nodes:
        if node.name == host.name:
            if node.id in online:
                problems.append(_problem(f"the name {node.name} belongs to an online node: rename this host"))
            else:
                text = f"the name {node.name} belongs to an offline node. To replace that node"
                problems.append(_problem(f"{text}, remove it first: clusterctl node remove {node.name}"))
        elif node.name.lower() == host.name.lower():  # DNS and certificates would confuse them
            text = f"the name {host.name} differs from the name of the node {node.name} only in upper and lower case"
            problems.append(_problem(f"{text}: rename this host"))
        if node.id == host.nodeid:
            problems.append(_problem(f"node id {node.id} belongs to {node.name}: omit --nodeid"))
        if host.identity and node.identity == host.identity:
            problems.append(_problem(f"the new host's identity.key is a copy of {node.name}'s: remove the copy"))
    return problems


def _links(host: JoiningHost, config: ClusterConfig, nodes: Sequence[NodeConfig]) -> list[JoinProblem]:
    """Check that the host has one unused address of the right family for each of the cluster's links."""
    problems = []
    for link in sorted(config.transport.links.keys() | host.links.keys()):
        address = host.links.get(link)
        if address is None:
            peers = (f"{node.name} ({node.addresses[link]})" for node in nodes if link in node.addresses)
            step = f"add --link{link} with this host's own address in the network of {next(peers, 'the others')}"
            problems.append(_problem(f"no address for link {link}: {step}"))
            continue
        if link not in config.transport.links:
            problems.append(
                _problem(f"the cluster has no link {link}: omit --link{link}, or add the link to all nodes first")
            )
            continue
        for node in nodes:
            taken = next((k for k, other in sorted(node.addresses.items()) if other == address), None)
            if taken is not None:
                problems.append(_problem(f"{address} is already the address of {node.name} on link {taken}"))
        kinds = {_kind(node.addresses[link]) for node in nodes if link in node.addresses} - {""}
        if kinds and _kind(address) not in kinds:
            problems.append(_problem(f"link {link} requires an {kinds.pop()} address, but {address} is not one"))
    return problems


def _kind(address: str) -> str:
    """Return the address family, "IPv4" or "IPv6". Return "" for a host name."""
    try:
        return f"IPv{ipaddress.ip_address(address.partition('%')[0]).version}"
    except ValueError:
        return ""


def _clocks(skew: float) -> str:
    return f"the clock of the new host is {abs(skew):.1f} s {'ahead of' if skew > 0 else 'behind'} the cluster's"


def _problem(message: str, forced: bool = False) -> JoinProblem:
    """Return a problem that prevents a host from joining.

    forced: True if `--force` overrides the problem.
    """
    return {"message": message, "forced": forced}
