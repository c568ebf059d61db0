"""clusterd's own metrics: the state of the cluster as one node sees it.

docs/reference/metrics-and-alerts.md lists them. Their names and labels never change, because dashboards
use them.
"""

from __future__ import annotations

from collections import Counter
from typing import cast

from clusterd.control.responses.status import Links, Status
from clusterd.text import is_asleep
from clusterd.web.metrics.exposition import Metric, counter, gauge


def cluster_metrics(status: Status, links: Links, certificate_end: float | None) -> list[Metric]:
    """Return all of clusterd's own metrics for one node.

    certificate_end: the Unix time at which the node's certificate expires, or None if unknown.
    """
    return [
        *_node(status, certificate_end),
        *_quorum(status),
        *_nodes(status),
        *_links(links),
        _problems(status),
    ]


def _node(status: Status, certificate_end: float | None) -> list[Metric]:
    info = gauge("clusterd_info", "This node and its version. The value is always 1.")
    node, store = status["node"], status["store"]
    info.add(1, node=node["name"], version=node["version"])
    held = status["loop"]["late_s"]
    return [
        info,
        gauge("clusterd_uptime_seconds", "Time since the start of this node's daemon.", node["uptime_s"]),
        gauge("clusterd_store_writable", "1 if files in /etc/pve can be changed on this node.", store["writable"]),
        gauge("clusterd_store_revision", "Number of changes in /etc/pve so far.", store["revision"]),
        gauge("clusterd_store_bytes", "Total size of the files in /etc/pve.", store["bytes"]),
        gauge("clusterd_store_max_bytes", "Maximum total size of the files in /etc/pve.", store["max_bytes"]),
        gauge("clusterd_store_entries", "Number of files and directories in /etc/pve.", store["entries"]),
        gauge("clusterd_store_max_entries", "Maximum number of files and directories.", store["max_entries"]),
        gauge("clusterd_token_timeout_seconds", "The token timeout in use.", status["ring"]["token_s"]),
        counter("clusterd_loop_held_seconds_total", "Time by which the daemon's timers were late.", held),
        gauge(
            "clusterd_certificate_end_seconds", "Unix time at which this node's certificate expires.", certificate_end
        ),
    ]


def _quorum(status: Status) -> list[Metric]:
    quorum, device = status["quorum"], status["qdevice"]
    votes = gauge("clusterd_votes", "Votes: expected, highest expected so far, total present, and needed for quorum.")
    for kind, number in cast("dict[str, int]", quorum["votes"]).items():
        votes.add(number, type=kind)
    connected = gauge("clusterd_qdevice_connected", "1 if this node is connected to the arbiter.")
    voting = gauge("clusterd_qdevice_voting", "1 if the arbiter votes for this node's partition.")
    if device is not None and device["state"] != "off":
        connected.add(device["state"] == "connected")
        voting.add(device["casting"])
    return [
        gauge("clusterd_quorate", "1 if this node's partition has quorum.", quorum["quorate"]),
        votes,
        connected,
        voting,
    ]


def _nodes(status: Status) -> list[Metric]:
    online = gauge("clusterd_node_online", "1 if the node is online, as this node sees it.")
    asleep = gauge("clusterd_node_sleeping", "1 if the node was powered off on purpose and has given up its vote.")
    lag = gauge("clusterd_node_lag_messages", "Messages that the node may not have received yet.")
    for node in status["nodes"]:
        online.add(node["online"], node=node["name"])
        asleep.add(is_asleep(node), node=node["name"])
        lag.add(node["lag"], node=node["name"])
    return [online, asleep, lag]


def _links(links: Links) -> list[Metric]:
    up = gauge("clusterd_link_up", "1 if this node reaches the peer on the link. Disabled links are left out.")
    latency = gauge("clusterd_link_latency_seconds", "Round-trip time to the peer.")
    loss = gauge("clusterd_link_loss_ratio", "Fraction of lost packets, from 0 to 1.")
    traffic = counter("clusterd_link_bytes_total", "Bytes sent to the peer and received from it.")
    dropped = counter("clusterd_dropped_total", "Packets that were dropped because they did not come from a member.")
    for row in links["links"]:
        if row["state"] != "disabled":
            path = {"peer": row["name"], "link": row["link"]}
            up.add(row["state"] == "up", **path)
            latency.add(row["latency_s"], **path)
            loss.add(row["loss"], **path)
            traffic.add(row["tx_bytes"], **path, direction="sent")
            traffic.add(row["rx_bytes"], **path, direction="received")
    for reason, number in cast("dict[str, int]", links["dropped"]).items():
        dropped.add(number, reason=reason)
    return [up, latency, loss, traffic, dropped]


def _problems(status: Status) -> Metric:
    """Count the problems by kind.

    Problem texts are not used as labels, because each text would create a new time series.
    """
    problems = gauge("clusterd_problems", "Problems of the whole cluster that `clusterctl status` lists, by kind.")
    kinds = Counter((one["check"], one["severity"]) for one in status["problems"])
    for (check, severity), number in kinds.items():
        problems.add(number, check=check.replace(" ", "_"), severity=severity)
    return problems
