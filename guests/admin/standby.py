"""Prepares a guest for the failure of its node: automatic restart, and copies of its local disks."""

from __future__ import annotations

from contextlib import suppress

from clusterd.client import ClientError, Conflict
from clusterd.paths import REPLICATION_JOBS
from clusterd.text import format_age
from guests.admin.session import Result, Session
from guests.cluster import tree
from guests.cluster.tree import Change, Guest
from guests.config import jobs


async def protect(session: Session, guest: Guest, patience: int, *, dry_run: bool) -> Result:
    """Let other nodes restart a guest if its node fails. patience: the seconds that it survives without quorum."""
    done = await session.ask_owner(guest, "protect", patience=patience, dry_run=dry_run)
    session.report(f"guest {guest.vmid} {'can be' if dry_run else 'is'} protected")
    return {"id": guest.vmid, **done, "dry_run": dry_run}


async def unprotect(session: Session, vmid: int) -> Result:
    done = await session.ask_owner(await session.read_guest(vmid), "unprotect")
    outcome = "is no longer protected" if done["changed"] else "was not protected; nothing was changed"
    session.report(f"guest {vmid} {outcome}")
    return {"id": vmid, **done}


async def replicate(session: Session, vmid: int, node: str, schedule: str | None) -> Result:
    """Copy a guest's local disks to `node` now, and add a job that repeats this. schedule: see config/jobs.py."""
    done = await session.ask_owner(await session.read_guest(vmid), "replicate", node=node, schedule=schedule)
    session.report(f"{done['node']} has a copy of guest {vmid}, which is updated every {format_age(done['every_s'])}")
    return {"id": vmid, **done}


async def stop_replication(session: Session, vmid: int, node: str) -> Result:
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
    had_copy = False
    try:
        had_copy = (await session.ask(node, "remove-copy", vmid=vmid))["changed"]
    except ClientError as error:
        report.warn(f"a copy on {node} would remain: {error.message}")
    is_copied = any(job.vmid == vmid for job in jobs.read_jobs((await tree.read_file(cluster, REPLICATION_JOBS)).text))
    if change.parts and not is_copied and vmid in await tree.read_protections(cluster):
        report.warn(f"guest {vmid} is still protected, but no node can restart it: run `clusterctl guest unprotect`")
    changed = bool(change.parts) or had_copy
    outcome = f"is no longer copied to {node}" if changed else f"was not copied to {node}; nothing was changed"
    report(f"guest {vmid} {outcome}")
    return {"id": vmid, "node": node, "changed": changed}
