"""Runs a changeover on this host together with the other nodes."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass

from clusterd.client import Conflict, Failed, UsageError
from clusterd.config import authkey
from clusterd.config.schema import ClusterConfig
from clusterd.setup import create
from clusterd.setup.migration import channel, old_config, progress
from clusterd.setup.migration.channel import Channel
from clusterd.setup.migration.host_steps import HostChangeover
from clusterd.setup.migration.lockstep import RUN, Lockstep, Stack
from clusterd.setup.migration.to_clusterd import ToClusterd
from clusterd.setup.migration.to_corosync import ToCorosync
from clusterd.setup.processes.service import ReportStep
from clusterd.state.node_paths import NodePaths

CLUSTERD: Stack = "clusterd"
COROSYNC: Stack = "corosync"
_POLL = 0.05
"""Seconds between two looks at the state that this node is waiting for."""
_PATIENCE = 3.0
"""Seconds to wait at one stage before the user is told why."""


@dataclass(frozen=True, slots=True)
class Waiting:
    """The nodes for which this one has to wait, by name.

    absent:  those on which the command does not run.
    opposed: those on which it works in the other direction.
    quorum:  True if all nodes are present, but the cluster is not quorate yet.
    """

    nodes: tuple[str, ...]
    absent: tuple[str, ...]
    opposed: tuple[str, ...]
    quorum: bool


def read_cluster(place: NodePaths, target: Stack) -> ClusterConfig:
    """Return the configuration of the cluster that this host is in. Raises Conflict if it cannot change its stack."""
    last, present = progress.read(place), create.cluster_config(place)
    if present is not None and last is None:
        text = f"this host is in the cluster {present.cluster_name}, which was not imported"
        raise Conflict(text, "nothing was changed")
    if present is None and last is None and target == "corosync":
        raise Conflict("this host's cluster was not imported", "nothing was changed")
    if present is not None:
        return present
    if not old_config.CONFIG.exists():
        text = f"this host has no corosync cluster: {old_config.CONFIG} does not exist"
        raise Conflict(text, "to create a cluster, run clusterctl create NAME")
    return old_config.check(old_config.CONFIG.read_bytes())


def prepare(
    place: NodePaths, target: Stack, config: ClusterConfig, without: Collection[str], report: ReportStep
) -> tuple[HostChangeover, Channel]:
    """Return the changeover of this host and the connection to the other nodes. Nothing is changed yet.

    without: names of nodes that are switched off.
    """
    names = {node.name: node.id for node in config.transport.nodes.values()}
    if unknown := sorted(set(without) - names.keys()):
        raise UsageError(f"there is no node {unknown[0]}; the nodes are {', '.join(names)}")
    absent = {names[name] for name in without}
    if config.me in absent:
        raise UsageError(f"{config.name_of(config.me)} is this node")
    try:
        secret = authkey.read_authkey(old_config.AUTHKEY)
    except authkey.KeyFileError as error:
        hint = f"create it with corosync-keygen on one node, and copy it to {old_config.AUTHKEY} on all others"
        raise Failed(str(error), "" if old_config.AUTHKEY.exists() else hint) from None
    addresses = channel.find_addresses(config)
    own = addresses.pop(config.me)
    peers = {node: found for node, found in addresses.items() if node not in absent}
    lockstep = Lockstep(config.me, peers, secret, target, os.urandom(RUN // 2).hex())
    kind = ToClusterd if target == "clusterd" else ToCorosync
    changeover = kind(place, lockstep, config, own, absent, report)
    if absent and target == "clusterd" and not changeover.is_cleared():
        raise Conflict("all nodes must take part in the import", "start the missing ones, or go back with --undo")
    return changeover, Channel(config, peers)


def run(changeover: HostChangeover, reports: Channel, announce: Callable[[Waiting], None]) -> None:
    """Run the changeover to its end. announce: called when this takes longer, and whenever the reason changes."""
    lockstep, name = changeover.lockstep, changeover.config.name_of
    stage, since, known = lockstep.stage, time.monotonic(), None
    with reports.exchange_reports(lockstep):
        for missing in changeover.run():
            time.sleep(_POLL)
            if lockstep.stage != stage:
                stage, since, known = lockstep.stage, time.monotonic(), None
            waiting = Waiting(
                tuple(map(name, missing)),
                tuple(name(node) for node in missing if node != lockstep.me and node not in lockstep.reports),
                tuple(map(name, lockstep.opposed())),
                missing == [lockstep.me],
            )
            if waiting != known and time.monotonic() - since > _PATIENCE:
                announce(waiting)
                known = waiting
