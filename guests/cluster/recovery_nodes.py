"""Finds the nodes that can take over a guest from an offline node. Error hints use this to suggest a new owner."""

from __future__ import annotations

from collections.abc import Mapping

from clusterd.client import AsyncClient, ConfigRefused
from clusterd.paths import REPLICATION_JOBS, STORAGES
from guests.cluster import tree
from guests.cluster.overview import read_reports
from guests.cluster.reports import Report
from guests.config import jobs
from guests.config.machine import parse_machine
from guests.config.storage import Storages

SHARED_FILES = STORAGES, REPLICATION_JOBS


def find_recovery_nodes(vmid: int, text: str, files: Mapping[str, str], reports: Mapping[str, Report]) -> list[str]:
    """Return the nodes that can take over a guest, starting with the one that has the newest copy of its disks.

    A node must be allowed to use all of the guest's storages. If the guest has local disks, the node also needs a copy.

    text:    the guest's configuration file.
    files:   path -> text, for each file in SHARED_FILES that exists.
    reports: node name -> report, for the nodes whose services are running.
    """
    targets = {job.target for job in jobs.read_jobs(files.get(REPLICATION_JOBS, "")) if job.vmid == vmid}
    found = []
    for name, report in sorted(reports.items(), key=lambda one: (-one[1].replicas.get(vmid, 0), one[0])):
        try:
            storages, disks = Storages(files.get(STORAGES, ""), name), parse_machine(vmid, text).disks
            local, needed = storages.local_volumes(disks), storages.volumes(disks).values()
        except ConfigRefused:
            continue
        if vmid in report.unable or any(volume.storage.name in report.refused for volume in needed):
            continue
        if not local or (name in targets and vmid in report.replicas):
            found.append(name)
    return found


def advise_repair(vmid: int, text: str, files: Mapping[str, str], reports: Mapping[str, Report]) -> str:
    """Return what to repair on a node that has a guest's disks but cannot run it, or "" if there is no such node."""
    repaired = {name: report._replace(unable={}) for name, report in reports.items() if vmid in report.unable}
    for name in find_recovery_nodes(vmid, text, files, repaired):
        return f"fix {name} so that it can run VM {vmid}: {reports[name].unable[vmid]}"
    return ""


async def read_repair(cluster: AsyncClient, guest: tree.Guest) -> str:
    """Read the files and reports that `advise_repair` needs, and return its result."""
    return advise_repair(guest.vmid, guest.text, await _read_shared(cluster), await read_reports(cluster))


async def read_recovery_nodes(cluster: AsyncClient, guest: tree.Guest) -> list[str]:
    """Read the files and reports that `find_recovery_nodes` needs, and return its result."""
    return find_recovery_nodes(guest.vmid, guest.text, await _read_shared(cluster), await read_reports(cluster))


async def _read_shared(cluster: AsyncClient) -> dict[str, str]:
    return {path: file.text for path, file in (await tree.read_files(cluster, SHARED_FILES)).items()}
