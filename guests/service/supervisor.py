"""Reconciles this node's QEMU processes with the replicated tree, and starts the operations that are due.

The supervisor runs whenever a process or the tree changes. It never waits for an operation. Each operation runs in its
own task, and rechecks its own preconditions.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from clusterd.client import ClientError, Conflict, NoDaemon, NoQuorum
from clusterd.paths import HELD_GUESTS, MAINTENANCE_WINDOW, NODES_FOLDER, PROTECTED_GUESTS, REPLICATION_JOBS
from clusterd.text import is_asleep, join_first
from guests.cluster import reports, tree
from guests.cluster.overview import find_other_manager, read_reports
from guests.cluster.reports import Report, Trouble
from guests.config import jobs
from guests.config.affinity import Rules
from guests.config.ha_settings import HaSettings
from guests.config.jobs import Job
from guests.core import duties
from guests.core.duties import Duty
from guests.core.majority import configured_votes, has_majority, majority_ring
from guests.core.timing import MARGIN
from guests.fencing.fencer import boot_time
from guests.qemu.output import trim_file
from guests.service import reattach
from guests.service.activity import Aborted, Rank
from guests.service.backup import backups
from guests.service.ha import failover, planned_work
from guests.service.ha.fencer_control import renew_fencer, start_fencer
from guests.service.host import Host, as_client_error
from guests.service.inspection import Inspector
from guests.service.lifecycle import boot_list, cluster_shutdown
from guests.service.lifecycle.power import start_guest, stay_stopped
from guests.service.migration import incoming
from guests.service.replication.updates import update_replica
from guests.service.resource_usage import Usage
from guests.service.storage import allow_list_check, volume_transaction

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status

_RETRY = 10.0  # seconds after a failure
_SETTLE = 0.05  # seconds between two rounds
_LATE = 3.0  # age in seconds of a verdict at which later ones may have been missed
_UNSETTLED = ("prelaunch", "inmigrate", "finish-migrate", "postmigrate")  # run states that need an operation
_MAX_REPLICATIONS = 2  # scheduled copies at the same time


@dataclass(frozen=True, slots=True)
class _View:
    """This node's view of the cluster, which may be out of date.

    held: the guests that must not be started, because they were restored from a backup.
    """

    status: Status
    owners: dict[int, str]
    ha_guests: dict[int, HaSettings]
    jobs: list[Job]
    reports: dict[str, Report]
    held: set[int]

    @property
    def me(self) -> str:
        return self.status["node"]["name"]


class Supervisor:
    """Keeps the guests running on this node consistent with the configuration in the replicated tree."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._usage = Usage(host)
        self._next_round = 0.0
        self._other_manager = ""
        self._is_prepared = False
        self._busy: dict[tuple[int, str], bool] = {}  # the work in progress, and whether it is a copy
        self._not_before: dict[tuple[int, str], float] = {}
        self._missing_since: dict[int, float] = {}
        self._restarts: dict[int, deque[float]] = {}

    async def run(self) -> None:
        """Check this node's guests after every change and at regular intervals, until the task is cancelled."""
        host = self._host
        async with asyncio.TaskGroup() as group:
            group.create_task(_forever(self._follow_verdicts))
            inspector = Inspector(host)
            for work in (
                allow_list_check.follow(host),
                inspector.run(),
                inspector.follow_addresses(),
                backups.follow_plans(host),
            ):
                group.create_task(work)
            group.create_task(_forever(partial(cluster_shutdown.follow, host)))
            for path in (NODES_FOLDER, PROTECTED_GUESTS, HELD_GUESTS, MAINTENANCE_WINDOW, REPLICATION_JOBS):
                group.create_task(_forever(partial(self._follow_files, path)))
            while True:
                host.changed.clear()
                self._next_round = time.monotonic() + reports.INTERVAL
                with suppress(ClientError):
                    await self._round()
                await asyncio.sleep(_SETTLE)
                with suppress(TimeoutError):  # in Python 3.11, `wait_for` can swallow a cancellation
                    async with asyncio.timeout(self._next_round - time.monotonic()):
                        await host.changed.wait()

    async def _follow_files(self, path: str) -> None:
        async for _ in self._host.cluster.watch(path, reconnect=False):
            self._host.changed.set()

    async def _follow_verdicts(self) -> None:
        host = self._host
        try:
            async for verdict in host.cluster.watch_quorum():
                votes = configured_votes(await host.cluster.status())
                if abs(time.time() - verdict["time"]) > _LATE:
                    host.absences.reset()
                host.absences.on_verdict(
                    boot_time(), verdict["ring_id"], verdict["members"], has_majority(verdict, votes)
                )
                host.changed.set()
                asyncio.get_running_loop().call_later(0.5, host.changed.set)  # by then, the guard has acted
        finally:
            host.absences.reset()

    async def _round(self) -> None:
        host, cluster = self._host, self._host.cluster
        self._collect_ended()
        for vmid in host.instances:
            trim_file(host.paths.log(vmid))
        if await self._is_managed_by_proxmox():
            return
        await host.publish()
        listed = jobs.read_jobs((await tree.read_file(cluster, REPLICATION_JOBS)).text)
        owners, ha_guests = await tree.read_owners(cluster), await tree.read_ha_guests(cluster)
        await planned_work.read_plans(host)
        held = await tree.read_held(cluster)
        ha_guests = {vmid: ha_settings for vmid, ha_settings in ha_guests.items() if vmid not in held}
        view = _View(await cluster.status(), owners, ha_guests, listed, await read_reports(cluster), held)
        self._clear_troubles(view)
        self._report_held(view)
        for vmid, instance in host.instances.items():
            if instance.status in _UNSETTLED:
                self._begin(vmid, "cleanup", partial(reattach.finish_interrupted, host, vmid), pause=1.0)
            elif instance.status != "running" and not instance.process.is_paused():
                self._begin(vmid, "status", instance.read_status, pause=1.0)
        if view.status["cluster"]["joining"]:  # the tree may lack its guests, and may be exchanged again
            self._missing_since.clear()
        elif view.status["quorum"]["quorate"]:
            self._prepare_store(view)
            for vmid in host.paths.recorded(incoming.KIND):
                self._begin(vmid, "cleanup", partial(reattach.finish_interrupted, host, vmid))
            for vmid in host.paths.recorded(volume_transaction.KIND):
                self._begin(vmid, "cleanup", partial(reattach.settle_transaction, host, vmid))
            self._check_owners(view)
            self._keep_running(view)
            self._follow_plans(view)
            self._restart_orphans(view, await tree.read_closed(cluster), await tree.read_rules(cluster))
            self._start_replications(view)
        await self._usage.publish({vmid: node for vmid, node in owners.items() if node == view.me})

    async def _is_managed_by_proxmox(self) -> bool:
        """Return True while Proxmox VE manages the guests."""
        reason = await find_other_manager(self._host.cluster)
        if reason and reason != self._other_manager:
            self._host.log.warning(f"not managing guests: {reason}")
        self._other_manager = reason
        return bool(reason)

    def _begin(
        self,
        vmid: int,
        subject: str,
        work: Callable[[], Coroutine[Any, Any, object]],
        pause: float = 0.2,
        is_replication: bool = False,
        even_if_busy: bool = False,
    ) -> None:
        """Run `work` for a guest in a task, unless the guest is busy or the same work has just run.

        A failure is reported as a problem of that guest.

        pause:   the seconds to wait after a success before the same work may run again.
        is_replication: True for a replication. Those have the rank BACKGROUND, so they must wait for other
                 background work instead of aborting it.
        """
        key, wait = (vmid, subject), self._not_before.get((vmid, subject), 0.0) - time.monotonic()
        other = self._host.activities.get(vmid)
        if wait > 0:
            self._wake_in(wait)
        elif key not in self._busy and (
            other is None or even_if_busy or (other.rank is Rank.BACKGROUND and not is_replication)
        ):
            self._busy[key] = is_replication
            self._host.spawn(self._attempt(vmid, subject, work, pause))

    async def _attempt(
        self, vmid: int, subject: str, work: Callable[[], Coroutine[Any, Any, object]], pause: float
    ) -> None:
        try:
            await work()
            self._host.set_trouble(vmid, subject, None)
        except (ClientError, OSError) as cause:
            error, pause = as_client_error(cause), 1.0
            passes = subject == "status" or isinstance(error, Aborted | NoQuorum | NoDaemon) or "busy" in error.details
            if not (passes or await planned_work.is_host_shutting_down(self._host)):
                task = "start" if subject == "run" else subject.replace("copy", "replication")
                text = f"VM {vmid}: {task} failed: {error.message}"
                self._host.set_trouble(vmid, subject, Trouble("error", text, error.hint, code="guest_task_failed"))
                pause = _RETRY
        finally:
            del self._busy[vmid, subject]
            self._not_before[vmid, subject] = time.monotonic() + pause
            self._host.changed.set()

    def _prepare_store(self, view: _View) -> None:
        async def prepare() -> None:
            with suppress(ClientError):
                await tree.prepare_store(self._host.cluster, view.me)
                self._is_prepared = True

        if not self._is_prepared and all(node["online"] for node in view.status["nodes"]):
            self._begin(0, "store", prepare, pause=1.0)

    def _wake_in(self, seconds: float) -> None:
        self._next_round = min(self._next_round, time.monotonic() + seconds)

    def _collect_ended(self) -> None:
        host = self._host
        for vmid, instance in list(host.instances.items()):
            if instance.ended.is_set():
                del host.instances[vmid]
                if not instance.powered_off:
                    text = f"VM {vmid} is down: its QEMU process has crashed or was killed"
                    host.set_trouble(
                        vmid, "run", Trouble("error", text, f"clusterctl guest log {vmid}", code="guest_crashed")
                    )
                elif instance.status == "running" and vmid not in host.activities:
                    host.note(vmid, "has powered itself off")

    def _report_held(self, view: _View) -> None:
        own = sorted(vmid for vmid in view.held if view.owners.get(vmid) == view.me)
        text = f"restored guests on {view.me} are on hold, and do not start automatically: {join_first(own)}"
        fix = "If the original cluster is off: clusterctl guest release"
        for vmid in own:  # one problem for all of them
            self._host.set_trouble(
                vmid, "held", Trouble("warning", text, fix, code="guests_held") if vmid == own[0] else None
            )

    def _clear_troubles(self, view: _View) -> None:
        """Clear the problems of guests and replication jobs that no longer involve this node.

        Also report the disk copies on this node that no replication job updates.
        """
        own = {vmid for vmid, node in view.owners.items() if node == view.me}
        offline = {node["name"] for node in view.status["nodes"] if not node["online"]}
        own_jobs = [job for job in view.jobs if job.vmid in own and not job.disabled]
        wanted = {(job.vmid, f"{subject} {job.target}") for job in own_jobs for subject in ("copy to", "job for")}
        wanted |= {(vmid, "run") for vmid in own} | {
            (vmid, "cleanup")
            for kind in (incoming.KIND, volume_transaction.KIND)
            for vmid in self._host.paths.recorded(kind)
        }
        wanted |= {(vmid, "held") for vmid in own & view.held}
        wanted |= {(vmid, "restart") for vmid in view.ha_guests if view.owners.get(vmid) in offline}
        wanted |= {
            (vmid, subject)
            for vmid in self._host.instances
            for subject in ("owner", "guard", "mark", "file", "cleanup")
        }
        kept = {job.vmid for job in view.jobs if job.target == view.me} | self._host.activities.keys()
        for vmid in self._host.replicas.times().keys() - kept:
            wanted.add((vmid, "stray copy"))
            if time.time() - self._host.replicas.times().get(vmid, 0) > 60:  # a new job follows its first copy
                text = f"{view.me} has a replica of VM {vmid} that no replication job updates"
                fix = f"clusterctl guest replicate {vmid} {view.me} --remove"
                self._host.set_trouble(vmid, "stray copy", Trouble("warning", text, fix, code="guest_stray_copy"))
        for vmid, subject in self._host.troubles.keys() - wanted:
            self._host.set_trouble(vmid, subject, None)

    def _check_owners(self, view: _View) -> None:
        host, now = self._host, time.monotonic()
        others = {node["name"] for node in view.status["nodes"] if not node["local"]}
        missing = host.instances.keys() - view.owners.keys()
        self._missing_since = {vmid: self._missing_since.get(vmid, now) for vmid in missing}
        for vmid in host.instances:
            left = duties.time_to_stop(view.owners.get(vmid), others, self._missing_since.get(vmid, now)) - now
            limit = duties.MISSING_FILE_TIMEOUT
            text = f"VM {vmid} runs on {view.me} without a configuration file, and will be stopped after {limit:g} s"
            trouble = Trouble("warning", text, "Restore its configuration file", code="guest_without_file")
            host.set_trouble(vmid, "file", trouble if vmid in missing else None)
            if (activity := host.activities.get(vmid)) is not None and view.owners.get(vmid) in others:
                if activity.state != "arriving" or not host.paths.record(vmid, incoming.KIND).exists():
                    self._begin(vmid, "owner", partial(reattach.kill_if_elsewhere, host, vmid), even_if_busy=True)
            elif left <= 0:
                self._begin(vmid, "owner", partial(reattach.end_if_not_here, host, vmid, without_file=vmid in missing))
            else:
                self._wake_in(left)

    def _keep_running(self, view: _View) -> None:
        """Restart this node's protected guests that are down but should be running.

        Also make sure that the protected guests that are running can be fenced.
        """
        host, booting = self._host, boot_list.read_boot_list(self._host.paths)
        for vmid, ha_settings in view.ha_guests.items():
            if view.owners.get(vmid) != view.me or booting is None or vmid in booting:
                continue
            grace_period = instance.grace_period if (instance := host.running(vmid)) else None
            duty = duties.find_duty(ha_settings, view.status["node"]["id"], grace_period, host.planned)
            if duty is Duty.REFUSE:
                text = f"the file of VM {vmid} was moved by hand, so the VM is not restarted automatically"
                host.set_trouble(
                    vmid, "run", Trouble("warning", text, f"clusterctl guest start {vmid}", code="guest_moved_by_hand")
                )
            elif duty is Duty.START:
                self._begin(vmid, "run", partial(self._start_again, vmid), pause=1.0)
            elif duty is Duty.FENCE:  # its protection was edited by hand
                self._begin(vmid, "guard", partial(self._fence, vmid))

    def _follow_plans(self, view: _View) -> None:
        """Relax or arm the guard for each protected guest of this node, and close a maintenance window that is over."""
        host, now = self._host, boot_time()
        self._wake_in(host.planned.next_timeout(now) - now)
        if not majority_ring(view.status):
            return
        if not host.has_new_fencer:
            self._begin(0, "guard", self._renew_fencer, pause=_RETRY)
        if host.planned.is_overdue(now):
            self._begin(0, "window", partial(planned_work.end_pause, host), pause=1.0)
        for vmid, ha_settings in view.ha_guests.items():
            is_own = (view.owners.get(vmid), ha_settings.node) == (view.me, view.status["node"]["id"])
            if is_own and planned_work.next_step(host, vmid, ha_settings):
                self._begin(vmid, "mark", partial(planned_work.change_mark, host, vmid))

    async def _renew_fencer(self) -> None:
        try:
            await renew_fencer(self._host)
        except ClientError as error:
            self._host.log.warning(f"the fencer was not replaced; the old one keeps running: {error.message}")

    async def _start_again(self, vmid: int) -> None:
        host, now = self._host, time.monotonic()
        async with host.occupy(vmid, "it is starting") as activity:
            guest, ha_settings = (
                await tree.find_guest(host.cluster, vmid),
                await tree.read_ha_settings(host.cluster, vmid),
            )
            if not (guest and ha_settings and ha_settings.node == (await tree.require_node(host.cluster))["id"]):
                return
            if vmid in host.shutting_down:
                await stay_stopped(host, activity)
                return
            starts = self._restarts.setdefault(vmid, deque(maxlen=duties.MAX_RESTARTS))
            if not duties.may_restart(starts, now):
                text = f"the VM has exited {duties.MAX_RESTARTS} times within {duties.RESTART_WINDOW / 60:g} minutes"
                raise Conflict(text, f"clusterctl guest log {vmid}")
            await start_guest(host, activity, "is an HA guest and was restarted")
            starts.append(now)

    async def _fence(self, vmid: int) -> None:
        async with self._host.occupy(vmid, "its fencing is being set up"):
            instance, ha_settings = self._host.running(vmid), await tree.read_ha_settings(self._host.cluster, vmid)
            if instance is not None and ha_settings is not None:
                await start_fencer(self._host)
                instance.set_grace_period(ha_settings.grace_period)

    def _restart_orphans(self, view: _View, closed: set[str], rules: Rules) -> None:
        """Restart the protected guests of absent nodes on this node.

        The remaining nodes attempt a restart one after another. Their order depends on the guest's number and rules.

        closed: the nodes that receive no guests.
        """
        if view.me in closed:
            return
        host, ring = self._host, majority_ring(view.status)
        me = next(node for node in view.status["nodes"] if node["local"])
        ids = {node["name"]: node["id"] for node in view.status["nodes"]}
        for vmid, ha_settings in view.ha_guests.items():
            owner = view.owners.get(vmid, "")
            if not ha_settings.node or ids.get(owner) != ha_settings.node or not rules[vmid].allows(me):
                continue
            is_replicated = any(job.vmid == vmid for job in view.jobs)
            host.absences.on_ha_settings(vmid, ha_settings, boot_time())
            wait = host.absences.remaining(vmid, ha_settings, host.planned, boot_time(), ring)
            wait += 0.0 if is_replicated else _turn_delay(vmid, view, closed, rules)
            if wait > 0:
                self._wake_in(min(wait, MARGIN))
            elif not is_replicated:
                self._begin(vmid, "restart", partial(failover.fail_over, host, vmid), pause=1.0)
            elif (replica := host.replicas.get(vmid)) is not None:
                made = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(replica.time))
                age = f"{max(0, time.time() - replica.time) / 60:.0f} min old"
                text = f"VM {vmid} is down because its node, {owner}, is offline; "
                text += f"{view.me} has a replica from {made}, {age}"
                command = f"clusterctl guest recover {vmid} --from {owner} --to {view.me}"
                fix = f"To use the replica and lose all later changes: {command}"
                host.set_trouble(vmid, "restart", Trouble("error", text, fix, code="guest_down_with_copy"))

    def _start_replications(self, view: _View) -> None:
        """Start the replication jobs that are due, beginning with the most overdue one."""
        due, online = [], {node["name"] for node in view.status["nodes"] if node["online"]}
        asleep = {node["name"] for node in view.status["nodes"] if is_asleep(node)}
        for job in (job for job in view.jobs if view.owners.get(job.vmid) == view.me and not job.disabled):
            if job.vmid in view.held:
                continue
            if job.target in asleep:
                for subject in (f"job for {job.target}", f"copy to {job.target}"):
                    self._host.set_trouble(job.vmid, subject, None)
                continue
            report = view.reports.get(job.target)
            self._host.set_trouble(job.vmid, f"job for {job.target}", _find_job_trouble(job, report))
            if job.every is not None and report is not None:
                wait = report.replicas.get(job.vmid, 0) + job.every - time.time()
                due.append((wait, job.every, f"copy to {job.target}", job))
            elif report is None and job.target in online:
                self._wake_in(1.0)  # its first report causes no event
        for wait, every, subject, job in sorted(due):
            if wait > 0:
                self._wake_in(wait)
            elif sum(self._busy.values()) < _MAX_REPLICATIONS:
                self._begin(job.vmid, subject, partial(self._copy, job), pause=min(every / 2, 2.0), is_replication=True)

    async def _copy(self, job: Job) -> None:
        what = f"its disks are being replicated to {job.target}"
        async with self._host.occupy(job.vmid, what, rank=Rank.BACKGROUND, peer=job.target) as activity:
            await update_replica(self._host, activity, job.target)


