"""Tells which node this host is, by its name and its configuration."""

from __future__ import annotations

import os
import re

from clusterd.admin.importing import old_config, programs
from clusterd.admin.shared import names
from clusterd.client import Client, Conflict, NoQuorum, UsageError
from clusterd.config.parser import ConfigError
from clusterd.config.schema import ClusterConfig
from clusterd.host.waiting import Deadline
from clusterd.state.config_files import read_config
from clusterd.state.node_paths import NodePaths
from clusterd.text import printable

WRITABLE_TIMEOUT = 15.0
"""Seconds within which the only node of a new cluster must accept writes."""


def read_own_config(paths: NodePaths) -> ClusterConfig | None:
    """Return this host's configuration as its daemon reads it, or None if there is none.

    Raises Conflict if the configuration is invalid.
    """
    try:
        if not paths.config.exists():
            return None
        return read_config(paths.config, paths.state, None, rights=paths.owner_rights())
    except ConfigError as error:
        text = f"this host's configuration is invalid: {error.lines[0]}"
        raise Conflict(text, "fix the file or move it away") from None


def host_name() -> str:
    """Return this host's name up to the first dot, which is also its node name."""
    return os.uname().nodename.partition(".")[0]


def new_node_name() -> str:
    """Return the name that this host gets as a new node. Raises UsageError if no node may have it."""
    name = host_name()
    try:
        return names.node_name(name)
    except ValueError as error:
        better = re.sub("[^A-Za-z0-9]+", "-", name)[: names.MAX_NODE_NAME].strip("-") or "node1"
        hint = f"rename it first, for example with `hostnamectl set-hostname {better}`, and also in /etc/hosts"
        raise UsageError(f"this host is named {printable(name)}, but {error}", hint) from None


def node_names(paths: NodePaths) -> set[str]:
    """Return this host's name and its node name. The host's own files may be stored under either one.

    Raises Conflict if the configuration is invalid.
    """
    found = read_own_config(paths)
    return {host_name()} if found is None else {host_name(), found.name_of(found.me)}


def check_no_corosync_cluster(paths: NodePaths) -> None:
    """Raise Conflict if this host is in a running corosync cluster, or runs Pacemaker on corosync.

    Starting clusterd would take over corosync's ports or stop corosync. Debian's package starts corosync as a single
    node on loopback by default, which does not count as a cluster.
    """
    if not paths.is_default or not programs.is_running(programs.COROSYNC):
        return
    hint = "run `clusterctl import` to move its cluster, or stop it first: systemctl stop"
    if programs.is_running(programs.PACEMAKER):
        raise Conflict("Pacemaker is running on corosync on this host", f"{hint} pacemaker corosync")
    if not old_config.is_package_default():
        raise Conflict("this host is in a running corosync cluster", f"{hint} corosync")


def standalone_config(paths: NodePaths) -> ClusterConfig | None:
    """Return this host's configuration if the host is standalone, otherwise None.

    A cluster created on a standalone host keeps the host's files and node id.
    """
    found = read_own_config(paths)
    return found if found is not None and found.standalone else None


def cluster_config(paths: NodePaths) -> ClusterConfig | None:
    """Return this host's configuration, or None if the host is not in a cluster.

    Raises Conflict if the configuration is invalid.
    """
    found = read_own_config(paths)
    return None if found is None or found.standalone else found


def wait_until_writable(client: Client, seconds: float) -> None:
    """Wait until this node accepts writes. Raises NoQuorum with the reason if this takes too long."""
    deadline = Deadline(seconds)
    while not (status := client.status())["store"]["writable"]:
        if not deadline.sleep():
            raise NoQuorum(f"the cluster is still read-only: {status['store']['reason'] or 'not quorate'}")
