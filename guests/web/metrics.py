"""Provides the metrics of all guests for /metrics. Their resource usage is in /metrics/pve."""

from __future__ import annotations

from clusterd.client import AsyncClient
from clusterd.web.metrics.exposition import Metric, gauge
from guests.cluster.overview import read_overview, read_reports


async def guest_metrics(cluster: AsyncClient) -> list[Metric]:
    """Return the metrics of all guests, or an empty list if no node runs clusterd-guests."""
    if not await read_reports(cluster):
        return []
    info = gauge("clusterd_guest_info", "A guest, its node and its state. The value is always 1.")
    running = gauge("clusterd_guest_running", "1 if the guest is running, even while it migrates. Absent if unknown.")
    is_ha_guest = gauge("clusterd_guest_protected", "1 if the guest is an HA guest.")
    replica_time = gauge("clusterd_guest_copy_timestamp_seconds", "The time of the data in the guest's replica.")
    interval = gauge("clusterd_guest_copy_interval_seconds", "The guest's replication interval.")
    for row in (await read_overview(cluster)).guests:
        vmid = row["id"]
        state = row["state"]
        info.add(1, guest=vmid, name=row["name"], node=row["node"], state=state or "unknown")
        running.add(None if state is None else state in ("running", "moving") and bool(row["since"]), guest=vmid)
        is_ha_guest.add(row["grace_period_s"] is not None, guest=vmid)
        for replica in row["replicas"]:
            replica_time.add(replica["time"], guest=vmid, target=replica["node"])
            interval.add(replica["every_s"], guest=vmid, target=replica["node"])
    return [info, running, is_ha_guest, replica_time, interval]