def _turn_delay(vmid: int, view: _View, closed: set[str], rules: Rules) -> float:
    """Return the seconds for which this node leaves a restart to others. Those that break fewer rules come first."""
    staying = {other: node for other, node in view.owners.items() if node != view.owners[vmid]} if vmid in rules else {}
    names = {view.me, *(name for name, report in view.reports.items() if vmid not in report.unable)} - closed
    following = {one for one in rules.partners(vmid, "together") if view.owners.get(one) == view.owners[vmid]}
    broken = {name: len(list(rules.objections(vmid, name, staying))) for name in names}
    for name in names & view.reports.keys():
        broken[name] += len(following & view.reports[name].unable.keys())
    equal = [name for name in names if broken[name] == broken[view.me]]
    first = min([vmid, *rules.partners(vmid, "together")])  # so that they all choose the same node
    return sum(count < broken[view.me] for count in broken.values()) * duties.TURN + duties.turn_delay(
        first, view.me, equal
    )


def _find_job_trouble(job: Job, report: Report | None) -> Trouble | None:
    """Return the problem that prevents a replication job from keeping its copy up to date, or None.

    report: the target node's report.
    """
    text, command = (
        f"VM {job.vmid} is not replicated to {job.target}",
        f"clusterctl guest replicate {job.vmid} {job.target}",
    )
    if report is None:
        return Trouble(
            "warning",
            f"{text}: clusterd-guests is not responding there",
            f"Start clusterd-guests on {job.target}. If that node is permanently lost: {command} --remove",
            code="guest_copy_target_silent",
        )
    if job.every is None:
        return Trouble(
            "warning",
            f"{text}: the schedule {job.schedule[:40]} is not supported",
            f"{command} --every 15m",
            code="guest_copy_schedule",
        )
    if time.time() > report.replicas.get(job.vmid, math.inf) + 3 * job.every + 60:
        return Trouble(
            "warning", f"{text} in time: its replica is older than three intervals", command, code="guest_copy_late"
        )
    return None


async def _forever(follow: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Run `follow` forever, restarting it whenever its stream from the daemon ends."""
    while True:
        with suppress(ClientError):
            await follow()
        await asyncio.sleep(0.2)
