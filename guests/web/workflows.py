"""Calls the workflows of guests/admin/ with the values of a dialog. This runs in the worker (clusterd/web/worker/)."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Literal

from clusterd.auth.audit import find_origin
from clusterd.client import AsyncClient, UsageError
from clusterd.config.datacenter import LEAST_ID, MAX_ID
from clusterd.text import format_age, parse_seconds, printable
from clusterd.web.worker.job import Job
from guests.admin import create, ha, ha_pause, migration, power, recovery, replication, summaries
from guests.admin.drain import drain_node
from guests.admin.session import LOG_EVERY, Session
from guests.config.ha_pause import parse_length
from guests.config.ha_settings import DEFAULT_GRACE_PERIOD, MAX_GRACE_PERIOD
from guests.config.jobs import schedule_for
from guests.config.options import parse_network

Result = Mapping[str, object]


class _Progress:
    """Sends the reports of a session to the page."""

    def __init__(self, job: Job) -> None:
        self._job = job
        self._progress = 0  # lines of progress since the last other line

    def __call__(self, sentence: str) -> None:
        self._progress = 0
        self._job(sentence)

    def warn(self, sentence: str | None) -> None:
        self._progress = 0
        self._job.warn(sentence)

    def on_progress(self, text: str) -> None:
        if self._progress % LOG_EVERY == 0:
            self._job.note(f"    {printable(text)}")
        self._progress += 1

    def on_operations(self, count: int) -> None:
        self._progress = 0


def _run(workflow: Callable[[Job, Session], Awaitable[Result]], job: Job) -> Result:
    """Run a workflow in an event loop, with the permissions of the page's user."""
    if job.dry_run and workflow not in (_migrate, _drain, _recover, _add_to_ha):
        raise UsageError(f"{job.order.workflow} has no preview; nothing was changed")

    async def connect() -> Result:
        async with AsyncClient(
            job.socket, name="clusterctl", credential=job.credential, origin=find_origin()
        ) as cluster:
            session = Session(cluster, _Progress(job))
            try:
                return await workflow(job, session)
            finally:
                await session.leave_group()

    return asyncio.run(connect())


def _read_id(job: Job) -> int:
    return job.number("ID", 1, (1 << 32) - 1)


def _read_transfer(job: Job) -> migration.Transfer:
    max_pause = job.parse_optional("--max-pause", parse_seconds) or migration.DEFAULT_MAX_PAUSE
    return migration.Transfer(max_pause, job.parse_optional("--network", parse_network))


def _summarize(job: Job, result: Result, *notes: str) -> Result:
    if notes:
        job.note("\n".join(["", *notes]))
    return result


async def _create(job: Job, session: Session) -> Result:
    given = job.order.values
    new = create.NewGuest(
        name=given.get("--name"),
        memory=job.optional_number("--memory", *create.MEMORY_RANGE),
        cores=job.optional_number("--cores", *create.CORES_RANGE),
        disks=[job.parse("--disk", create.parse_disk)] if job.has("--disk") else [],
        cdrom=given.get("--cdrom"),
        bridges=[job.text("--net")] if job.has("--net") else [],
        onboot=job.has("--onboot"),
    )
    result = await create.create_guest(session, job.optional_number("ID", LEAST_ID, MAX_ID), given.get("--on"), new)
    return _summarize(job, result, summaries.describe_start(f"clusterctl guest start {result['id']}"))


async def _destroy(job: Job, session: Session) -> Result:
    return await create.destroy_guest(session, _read_id(job), confirm=None)


async def _switch(operation: Literal["start", "stop", "reset"], job: Job, session: Session) -> Result:
    return await power.switch(session, _read_id(job), operation)


async def _shut_down(job: Job, session: Session) -> Result:
    return await power.switch(session, _read_id(job), "shutdown", timeout=None, force=False)


async def _migrate(job: Job, session: Session) -> Result:
    vmid = _read_id(job)
    node = job.text("NODE")
    online = job.has("--online")
    return await migration.migrate(session, vmid, node, _read_transfer(job), online=online, dry_run=job.dry_run)


async def _drain(job: Job, session: Session) -> Result:
    result = await drain_node(session, job.text("NODE"), None, _read_transfer(job), dry_run=job.dry_run)
    if remaining := summaries.describe_remaining(result):
        job.note(remaining)
        job.status = 1
    return result


async def _recover(job: Job, session: Session) -> Result:
    vmid = _read_id(job)
    notes = []

    async def confirm(risks: recovery.RecoveryRisks) -> None:
        """Require the checkbox for a replica. The user has already confirmed that the node is off."""
        if risks.replica_time and not job.has("--use-replica"):
            text = f"only a replica is available, and it is {format_age(time.time() - risks.replica_time)} old"
            raise UsageError(f"{text}; nothing was changed", 'select "Use the replica" to confirm')
        notes.append(summaries.describe_recovery(risks, f"clusterctl guest start {vmid}"))

    result = await recovery.recover(session, vmid, job.text("--from"), job.text("--to"), confirm, dry_run=job.dry_run)
    return _summarize(job, result, *notes)


async def _add_to_ha(job: Job, session: Session) -> Result:
    grace_period = job.optional_number("--grace-period", 1, MAX_GRACE_PERIOD) or DEFAULT_GRACE_PERIOD
    guest = await session.read_guest(_read_id(job))
    result = await ha.add_to_ha(session, guest, grace_period, dry_run=job.dry_run)
    return _summarize(job, result, *summaries.describe_ha(result, guest.node))


async def _remove_from_ha(job: Job, session: Session) -> Result:
    return await ha.remove_from_ha(session, _read_id(job))


async def _replicate(job: Job, session: Session) -> Result:
    schedule = job.parse_optional("--every", schedule_for)
    return await replication.replicate(session, _read_id(job), job.text("NODE"), schedule, remove=job.has("--remove"))


async def _pause(job: Job, session: Session) -> Result:
    return await ha_pause.pause_ha(session, job.parse("--for", parse_length))


async def _resume(_: Job, session: Session) -> Result:
    return await ha_pause.resume_ha(session)


WORKFLOWS: dict[str, Callable[[Job], Result]] = {
    "guest create": partial(_run, _create),
    "guest destroy": partial(_run, _destroy),
    "guest start": partial(_run, partial(_switch, "start")),
    "guest shutdown": partial(_run, _shut_down),
    "guest stop": partial(_run, partial(_switch, "stop")),
    "guest reset": partial(_run, partial(_switch, "reset")),
    "guest migrate": partial(_run, _migrate),
    "guest drain": partial(_run, _drain),
    "guest recover": partial(_run, _recover),
    "ha add": partial(_run, _add_to_ha),
    "ha remove": partial(_run, _remove_from_ha),
    "guest replicate": partial(_run, _replicate),
    "ha pause": partial(_run, _pause),
    "ha resume": partial(_run, _resume),
}
"""The words of a command -> the function that does the same for a page."""
