"""`guest protect`, `unprotect` and `replicate`: prepare for the loss of a guest's node."""

from __future__ import annotations

from contextlib import suppress

from clusterd.client import ClientError, Conflict, UsageError
from clusterd.paths import REPLICATION_JOBS
from clusterd.text import format_age
from guests.cli.session import Session, command
from guests.cluster import tree
from guests.cluster.tree import Change
from guests.config import jobs


@command
async def protect(session: Session) -> int:
    dry_run = bool(session.context["dry-run"])
    guest, done = await session.ask_owner("protect", patience=session.context["patience"], dry_run=dry_run)
    after, nodes = f"{done['restart_after_s']:g} s", " or ".join(done["nodes"])
    then = f"{nodes} offers its copy after {after}, and waits for `clusterctl guest take`"
    return session.finish(
        {"id": guest.vmid, **done, "dry_run": dry_run},
        f"guest {guest.vmid} {'can be' if dry_run else 'is'} protected",
        f"Without quorum, it is paused, and killed after {done['patience_s']} s.",
        f"If {guest.node} fails, {then if done['asks'] else f'{nodes} restarts it after {after}'}.",
    )


@command
async def unprotect(session: Session) -> int:
    guest, done = await session.ask_owner("unprotect")
    result = "is no longer protected" if done["changed"] else "was not protected; nothing was changed"
    return session.finish({"id": guest.vmid, **done}, f"guest {guest.vmid} {result}")


@command
async def replicate(session: Session) -> int:

    context = session.context
    if context["remove"]:
        if context["every"]:
            raise UsageError("--every and --remove cannot be combined")
        return await _remove_job(session, context["ID"], context["NODE"])
    guest, done = await session.ask_owner("replicate", node=context["NODE"], schedule=context["every"])
    sentence = f"{done['node']} has a copy of guest {guest.vmid}, which is updated every {format_age(done['every_s'])}"
    return session.finish({"id": guest.vmid, **done}, sentence)


async def _remove_job(session: Session, vmid: int, node: str) -> int:
    """Remove a job, even if its guest or one of its nodes is gone, and then the copy."""
    cluster = session.cluster
    await session.exchange()
    while True:
        await tree.catch_up(cluster)
        file, change = await tree.read_file(cluster, REPLICATION_JOBS), Change()
        change.write(REPLICATION_JOBS, file, jobs.remove_jobs(file.text, vmid, node))
        with suppress(Conflict):
            await change.commit(cluster)
            break
    with suppress(ClientError):  # its node forgets the job by itself, except for an unused bitmap
        await session.ask((await session.guest()).node, "stop-copying", vmid=vmid, node=node)
    had_copy = False
    try:
        had_copy = (await session.ask(node, "remove-copy", vmid=vmid))["changed"]
    except ClientError as error:
        session.steps.warn(f"a copy on {node} would remain: {error.message}")
    is_copied = any(job.vmid == vmid for job in jobs.read_jobs((await tree.read_file(cluster, REPLICATION_JOBS)).text))
    if change.parts and not is_copied and vmid in await tree.read_protections(cluster):
        session.steps.warn(
            f"guest {vmid} is still protected, but no node can restart it: run `clusterctl guest unprotect`"
        )
    changed = bool(change.parts) or had_copy
    result = f"is no longer copied to {node}" if changed else f"was not copied to {node}; nothing was changed"
    return session.finish({"id": vmid, "node": node, "changed": changed}, f"guest {vmid} {result}")
