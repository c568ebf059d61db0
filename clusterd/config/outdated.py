"""Recognizes a corosync.conf that is older than the active configuration.

Votes change safely because they change one step at a time: the majorities before and after each step overlap. An old
file can be several steps behind, so a node that used it could be quorate beside the others (docs/reference/
guarantees.md, Q7). Such files come from configuration management, from backups, or from a write that has failed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig, NodeSelector, NotListed, load_config
from transport.config import NodeConfig
from transport.ids import NodeId

REWRITE = "clusterctl config rewrite"
"""The command that replaces an outdated file with the active configuration."""
_VOTING_KEY = re.compile(r"quorum\..+|totem\.standalone|nodelist\.node\.\d+\.(?!ring\d_addr$|site$).+")


def why_outdated(text: bytes, active: ClusterConfig) -> str | None:
    """Return why a node must not use this text instead of `active`, or None if the text is not outdated.

    The reason continues the sentence "The file is outdated: ...". An invalid text does not count as outdated.
    """
    if text == active.text:
        return None
    try:
        config = load_config(text, NodeSelector(id=active.me), active=True)
    except NotListed as absent:
        return _find_reason(absent.version, absent.nodes, active, has_same_voters=False)
    except ConfigError:
        return None
    if active.standalone and not config.standalone and _lists_key(config.transport.nodes, active):
        return None  # the host was added to a cluster by hand, and that cluster counts its own versions
    return _find_reason(config.config_version, config.transport.nodes, active, has_same_voters(config, active))


def has_same_voters(one: ClusterConfig, other: ClusterConfig) -> bool:
    """Return True if two configurations have the same nodes, votes and quorum options. Addresses may differ."""
    return _voting_keys(one) == _voting_keys(other)


def _voting_keys(config: ClusterConfig) -> dict[str, str]:
    return {path: value for path, value in config.flat.items() if _VOTING_KEY.fullmatch(path)}


def _find_reason(
    version: int, nodes: Mapping[NodeId, NodeConfig], active: ClusterConfig, has_same_voters: bool
) -> str | None:
    if version < active.config_version:
        return f"it has version {version}, but {active.config_version} is active"
    if version == active.config_version and not has_same_voters:
        return f"it has the active version, {version}, but different nodes, votes or quorum options"

    # A host gets a new key when it joins, leaves or is restored. The versions from before that say nothing.
    name = active.name_of(active.me)
    is_listed = active.me in nodes or any(node.name == name for node in nodes.values())
    if is_listed and not _lists_key(nodes, active):
        return f"it was written before {name} got its current key"
    return None


def _lists_key(nodes: Mapping[NodeId, NodeConfig], active: ClusterConfig) -> bool:
    """Return True if one of the nodes has the key that this node has in the active configuration."""
    key = active.transport.nodes[active.me].identity
    return any(node.identity == key for node in nodes.values())
