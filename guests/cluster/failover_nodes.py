"""Determines on which other nodes a guest could start if its own node failed."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from clusterd.client import AsyncClient
from clusterd.paths import REPLICATION_JOBS
from clusterd.text import is_asleep
from guests.cluster import tree
from guests.cluster.overview import read_reports
from guests.cluster.reports import Report
from guests.cluster.tree import Guest
from guests.config import jobs
from guests.config.machine import Machine
from guests.config.storage import Storages, Volume

RULE_FORBIDS = "an affinity rule does not allow it"


class Candidates(NamedTuple):
    """The state of the nodes to which guests might fail over.

    reports:       node name -> report, for each node on which clusterd-guests is running.
    unavailable:   node name -> the reason, for the nodes that are offline, in maintenance or asleep.
    silent:        the nodes that are online, but publish no report.
    replica_nodes: VMID -> the nodes to which its local disks are replicated.
    """

    reports: dict[str, Report]
    unavailable: dict[str, str]
    silent: set[str]
    replica_nodes: dict[int, set[str]]

    def judge(self, guest: Guest, machine: Machine, storages: Storages) -> dict[str, str]:
        """Return each other node that has a guest's disks, with the reason why it could not run the guest, or "".

        Free memory is not considered. Raises ConfigRefused if the guest's disks are invalid.

        storages: as the guest's own node sees them.
        """
        names = {*self.reports, *self.unavailable, *self.silent} - {guest.node}
        if storages.local_volumes(machine.disks):
            names &= self.replica_nodes.get(guest.vmid, set())
        return {name: self._find_obstacle(name, guest.vmid) for name in sorted(names)}

    def _find_obstacle(self, name: str, vmid: int) -> str:
        if name in self.unavailable:
            return self.unavailable[name]
        report = self.reports.get(name)
        if report is None:
            return "clusterd-guests is not running"
        return report.unable.get(vmid, "")


async def read_candidates(cluster: AsyncClient) -> Candidates:
    """Read the present state of all nodes. Needs no quorum."""
    nodes = (await cluster.nodes())["nodes"]
    reports = await read_reports(cluster)
    silent = {node["name"] for node in nodes if node["online"] and node["name"] not in reports}

    replica_nodes: dict[int, set[str]] = {}
    jobs_file = await tree.read_file(cluster, REPLICATION_JOBS)
    for job in jobs.read_jobs(jobs_file.text):
        replica_nodes.setdefault(job.vmid, set()).add(job.target)

    closed = await tree.read_closed(cluster)
    unavailable = {node["name"]: "that node is offline" for node in nodes if not node["online"]}
    for node in nodes:
        if node["name"] in closed:
            unavailable[node["name"]] = f"that node is {'asleep' if is_asleep(node) else 'in maintenance'}"
    return Candidates(reports, unavailable, silent, replica_nodes)


def find_cached_disks(machine: Machine, volumes: Mapping[str, Volume]) -> list[str]:
    """Return a message for each writable shared disk that uses the host's page cache.

    Such a disk is unsafe, because cached writes could still reach it after the guest has been killed.
    """
    messages = []
    for disk in machine.disks:
        if not disk.volume or disk.read_only:
            continue
        if volumes[disk.key].storage.shared and not disk.direct:
            messages.append(f"{disk.key} needs cache=none")
    return messages
