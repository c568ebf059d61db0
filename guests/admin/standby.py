"""Prepares a guest for a node failure by setting up automatic restart and replication of its local disks."""

from __future__ import annotations

from contextlib import suppress
from typing import TypedDict, cast

from clusterd.client import ClientError, ConfigRefused, Conflict, UsageError
from clusterd.paths import REPLICATION_JOBS, STORAGES
from clusterd.text import format_age
from guests.admin.session import Session
from guests.cluster import tree
from guests.cluster.tree import Change, Guest
from guests.config import jobs
from guests.config.machine import parse_machine
from guests.config.storage import Storages


class Protected(TypedDict):
    """The protection of a guest.

    grace_period_s:  the seconds that it survives without quorum.
    restart_after_s: the seconds from the failure of its node until its restart.
    nodes:           the nodes that can restart it.
    automatic:       False if those nodes have only a replica of its disks, and wait for `guest recover`.
    """

    id: int
    grace_period_s: int
    restart_after_s: float
    nodes: list[str]
    automatic: bool
    dry_run: bool


class Unprotected(TypedDict):
    """A guest without protection. changed: it was protected before."""

    id: int
    changed: bool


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


async def protect(session: Session, guest: Guest, patience: int, *, dry_run: bool) -> Protected:
    """Let other nodes restart a guest if its node fails.

    patience: seconds without quorum after which the guest's node kills the guest.
    """
    if await _has_only_replicas(session, guest):
        session.report.warn(
            f"VM {guest.vmid} has local disks, and other nodes have only a replica: "
            f"if {guest.node} fails, the VM is not restarted automatically"
        )
    done = await session.ask_owner(guest, "protect", patience=patience, dry_run=dry_run)
    if not dry_run:
        await tree.forget_suspension(session.cluster, guest.vmid)
    session.report(f"VM {guest.vmid} {'can be added to HA' if dry_run else 'is an HA guest'}")
    return {
        "id": guest.vmid,
        "grace_period_s": done["patience_s"],
        "restart_after_s": done["restart_after_s"],
        "nodes": done["nodes"],
        "automatic": not done["asks"],
        "dry_run": dry_run,
    }


async def _has_only_replicas(session: Session, guest: Guest) -> bool:
    """Return True if a guest has local disks that are replicated."""
    if not await tree.read_holders(session.cluster, guest.vmid):
        return False
    storages = Storages((await tree.read_file(session.cluster, STORAGES)).text, guest.node)
    try:
        return bool(storages.local_volumes(parse_machine(guest.vmid, guest.text).disks))
    except ConfigRefused:  # the guest's node refuses the request, and gives the reason
        return False


async def unprotect(session: Session, vmid: int) -> Unprotected:
    """Stop other nodes from restarting a guest. Its node must be online, unless version 0.4.0 has suspended it."""
    guest = await session.read_guest(vmid)
    was_suspended = await tree.forget_suspension(session.cluster, vmid)
    if was_suspended and await tree.read_protection(session.cluster, vmid) is None:
        session.report(f"VM {vmid} stays without HA")
        return {"id": vmid, "changed": False}
    done = await session.ask_owner(guest, "unprotect")
    outcome = "is no longer an HA guest" if done["changed"] else "was not an HA guest; nothing was changed"
    session.report(f"VM {vmid} {outcome}")
    return cast(Unprotected, {"id": vmid, **done})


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
    had_copy = False
    try:
        had_copy = (await session.ask(node, "remove-copy", vmid=vmid))["changed"]
    except ClientError as error:
        report.warn(f"any replica on {node} could not be removed: {error.message}")
    is_copied = any(job.vmid == vmid for job in jobs.read_jobs((await tree.read_file(cluster, REPLICATION_JOBS)).text))
    if change.parts and not is_copied and vmid in await tree.read_protections(cluster):
        report.warn(f"VM {vmid} is still an HA guest, but no node can restart it: run `clusterctl ha remove {vmid}`")
    changed = bool(change.parts) or had_copy
    outcome = f"is no longer replicated to {node}" if changed else f"was not replicated to {node}; nothing was changed"
    report(f"VM {vmid} {outcome}")
    return {"id": vmid, "node": node, "changed": changed}
