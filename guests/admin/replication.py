"""Sets up and removes the replication of a guest's local disks."""

from __future__ import annotations

from contextlib import suppress
from typing import cast

from typing_extensions import TypedDict

from clusterd.client import AsyncClient, ClientError, Conflict, UsageError
from clusterd.paths import REPLICATION_JOBS
from clusterd.text import format_age
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.tree import Change
from guests.config import jobs


class Replicated(TypedDict):
    """A guest's replica on `node`. every_s: the seconds between its updates. bytes: the size of this update."""

    id: int
    node: str
    every_s: float
    bytes: int


class ReplicationStopped(TypedDict):
    """A guest that is not replicated to `node`. changed: a job or a replica was removed."""

    id: int
    node: str
    changed: bool


async def replicate(
    session: Session, vmid: int, node: str, schedule: str | None, *, remove: bool
) -> Replicated | ReplicationStopped:
    """Copy a guest's local disks to `node` now, and add a job that repeats this.

    schedule: see guests/config/jobs.py.
    remove:   remove the job and the replica instead.
    """
    if remove and schedule:
        raise UsageError("--every and --remove cannot be combined")
    if remove:
        return await _stop_replication(session, vmid, node)

    guest = await session.read_guest(vmid)
    answer = await session.ask_owner(guest, "replicate", node=node, schedule=schedule)
    session.report(f"{answer['node']} has a replica of VM {vmid}, updated every {format_age(answer['every_s'])}")
    return cast(Replicated, {"id": vmid, **answer})


async def _stop_replication(session: Session, vmid: int, node: str) -> ReplicationStopped:
    """Remove a replication job, and then its replica. This works even if the guest or a node no longer exists."""
    cluster = session.cluster
    report = session.report
    await session.join_group()
    had_job = await _remove_job(cluster, vmid, node)

    # The job ends even if this fails. Only an unused bitmap would remain.
    with suppress(ClientError):
        guest = await session.read_guest(vmid)
        await session.ask(guest.node, "stop-copying", vmid=vmid, node=node)

    had_replica = False
    try:
        answer = await session.ask(node, "remove-copy", vmid=vmid)
        had_replica = answer["changed"]
    except ClientError as error:
        report.warn(f"any replica on {node} could not be removed: {error.message}")

    jobs_file = await tree.read_file(cluster, REPLICATION_JOBS)
    is_still_replicated = any(job.vmid == vmid for job in jobs.read_jobs(jobs_file.text))
    if had_job and not is_still_replicated and vmid in await tree.read_ha_guests(cluster):
        report.warn(f"VM {vmid} is still an HA guest, but no node can restart it: run `clusterctl ha remove {vmid}`")

    changed = had_job or had_replica
    outcome = f"is no longer replicated to {node}" if changed else f"was not replicated to {node}; nothing was changed"
    report(f"VM {vmid} {outcome}")
    return {"id": vmid, "node": node, "changed": changed}


async def _remove_job(cluster: AsyncClient, vmid: int, node: str) -> bool:
    """Remove the job that replicates a guest to `node`. Return True if that has changed the file of jobs."""
    while True:
        await tree.catch_up(cluster)
        file = await tree.read_file(cluster, REPLICATION_JOBS)
        change = Change()
        change.write(REPLICATION_JOBS, file, jobs.remove_jobs(file.text, vmid, node))
        with suppress(Conflict):
            await change.commit(cluster)
            return bool(change.parts)
