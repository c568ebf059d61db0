"""Sets up and removes the replication of a guest's local disks."""

from __future__ import annotations

from contextlib import suppress
from typing import TypedDict, cast

from clusterd.client import ClientError, Conflict, UsageError
from clusterd.paths import REPLICATION_JOBS
from clusterd.text import format_age
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.tree import Change
from guests.config import jobs


class Replicated(TypedDict):
    """A guest's copy on `node`. every_s: the seconds between its updates. bytes: the size of this update."""

    id: int
    node: str
    every_s: float
    bytes: int


class ReplicationStopped(TypedDict):
    """A guest that is not copied to `node`. changed: a job or a copy was removed."""

    id: int
    node: str
    changed: bool


async def replicate(
    session: Session, vmid: int, node: str, schedule: str | None, *, remove: bool
) -> Replicated | ReplicationStopped:
    """Copy a guest's local disks to `node` now, and add a job that repeats this.

    schedule: see config/jobs.py.
    remove:   remove the job and the copy instead.
    """
    if remove and schedule:
        raise UsageError("--every and --remove cannot be combined")
    if remove:
        return await _stop_replication(session, vmid, node)
    done = await session.ask_owner(await session.read_guest(vmid), "replicate", node=node, schedule=schedule)
    session.report(f"{done['node']} has a replica of VM {vmid}, updated every {format_age(done['every_s'])}")
    return cast(Replicated, {"id": vmid, **done})


async def _stop_replication(session: Session, vmid: int, node: str) -> ReplicationStopped:
    """Remove a replication job and then its copy. This works even if the guest or one of the nodes no longer exists."""
    cluster, report = session.cluster, session.report
    await session.join_group()
    while True:
        await tree.catch_up(cluster)
        file, change = await tree.read_file(cluster, REPLICATION_JOBS), Change()
        change.write(REPLICATION_JOBS, file, jobs.remove_jobs(file.text, vmid, node))
        with suppress(Conflict):
            await change.commit(cluster)
            break
    with suppress(ClientError):  # the job ends anyway; only an unused bitmap would remain
        await session.ask((await session.read_guest(vmid)).node, "stop-copying", vmid=vmid, node=node)
    had_replica = False
    try:
        had_replica = (await session.ask(node, "remove-copy", vmid=vmid))["changed"]
    except ClientError as error:
        report.warn(f"any replica on {node} could not be removed: {error.message}")
    is_replicated = any(
        job.vmid == vmid for job in jobs.read_jobs((await tree.read_file(cluster, REPLICATION_JOBS)).text)
    )
    if change.parts and not is_replicated and vmid in await tree.read_ha_guests(cluster):
        report.warn(f"VM {vmid} is still an HA guest, but no node can restart it: run `clusterctl ha remove {vmid}`")
    changed = bool(change.parts) or had_replica
    outcome = f"is no longer replicated to {node}" if changed else f"was not replicated to {node}; nothing was changed"
    report(f"VM {vmid} {outcome}")
    return {"id": vmid, "node": node, "changed": changed}
