"""Finds the nodes that can recover a guest from an offline node. Error hints use this to suggest a new owner."""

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

SHARED_FILES = (STORAGES, REPLICATION_JOBS)


def find_recovery_nodes(vmid: int, text: str, files: Mapping[str, str], reports: Mapping[str, Report]) -> list[str]:
    """Return the nodes that can recover a guest, starting with the node that has the newest replica of its disks.

    A node must be allowed to use all of the guest's storages. For local disks, the node also needs a replica.

    text:    the guest's configuration file.
    files:   path -> text, for each file in SHARED_FILES that exists.
    reports: node name -> report, for the nodes whose services are running.
    """
    all_jobs = jobs.read_jobs(files.get(REPLICATION_JOBS, ""))
    job_targets = {job.target for job in all_jobs if job.vmid == vmid}
    newest_first = sorted(reports, key=lambda name: (-reports[name].replicas.get(vmid, 0), name))

    recovery_nodes = []
    for name in newest_first:
        try:
            storages = Storages(files.get(STORAGES, ""), name)
            disks = parse_machine(vmid, text).disks
            local_volumes = storages.local_volumes(disks)
            all_volumes = storages.volumes(disks).values()
        except ConfigRefused:
            continue

        report = reports[name]
        refuses_storage = any(volume.storage.name in report.refused for volume in all_volumes)
        if vmid in report.unable or refuses_storage:
            continue
        has_replica = name in job_targets and vmid in report.replicas
        if has_replica or not local_volumes:
            recovery_nodes.append(name)
    return recovery_nodes


def advise_repair(vmid: int, text: str, files: Mapping[str, str], reports: Mapping[str, Report]) -> str:
    """Return what to repair on a node that has a guest's disks but cannot run it, or "" if there is no such node."""
    repaired = {name: report._replace(unable={}) for name, report in reports.items() if vmid in report.unable}
    candidates = find_recovery_nodes(vmid, text, files, repaired)
    if not candidates:
        return ""
    name = candidates[0]
    return f"fix {name} so that it can run VM {vmid}: {reports[name].unable[vmid]}"


async def read_repair(cluster: AsyncClient, guest: tree.Guest) -> str:
    """Read the files and reports that `advise_repair` needs, and return its result."""
    files = await _read_shared(cluster)
    reports = await read_reports(cluster)
    return advise_repair(guest.vmid, guest.text, files, reports)


async def read_recovery_nodes(cluster: AsyncClient, guest: tree.Guest) -> list[str]:
    """Read the files and reports that `find_recovery_nodes` needs, and return its result."""
    files = await _read_shared(cluster)
    reports = await read_reports(cluster)
    return find_recovery_nodes(guest.vmid, guest.text, files, reports)


async def _read_shared(cluster: AsyncClient) -> dict[str, str]:
    files = await tree.read_files(cluster, SHARED_FILES)
    return {path: file.text for path, file in files.items()}
