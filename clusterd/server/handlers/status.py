"""Reports a node's state to clients of the local socket. Each response is computed from memory on request."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Literal

from clusterd import build
from clusterd.config.schema import ClusterConfig
from clusterd.control.codes import CONTRACT
from clusterd.control.responses.cluster import ConfigText
from clusterd.control.responses.device import QuorumDevice
from clusterd.control.responses.status import (
    ClusterInfo,
    Dropped,
    LastTrial,
    Link,
    Links,
    LoopInfo,
    NodeInfo,
    Nodes,
    Quorum,
    RemovedInfo,
    RingInfo,
    Status,
    StoreInfo,
    Trial,
    Verification,
)
from clusterd.control.responses.status import Node as NodeShape
from clusterd.health.verdict import VerdictSummary
from clusterd.node.give_way import Notice
from clusterd.node.node import Node
from clusterd.paths import maintenance_path, sleep_path
from clusterd.server.handlers.cluster_problems import ClusterProblems
from clusterd.server.handlers.device import device_column, device_status
from transport.ids import NO_RING, RingId

STARVING = "messages from the other nodes do not reach this node, although its links are up"
_GIVES_WAY: dict[Notice | None, Literal["disk_failed", "disk_recovering"]] = {
    Notice.DISK_FAILED: "disk_failed",
    Notice.DISK_WORKS: "disk_recovering",
}


def ring_text(ring_id: RingId) -> str | None:
    return None if ring_id == NO_RING else str(ring_id)


class NodeViews:
    """Provides the state of one node.

    started: when the daemon started, on the cores' clock.
    now:     returns the time on the cores' clock.
    wall:    returns Unix time.
    loop:    returns the delays of the event loop.
    """

    def __init__(
        self,
        node: Node,
        version: str,
        *,
        started: float,
        now: Callable[[], float],
        wall: Callable[[], float],
        loop: Callable[[], LoopInfo],
    ) -> None:
        self._node = node
        self.version = version
        self._started = started
        self._now = now
        self._wall = wall
        self._loop = loop
        self._verified: Verification | None = None
        self._verdict = VerdictSummary()
        self.problems = ClusterProblems(node, version, status=self.status, now=now, unix_time=self.unix_time)
        self.arbiter_address: Callable[[], str | None] = lambda: None
        """Returns the IP address at which this node is connected to its arbiter."""
        self.is_join_pending: Callable[[], bool] = lambda: False
        """Returns True while this host keeps the files that it had before its join."""
        self.reported_removal: RemovedInfo | None = None
        """The removal of this node, as reported by another node; None if none has been reported."""

    @property
    def _config(self) -> ClusterConfig:
        return self._node.active_config.config

    @property
    def removed(self) -> RemovedInfo | None:
        """Details of this node's removal from the cluster, or None if it has not been removed.

        The result is also None while this node is part of a quorate majority, even if a manual recovery on other nodes
        has removed it.
        """
        goes_on = self._node.quorate(self._now()) and self._node.votequorum.has_majority
        return None if goes_on else self.reported_removal

    def is_reopening(self) -> bool:
        """Return True if the store is about to accept writes again (see Replica.is_reopening)."""
        return self._node.replica.is_reopening(self._now())

    def unix_time(self, then: float) -> float:
        """Convert a time on the cores' clock to Unix time."""
        return self._wall() - self._now() + then

    def quorum(self) -> Quorum:
        now, time = self._now(), self._wall()
        quorate = self._node.quorate(now)
        verdict = self._node.votequorum.status().verdict
        configuration = self._node.configuration
        return {
            "time": time,
            "node_id": self._node.me,
            "ring_id": ring_text(verdict.ring_id),
            "quorate": quorate,
            "members": list(verdict.members if configuration is not None else ()),
            "votes": {
                "expected": verdict.expected,
                "highest": verdict.highest_expected,
                "total": verdict.total,
                "quorum": verdict.quorum,
            },
            "flags": list(verdict.flags),
            "reason": verdict.reason,
            "lease_s": round(self._node.votequorum.lease_left(now), 3) if quorate else 0.0,
        }

    def nodes(self) -> Nodes:
        srp, offset = self._node.endpoint.srp, self.unix_time(0.0)
        votes, devices = self._node.votequorum.status().votes, device_column(self._node)
        members = set(self._node.configuration.members) if self._node.configuration is not None else set()
        slow = self._node.timeouts.slow_peers(self._now())
        nodes: list[NodeShape] = [
            {
                "id": listed.id,
                "name": listed.name,
                "votes": votes.get(listed.id, listed.votes),
                "online": listed.id in members,
                "local": listed.id == self._node.me,
                "addresses": [listed.addresses[link] for link in sorted(listed.addresses)],
                "site": listed.site or None,
                "lag": srp.lag(listed.id) if listed.id in members else None,
                "level": self._node.replica.levels.get(listed.id),
                "qdevice": devices.get(listed.id),
                "gives_way": _GIVES_WAY.get(self._node.give_way.notice_of(listed.id, self._now())),
                "mode": self._mode(listed.id, listed.name),
                "too_slow": listed.id in slow,
                "held_until": round(until + offset, 3) if (until := srp.held_down_until(listed.id)) else None,
                "reason": f"keeps failing: may rejoin once stable for {hold:g} s"
                if (hold := srp.hold_down_seconds(listed.id))
                else None,
            }
            for _, listed in sorted(self._config.transport.nodes.items())
        ]
        return {"nodes": nodes}

    def _mode(self, node: int, name: str) -> Literal["active", "maintenance", "sleeping"]:
        tree = self._node.replica.state
        if node in self._config.sleeping or tree.get(sleep_path(name)) is not None:
            return "sleeping"
        return "active" if tree.get(maintenance_path(name)) is None else "maintenance"

    def device(self) -> QuorumDevice | None:
        device = device_status(self._node, self.unix_time)
        return device and device | {"address": self.arbiter_address()}

    def links(self) -> Links:
        dropped = self._node.endpoint.security.dropped
        reassembly = self._node.endpoint.malformed_fragments
        offset = self.unix_time(0.0)
        links: list[Link] = [
            {
                "peer": row.peer,
                "name": row.name,
                "link": row.link,
                "local": row.local or "",
                "remote": row.remote,
                "state": row.state,
                "active": row.active,
                "priority": row.priority,
                "latency_s": row.latency_s,
                "jitter_s": row.jitter_s,
                "loss": row.loss,
                "mtu": row.mtu,
                "since": round(row.since + offset, 3),
                "reason": row.reason,
                "reason_code": row.code.value if row.code else None,
                "tx_packets": row.tx_packets,
                "rx_packets": row.rx_packets,
                "tx_bytes": row.tx_bytes,
                "rx_bytes": row.rx_bytes,
            }
            for row in self._node.endpoint.path_rows(self._now())
        ]
        counts: Dropped = {
            "not_authentic": dropped.not_authentic,
            "replayed": dropped.replayed,
            "malformed": dropped.malformed + reassembly,
            "unknown_sender": dropped.unknown_sender,
        }
        return {"links": links, "dropped": counts}

    def config_text(self) -> ConfigText:
        text = self._config.text.decode("utf-8", "replace")
        active: ConfigText = {"config_version": self._config.config_version, "text": text}
        return {**active, "pending": True} if self._node.agreement.pending_text else active

    def on_verified(self, result: Verification) -> None:
        """Record the result of reading the store back from disk."""
        self._verified = result

    def store(self) -> StoreInfo:
        status = self._node.replica.status()
        starving = status.state == "synced" and self._node.endpoint.srp.is_starving(self._now())
        # After a crash, writes are accepted one disk write before reads. Callers wait for `writable`, and then read.
        reason = STARVING if starving else status.reason or status.unreadable
        return {
            "state": "syncing" if starving else status.state,
            "writable": status.writable and status.readable and not starving,
            "revision": status.revision,
            "digest": status.digest.hex(),
            "entries": status.entries,
            "bytes": status.bytes,
            "max_entries": self._node.replica.state.limits.entries,
            "max_bytes": self._node.replica.state.limits.total_bytes,
            "durable_revision": status.durable_revision,
            "durable_on": list(status.durable_on),
            "durability": status.durability,
            "reason": reason,
            "kind": status.kind,
            "held_only_by": list(status.held_only_by),
            "received": status.received,
            "alarm": status.alarm,
            "level": self._node.replica.state.limits.level,
            "verified": self._verified,
            "copies": len(self._node.replica.primary_members),
        }

    def _trial(self) -> Trial | None:
        coordinator = self._node.trial_coordinator
        if not coordinator.trial.is_open:
            return None
        trial: Trial = {
            "until": float(coordinator.trial.record.until),
            "missing": list(coordinator.trial.missing()),
            "changed": list(coordinator.changed),
        }
        if coordinator.trial.waits_for_disk:
            trial["stays"] = True
        return trial

    def _last_trial(self) -> LastTrial | None:
        last = self._node.trial_coordinator.last
        if last is None:
            return None
        return {
            "time": float(last.date),
            "config_version": last.version,
            "confirmed": last.kept,
            "reasons": list(last.reasons),
            "changed": list(last.changed),
        }

    def status(self) -> Status:
        config, srp = self._config, self._node.endpoint.srp
        node: NodeInfo = {
            "id": self._node.me,
            "name": config.name_of(self._node.me),
            "pid": os.getpid(),
            "version": self.version,
            "uptime_s": round(self._now() - self._started, 3),
        }
        cluster: ClusterInfo = {
            "name": config.cluster_name,
            "config_version": config.config_version,
            "transport": "knet",
            "secure_auth": True,
            "standalone": config.standalone,
            "joining": self.is_join_pending() and not config.votes.get(config.me),
            "removed": self.removed,
            "trial": self._trial(),
            "last_trial": self._last_trial(),
            "firewall": config.firewall,
            "terminal": config.terminal,
            "fencing": list(self.problems.all_fencing),
        }
        ring: RingInfo = {
            "id": ring_text(srp.ring_id),
            "phase": srp.phase,
            "members": list(srp.members),
            "route": list(srp.route),
            "detection_s": config.detection,
            "token_s": config.transport.totem.token,
            "token_reason": self._node.timeouts.reason(),
        }
        quorum = self.quorum()
        tolerance = self._node.predict_tolerance(self._now())
        status: Status = {
            "contract": CONTRACT,
            "time": quorum["time"],
            "node": node,
            "cluster": cluster,
            "ring": ring,
            "quorum": quorum,
            "nodes": self.nodes()["nodes"],
            "store": self.store(),
            "loop": self._loop(),
            "build": build(),
            "qdevice": self.device(),
            "may_fail": {"nodes": list(tolerance.nodes), "arbiter": tolerance.arbiter, "sites": list(tolerance.sites)},
            "tolerance": {
                "count": tolerance.count,
                "obstacle": tolerance.obstacle.value,
                "concerns": list(tolerance.concerns),
            },
            "verdict": "",
            "problems": [],
        }

        # These two are derived from the other fields.
        status["verdict"] = self._verdict.text(status, config.quorum)
        status["problems"] = self.problems.find(status)
        return status
