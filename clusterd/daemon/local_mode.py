"""Implements local mode (`clusterd --local`), in which a node serves its own files read-write without a network.

Local mode is meant for repairs, and for separating a node from its cluster. The complete node runs, but its links are
disabled and only its own vote counts. Changes made in local mode never override changes that the other nodes have made
in the meantime (cfs/replication/leader_choice.py). The node writes only to its store, not to its state files, so the
next normal start is not affected.
"""

from __future__ import annotations

import os
import pwd
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from cfs.log.disk_requests import StoreHealth, StoreImage
from cfs.log.records import START
from cfs.replication.leader_choice import format_nodes
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig, NodeSelector, load_config
from clusterd.state import last_config
from transport.core import Log
from transport.errors import Refused, WireError
from transport.ids import MAX_NODE_ID

START_WARNINGS = (
    "local mode: {} serves its own files read-write, without a network; to end local mode, stop this process and "
    "start clusterd without --local",
    "local mode: changes only reach the cluster if the other nodes have not continued without this one; otherwise they "
    "are quarantined (clusterctl fs discarded)",
)
"""Logged at startup. The first line contains the node's name."""


@dataclass(frozen=True, slots=True)
class LocalMode:
    """The options of local mode.

    empty_tree: create an empty tree. The node must not have a tree yet.
    guessed:    True if the node id comes only from the `--node` option, because no usable configuration exists.
    """

    empty_tree: bool = False
    guessed: bool = False


def check_owner(state: Path) -> None:
    """Raise Refused if the state directory belongs to another user.

    Files written by this process would be unusable for a daemon that runs as that user.
    Raises OSError if the directory cannot be read.
    """
    if not state.exists() or (owner := state.stat().st_uid) == os.geteuid():
        return
    try:
        name = pwd.getpwuid(owner).pw_name
    except KeyError:
        text = f"{state} belongs to user id {owner}, which has no name on this host: change its owner first"
        raise Refused(text) from None
    raise Refused(f"{state} belongs to {name}: run runuser --pty -u {name} -- clusterd --local")


def find_config(
    read: Callable[[], ClusterConfig], state: Path, node: str | None, hostname: str, log: Log
) -> tuple[ClusterConfig, tuple[str, ...], bool]:
    """Find a configuration for local mode.

    Use the first of these that is usable: corosync.conf, the saved copy of this node's last configuration, or a minimal
    configuration for the node id in `node`.

    Return the configuration, messages that explain any fallback, and a flag that is True for the minimal configuration.

    read: a function that returns the configuration in corosync.conf.
    Raises ConfigError if this node cannot be identified, and OSError if a file cannot be accessed.
    """
    try:
        return read(), (), False
    except ConfigError as error:
        unusable = error
    reason = f"{unusable.lines[0]}" + (f" (and {len(unusable.lines) - 1} more)" if len(unusable.lines) > 1 else "")
    try:
        last = last_config.read(state, log, node)
    except (WireError, ConfigError) as error:
        log.warning(f"local mode: this node's last configuration is unusable: {error}")
        last = None
    if last is not None:
        what = f"version {last.config_version}, {last.name_of(last.me)}, node id {last.me}"
        return last, (reason, f"using this node's last configuration: {what}"), False
    if node is None or not node.isdecimal() or not 1 <= int(node) <= MAX_NODE_ID:
        unusable.lines.append("local mode: cannot determine which node this is: add --node ID")
        raise unusable
    config = load_config(_text(int(node), hostname).encode(), NodeSelector(id=int(node)))
    return config, (reason, f"using node id {node} from --node; the other nodes are unknown"), True


def _text(node: int, hostname: str) -> str:
    """Return the text of a minimal corosync.conf for one node. The address and identity in it are placeholders."""
    name = hostname.partition(".")[0] or f"node{node}"
    return (
        "totem {\n  version: 2\n  cluster_name: unknown\n  config_version: 0\n}\n"
        f"nodelist {{\n  node {{\n    nodeid: {node}\n    name: {name}\n    ring0_addr: 127.0.0.1\n"
        f"    identity: {node:064x}\n  }}\n}}\nquorum {{\n  provider: corosync_votequorum\n}}\n"
    )


def check_store(image: StoreImage, local: LocalMode, config: ClusterConfig, directory: Path) -> None:
    """Raise Refused if this store cannot be used in local mode."""
    none = image.fresh or (image.health is StoreHealth.OK and image.end == START)
    if none and not local.empty_tree:
        raise Refused(f"local mode: no store in {directory}; to start with an empty /etc/pve, add --empty-tree")
    if none:
        return
    if image.health is not StoreHealth.OK:
        raise Refused(
            f"local mode: the store in {directory} is damaged: {image.message}. Start clusterd without --local: "
            "the other nodes restore it, or else `clusterctl recover` brings back what is readable. "
            "To start without any files, move this directory away (keep it) and add --empty-tree"
        )
    if local.empty_tree:
        raise Refused(f"local mode: {directory} already contains a store; to serve it, omit --empty-tree")
    holders = {node for epoch in image.lineage.epochs for node in epoch.holders} | image.lineage.voter_set.votes.keys()
    if local.guessed and config.me not in holders:
        raise Refused(
            f"local mode: node {config.me} never had this store; use --node with one of these: {format_nodes(holders)}"
        )
