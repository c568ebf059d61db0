"""Describes the arbiter's clusters for `clusterctl qnetd status --json`. Existing fields never change."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from clusterd.qnetd.enrollment import EnrolledCluster
from quorum.device.status import ArbiterStatus, ClusterStatus, MemberStatus
from quorum.device.types import ALGORITHM_NAMES, Vote
from transport.ids import NO_RING, RingId
from transport.io.alarm import clock
from transport.witness import Reason


def describe(core: ArbiterStatus, enrolled: dict[str, EnrolledCluster], port: int) -> dict[str, Any]:
    """Return the arbiter's status for --json, with all times converted to Unix time.

    Only enrolled clusters are listed, although `core` may also contain the records of removed ones.
    """
    offset = time.time() - clock()
    active = {cluster.name: cluster for cluster in core.clusters}
    rows = []
    for name, cluster in sorted(enrolled.items()):
        rows.append({"name": name, "enrolled": cluster.since, **_cluster(active.get(name), lambda then: then + offset)})
    return {
        "time": time.time(),
        "port": port,
        "connections": core.connections,
        "disk_error": core.disk_error or None,
        "clusters": rows,
    }


def _cluster(cluster: ClusterStatus | None, unix: Callable[[float], float]) -> dict[str, Any]:
    """Return the status of a cluster for --json.

    cluster: the cluster's state in the arbiter's core. None if the cluster has no vote record and none of its nodes has
             connected since the arbiter started.
    unix:    converts a time on the arbiter's clock to Unix time.
    """
    algorithm = cluster.algorithm if cluster else None
    record = cluster.record if cluster else None
    until = cluster.waiting_until if cluster else None
    return {
        "algorithm": ALGORITHM_NAMES[algorithm] if algorithm is not None else None,
        "tie_breaker": str(cluster.tie_breaker) if cluster and cluster.tie_breaker else None,
        "keep_active_partition": cluster.keep_active_partition if cluster else False,
        "witness": cluster.witness if cluster else False,
        "voted_ring": _ring(cluster.voted) if cluster else None,
        "holders": list(record.holders) if record else None,
        "disk_error": (cluster.disk_error or None) if cluster else None,
        "waiting_for": _reason(cluster.waiting_for) if cluster else None,
        "waiting_until": unix(until) if until is not None else None,
        "nodes": [_node(node, unix) for node in cluster.nodes] if cluster else [],
    }


def _node(node: MemberStatus, unix: Callable[[float], float]) -> dict[str, Any]:
    return {
        "id": node.node,
        "address": node.address,
        "vote": None if node.vote is None else node.vote == Vote.ACK,
        "reason": _reason(node.reason),
        "since": unix(node.since),
        "ring": _ring(node.ring),
        "members": list(node.members),
        "configured": list(node.configured),
        "config_version": node.config_version,
        "heartbeat_s": node.heartbeat,
        "heuristics": node.heuristics,
    }


def _reason(reason: Reason | None) -> str | None:
    return None if reason is None else reason.name.lower()


def _ring(ring: RingId | None) -> str | None:
    return str(ring) if ring not in (None, NO_RING) else None
