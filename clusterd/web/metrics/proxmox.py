"""The metrics of prometheus-pve-exporter, which dashboards for Proxmox VE use.

Source: src/pve_exporter/collector/cluster.py in the repository prometheus-pve/prometheus-pve-exporter.
"""

from __future__ import annotations

from clusterd.control.responses.status import Status
from clusterd.web.metrics.exposition import Metric, counter, gauge
from clusterd.web.proxmox.answers import Row, cluster_status, quorum_device, version

_USAGE = (
    ("cpu", gauge, "pve_cpu_usage_ratio", "CPU usage, from 0 to 1."),
    ("maxcpu", gauge, "pve_cpu_usage_limit", "Number of CPUs."),
    ("mem", gauge, "pve_memory_usage_bytes", "Used memory."),
    ("maxmem", gauge, "pve_memory_size_bytes", "Total memory."),
    ("disk", gauge, "pve_disk_usage_bytes", "Used space of a node's root file system or a guest's disk."),
    ("maxdisk", gauge, "pve_disk_size_bytes", "Size of a node's root file system or a guest's disk."),
    ("uptime", gauge, "pve_uptime_seconds", "Time since the node or guest was started."),
    ("netin", counter, "pve_network_receive_bytes_total", "Bytes that the guest has received since its start."),
    ("netout", counter, "pve_network_transmit_bytes_total", "Bytes that the guest has sent since its start."),
    ("diskread", counter, "pve_disk_read_bytes_total", "Bytes that the guest has read since its start."),
    ("diskwrite", counter, "pve_disk_written_bytes_total", "Bytes that the guest has written since its start."),
)


def proxmox_metrics(status: Status, resources: list[Row]) -> list[Metric]:
    """Return the metrics in the format of prometheus-pve-exporter.

    resources: the guests and nodes with their resource usage.
    """
    guests = gauge("pve_guest_info", "A guest. The value is always 1.")
    for row in resources:
        if "vmid" in row:
            labels = {key: row.get(key, "") for key in ("id", "node", "name", "type", "template")}
            guests.add(1, **labels, tags="")
    return [*_cluster(status, resources), *_qdevice(status), *_usage(resources), guests]


def _cluster(status: Status, resources: list[Row]) -> list[Metric]:
    up = gauge("pve_up", "1 if the node is online, the guest is running, or the cluster is quorate.")
    cluster = gauge("pve_cluster_info", "The cluster. The value is always 1.")
    nodes = gauge("pve_node_info", "A node. The value is always 1.")
    release = gauge("pve_version_info", "The version of this node. The value is always 1.")
    release.add(1, **version(status))
    for row in cluster_status(status):
        if row["type"] == "cluster":
            ident = f"cluster/{row['name']}"
            up.add(row["quorate"], id=ident)
            cluster.add(1, id=ident, nodes=row["nodes"], quorate=row["quorate"], version=row["version"])
        else:
            up.add(row["online"], id=row["id"])
            nodes.add(1, **{key: row[key] for key in ("id", "level", "name", "nodeid")})
    for row in resources:
        if "vmid" in row:
            up.add(row["status"] == "running", id=row["id"])
    return [up, cluster, nodes, release]


def _qdevice(status: Status) -> list[Metric]:
    up = gauge("pve_qdevice_up", "1 if this node is connected to the arbiter.")
    if device := quorum_device(status["qdevice"]):
        up.add(device["State"] == "Connected", id=f"cluster/{status['cluster']['name']}")
    return [up]


def _usage(resources: list[Row]) -> list[Metric]:
    found = []
    for field, kind, name, text in _USAGE:
        metric = kind(name, text)
        for row in resources:
            metric.add(row.get(field), id=row["id"])
        found.append(metric)
    return found
