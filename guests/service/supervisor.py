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
from typing import TYPE_CHECKING, Any, NamedTuple

from clusterd.client import ClientError, Conflict, NoDaemon, NoQuorum
from clusterd.paths import HA_GUESTS, HA_PAUSE, HELD_GUESTS, NODES_FOLDER, REPLICATION_JOBS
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
from guests.service.replication.replica_store import Replica
from guests.service.replication.updates import update_replica
from guests.service.resource_usage import Usage
from guests.service.storage import allow_list_check, volume_transaction

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status

_RETRY = 10.0  # seconds after a failure
_SETTLE = 0.05  # seconds between two rounds
_LATE = 3.0  # age in seconds of a verdict at which later ones may have been missed
_STRAY_AGE = 60  # seconds for which a replica may lack a job, because a new job is written after its first replica
_UNSETTLED = ("prelaunch", "inmigrate", "finish-migrate", "postmigrate")  # run states that need an operation
_MAX_REPLICATIONS = 2  # scheduled replications at the same time

_Work = Callable[[], Coroutine[Any, Any, object]]


@dataclass(frozen=True, slots=True)
class _View:
    """This node's view of the cluster, which may be out of date.

    owners:    guest ID -> the name of its node.
    ha_guests: guest ID -> its HA settings. Guests that are on hold are left out.
    reports:   node name -> its report.
    held:      the guests that must not be started, because they were restored from a backup.
    """

    status: Status
    owners: dict[int, str]
    ha_guests: dict[int, HaSettings]
    jobs: list[Job]
    reports: dict[str, Report]
    held: set[int]

    @property
    def node_name(self) -> str:
        return self.status["node"]["name"]

    @property
    def node_id(self) -> int:
        return self.status["node"]["id"]

    def is_own(self, vmid: int) -> bool:
        """Return True if a guest belongs to this node."""
        return self.owners.get(vmid) == self.node_name


class _NextReplication(NamedTuple):
    """The next run of a replication job. The most overdue one sorts first.

    wait:     seconds until it is due; negative if it is overdue.
    interval: seconds between two runs of the job.
    """

    wait: float
    interval: int
    subject: str
    job: Job


class Supervisor:
    """Keeps the guests running on this node consistent with the configuration in the replicated tree."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._usage = Usage(host)
        self._next_round = 0.0
        self._other_manager = ""
        self._is_prepared = False
        self._busy: dict[tuple[int, str], bool] = {}  # (guest ID, subject) -> whether that work is a replication
        self._not_before: dict[tuple[int, str], float] = {}  # (guest ID, subject) -> when that work may run again
        self._missing_since: dict[int, float] = {}  # guest ID -> when its configuration file was first missed
        self._restarts: dict[int, deque[float]] = {}  # guest ID -> the times of its last automatic restarts

    async def run(self) -> None:
        """Check this node's guests after every change and at regular intervals, until the task is cancelled."""
        host = self._host
        inspector = Inspector(host)
        async with asyncio.TaskGroup() as group:
            group.create_task(_forever(self._follow_verdicts))
            group.create_task(allow_list_check.follow(host))
            group.create_task(inspector.run())
            group.create_task(inspector.follow_addresses())
            group.create_task(backups.follow_plans(host))
            group.create_task(_forever(partial(cluster_shutdown.follow, host)))
            for path in (NODES_FOLDER, HA_GUESTS, HELD_GUESTS, HA_PAUSE, REPLICATION_JOBS):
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
        """Record every change of quorum in `Host.absences`, which decides when a failover may begin."""
        host = self._host
        try:
            async for verdict in host.cluster.watch_quorum():
                votes = configured_votes(await host.cluster.status())
                if abs(time.time() - verdict["time"]) > _LATE:
                    host.absences.reset()
                is_majority = has_majority(verdict, votes)
                host.absences.on_verdict(boot_time(), verdict["ring_id"], verdict["members"], is_majority)

                host.changed.set()
                asyncio.get_running_loop().call_later(0.5, host.changed.set)  # by then, the fencer has acted
        finally:
            host.absences.reset()

    async def _round(self) -> None:
        host = self._host
        self._collect_exited()
        for vmid in host.instances:
            trim_file(host.paths.log(vmid))
        if await self._is_managed_by_proxmox():
            return

        await host.publish()
        view = await self._read_view()
        self._clear_troubles(view)
        self._report_held(view)
        self._check_run_states()

        if view.status["cluster"]["joining"]:  # the tree may lack its guests, and may be exchanged again
            self._missing_since.clear()
        elif view.status["quorum"]["quorate"]:
            self._prepare_store(view)
            self._finish_interrupted()
            self._check_owners(view)
            self._keep_running(view)
            self._follow_plans(view)
            closed = await tree.read_closed(host.cluster)
            rules = await tree.read_rules(host.cluster)
            self._start_failovers(view, closed, rules)
            self._start_replications(view)

        own = {vmid: node for vmid, node in view.owners.items() if node == view.node_name}
        await self._usage.publish(own)

    async def _read_view(self) -> _View:
        """Read the state of the cluster. This also brings `Host.planned` up to date."""
        cluster = self._host.cluster
        jobs_file = await tree.read_file(cluster, REPLICATION_JOBS)
        replication_jobs = jobs.read_jobs(jobs_file.text)
        owners = await tree.read_owners(cluster)
        all_ha_guests = await tree.read_ha_guests(cluster)
        await planned_work.read_plans(self._host)
        held = await tree.read_held(cluster)
        status = await cluster.status()
        node_reports = await read_reports(cluster)

        ha_guests = {vmid: ha_settings for vmid, ha_settings in all_ha_guests.items() if vmid not in held}
        return _View(status, owners, ha_guests, replication_jobs, node_reports, held)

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
        work: _Work,
        pause: float = 0.2,
        is_replication: bool = False,
        even_if_busy: bool = False,
    ) -> None:
        """Run `work` for a guest in a task, unless the guest is busy or the same work has just run.

        vmid:           0 for work that concerns no single guest.
        subject:        names the work. A failure is reported as the guest's problem with this subject.
        pause:          the seconds to wait after a success before the same work may run again.
        is_replication: True for a replication. Those have the rank BACKGROUND, so they must wait for other
                        background work instead of aborting it.
        even_if_busy:   True if the work does not occupy the guest, and must not wait for its current operation.
        """
        key = (vmid, subject)
        wait = self._not_before.get(key, 0.0) - time.monotonic()
        if wait > 0:
            self._wake_in(wait)
            return
        if key in self._busy:
            return

        activity = self._host.activities.get(vmid)
        if activity is not None and not even_if_busy:
            may_abort = activity.rank is Rank.BACKGROUND and not is_replication
            if not may_abort:
                return

        self._busy[key] = is_replication
        self._host.spawn(self._attempt(vmid, subject, work, pause))

    async def _attempt(self, vmid: int, subject: str, work: _Work, pause: float) -> None:
        host = self._host
        try:
            await work()
            host.set_trouble(vmid, subject, None)
        except (ClientError, OSError) as cause:
            error = as_client_error(cause)
            pause = 1.0
            is_transient = isinstance(error, Aborted | NoQuorum | NoDaemon) or "busy" in error.details
            if subject == "status" or is_transient or await planned_work.is_host_shutting_down(host):
                return

            task = "start" if subject == "run" else subject.replace("copy", "replication")
            text = f"VM {vmid}: {task} failed: {error.message}"
            host.set_trouble(vmid, subject, Trouble("error", text, error.hint, code="guest_task_failed"))
            pause = _RETRY
        finally:
            del self._busy[vmid, subject]
            self._not_before[vmid, subject] = time.monotonic() + pause
            host.changed.set()

    def _prepare_store(self, view: _View) -> None:
        async def prepare() -> None:
            with suppress(ClientError):
                await tree.prepare_store(self._host.cluster, view.node_name)
                self._is_prepared = True

        if not self._is_prepared and all(node["online"] for node in view.status["nodes"]):
            self._begin(0, "store", prepare, pause=1.0)

    def _wake_in(self, seconds: float) -> None:
        self._next_round = min(self._next_round, time.monotonic() + seconds)

    def _collect_exited(self) -> None:
        """Forget the QEMU processes that have exited, and report those that have crashed."""
        host = self._host
        for vmid, instance in list(host.instances.items()):
            if not instance.ended.is_set():
                continue
            del host.instances[vmid]

            if not instance.powered_off:
                text = f"VM {vmid} is down: its QEMU process has crashed or was killed"
                fix = f"clusterctl guest log {vmid}"
                host.set_trouble(vmid, "run", Trouble("error", text, fix, code="guest_crashed"))
            elif instance.status == "running" and vmid not in host.activities:
                host.note(vmid, "has powered itself off")

    def _check_run_states(self) -> None:
        """Look after the VMs that have a QEMU process, but are not running."""
        host = self._host
        for vmid, instance in host.instances.items():
            if instance.status in _UNSETTLED:
                self._begin(vmid, "cleanup", partial(reattach.finish_interrupted, host, vmid), pause=1.0)
            elif instance.status != "running" and not instance.process.is_paused():
                self._begin(vmid, "status", instance.read_status, pause=1.0)

    def _finish_interrupted(self) -> None:
        """Complete or roll back the operations that have left a record on this node."""
        host = self._host
        for vmid in host.paths.recorded(incoming.KIND):
            self._begin(vmid, "cleanup", partial(reattach.finish_interrupted, host, vmid))
        for vmid in host.paths.recorded(volume_transaction.KIND):
            self._begin(vmid, "cleanup", partial(reattach.settle_transaction, host, vmid))

    def _report_held(self, view: _View) -> None:
        """Report one problem for all of this node's guests that are on hold. It belongs to the first of them."""
        held = sorted(vmid for vmid in view.held if view.is_own(vmid))
        if not held:
            return

        text = f"restored guests on {view.node_name} are on hold, and do not start automatically: {join_first(held)}"
        fix = "If the original cluster is off: clusterctl guest release"
        self._host.set_trouble(held[0], "held", Trouble("warning", text, fix, code="guests_held"))
        for vmid in held[1:]:
            self._host.set_trouble(vmid, "held", None)

    def _clear_troubles(self, view: _View) -> None:
        """Clear the problems of guests and replication jobs that no longer involve this node.

        Also report the replicas on this node that no replication job updates.
        """
        host = self._host
        relevant = self._list_relevant_subjects(view)

        replicated_here = {job.vmid for job in view.jobs if job.target == view.node_name}
        in_use = replicated_here | host.activities.keys()
        for vmid in host.replicas.times().keys() - in_use:
            relevant.add((vmid, "stray copy"))
            age = time.time() - host.replicas.times().get(vmid, 0)
            if age > _STRAY_AGE:
                text = f"{view.node_name} has a replica of VM {vmid} that no replication job updates"
                fix = f"clusterctl guest replicate {vmid} {view.node_name} --remove"
                host.set_trouble(vmid, "stray copy", Trouble("warning", text, fix, code="guest_stray_copy"))

        for vmid, subject in host.troubles.keys() - relevant:
            host.set_trouble(vmid, subject, None)

    def _list_relevant_subjects(self, view: _View) -> set[tuple[int, str]]:
        """Return each (guest ID, subject) for which this node can still have a problem, except for stray replicas."""
        own = {vmid for vmid in view.owners if view.is_own(vmid)}
        relevant = {(vmid, "run") for vmid in own}
        relevant |= {(vmid, "held") for vmid in own & view.held}

        for job in view.jobs:
            if job.vmid in own and not job.disabled:
                relevant |= {(job.vmid, f"{subject} {job.target}") for subject in ("copy to", "job for")}

        for kind in (incoming.KIND, volume_transaction.KIND):
            relevant |= {(vmid, "cleanup") for vmid in self._host.paths.recorded(kind)}

        offline = {node["name"] for node in view.status["nodes"] if not node["online"]}
        relevant |= {(vmid, "restart") for vmid in view.ha_guests if view.owners.get(vmid) in offline}

        for vmid in self._host.instances:
            relevant |= {(vmid, subject) for subject in ("owner", "guard", "mark", "file", "cleanup")}
        return relevant

    def _check_owners(self, view: _View) -> None:
        """Stop the QEMU processes of guests that belong to another node, or whose configuration file is gone."""
        host = self._host
        now = time.monotonic()
        other_nodes = {node["name"] for node in view.status["nodes"] if not node["local"]}
        missing = host.instances.keys() - view.owners.keys()
        self._missing_since = {vmid: self._missing_since.get(vmid, now) for vmid in missing}

        for vmid in host.instances:
            is_missing = vmid in missing
            host.set_trouble(vmid, "file", _missing_file_trouble(vmid, view) if is_missing else None)

            owner = view.owners.get(vmid)
            activity = host.activities.get(vmid)
            time_left = duties.time_to_stop(owner, other_nodes, self._missing_since.get(vmid, now)) - now
            if activity is not None and owner in other_nodes:
                is_arriving = activity.state == "arriving" and host.paths.record(vmid, incoming.KIND).exists()
                if not is_arriving:
                    self._begin(vmid, "owner", partial(reattach.kill_if_elsewhere, host, vmid), even_if_busy=True)
            elif time_left <= 0:
                self._begin(vmid, "owner", partial(reattach.end_if_not_here, host, vmid, without_file=is_missing))
            else:
                self._wake_in(time_left)

    def _keep_running(self, view: _View) -> None:
        """Restart this node's HA guests that are down but should be running.

        Also make sure that the HA guests that are running can be fenced.
        """
        host = self._host
        booting = boot_list.read_boot_list(host.paths)
        if booting is None:
            return

        for vmid, ha_settings in view.ha_guests.items():
            if not view.is_own(vmid) or vmid in booting:
                continue
            instance = host.running(vmid)
            grace_period = instance.grace_period if instance else None
            duty = duties.find_duty(ha_settings, view.node_id, grace_period, host.planned)

            if duty is Duty.REFUSE:
                text = f"the file of VM {vmid} was moved by hand, so the VM is not restarted automatically"
                fix = f"clusterctl guest start {vmid}"
                host.set_trouble(vmid, "run", Trouble("warning", text, fix, code="guest_moved_by_hand"))
            elif duty is Duty.START:
                self._begin(vmid, "run", partial(self._restart, vmid), pause=1.0)
            elif duty is Duty.FENCE:  # its HA settings were edited by hand
                self._begin(vmid, "guard", partial(self._set_up_fencing, vmid))

    def _follow_plans(self, view: _View) -> None:
        """Relax or arm the fencer for each HA guest of this node, and end an HA pause whose time is over."""
        host = self._host
        now = boot_time()
        self._wake_in(host.planned.next_timeout(now) - now)
        if not majority_ring(view.status):
            return

        if not host.has_new_fencer:
            self._begin(0, "guard", self._renew_fencer, pause=_RETRY)
        if host.planned.is_overdue(now):
            self._begin(0, "window", partial(planned_work.end_pause, host), pause=1.0)

        for vmid, ha_settings in view.ha_guests.items():
            is_fenced_here = view.is_own(vmid) and ha_settings.node == view.node_id
            if is_fenced_here and planned_work.next_step(host, vmid, ha_settings):
                self._begin(vmid, "mark", partial(planned_work.change_mark, host, vmid))

    async def _renew_fencer(self) -> None:
        try:
            await renew_fencer(self._host)
        except ClientError as error:
            self._host.log.warning(f"the fencer was not replaced; the old one keeps running: {error.message}")

    async def _restart(self, vmid: int) -> None:
        """Start one of this node's HA guests again. Raises Conflict if it has exited too often."""
        host = self._host
        now = time.monotonic()
        async with host.occupy(vmid, "it is starting") as activity:
            # The view that has led here may be out of date.
            guest = await tree.find_guest(host.cluster, vmid)
            ha_settings = await tree.read_ha_settings(host.cluster, vmid)
            if guest is None or ha_settings is None:
                return
            this_node = await tree.require_node(host.cluster)
            if ha_settings.node != this_node["id"]:
                return

            if vmid in host.shutting_down:
                await stay_stopped(host, activity)
                return

            restarts = self._restarts.setdefault(vmid, deque(maxlen=duties.MAX_RESTARTS))
            if not duties.may_restart(restarts, now):
                text = f"the VM has exited {duties.MAX_RESTARTS} times within {duties.RESTART_WINDOW / 60:g} minutes"
                raise Conflict(text, f"clusterctl guest log {vmid}")
            await start_guest(host, activity, "is an HA guest and was restarted")
            restarts.append(now)

    async def _set_up_fencing(self, vmid: int) -> None:
        host = self._host
        async with host.occupy(vmid, "its fencing is being set up"):
            instance = host.running(vmid)
            ha_settings = await tree.read_ha_settings(host.cluster, vmid)
            if instance is not None and ha_settings is not None:
                await start_fencer(host)
                instance.set_grace_period(ha_settings.grace_period)

    def _start_failovers(self, view: _View, closed: set[str], rules: Rules) -> None:
        """Restart the HA guests of absent nodes on this node.

        The remaining nodes attempt a failover one after another. Their order depends on the guest's ID and rules.

        closed: the nodes that receive no guests.
        """
        if view.node_name in closed:
            return
        host = self._host
        ring = majority_ring(view.status)
        this_node = next(node for node in view.status["nodes"] if node["local"])
        node_ids = {node["name"]: node["id"] for node in view.status["nodes"]}

        for vmid, ha_settings in view.ha_guests.items():
            # Only the node that the HA settings name has promised to fence the guest.
            owner = view.owners.get(vmid, "")
            if not ha_settings.node or node_ids.get(owner) != ha_settings.node:
                continue
            if not rules[vmid].allows(this_node):
                continue

            is_replicated = any(job.vmid == vmid for job in view.jobs)
            host.absences.on_ha_settings(vmid, ha_settings, boot_time())
            wait = host.absences.remaining(vmid, ha_settings, host.planned, boot_time(), ring)
            if not is_replicated:
                wait += _turn_delay(vmid, view, closed, rules)

            if wait > 0:
                self._wake_in(min(wait, MARGIN))
            elif not is_replicated:
                self._begin(vmid, "restart", partial(failover.fail_over, host, vmid), pause=1.0)
            elif (replica := host.replicas.get(vmid)) is not None:
                # A replica lacks the latest changes, so only an administrator may decide to use it.
                host.set_trouble(vmid, "restart", _replica_trouble(vmid, owner, view, replica))

    def _start_replications(self, view: _View) -> None:
        """Start the replication jobs that are due, beginning with the most overdue one."""
        for replication in sorted(self._check_jobs(view)):
            if replication.wait > 0:
                self._wake_in(replication.wait)
            elif sum(self._busy.values()) < _MAX_REPLICATIONS:
                job = replication.job
                work = partial(self._replicate, job)
                pause = min(replication.interval / 2, 2.0)
                self._begin(job.vmid, replication.subject, work, pause=pause, is_replication=True)

    def _check_jobs(self, view: _View) -> list[_NextReplication]:
        """Report the problems of this node's replication jobs, and return the next run of each job that can run."""
        host = self._host
        online = {node["name"] for node in view.status["nodes"] if node["online"]}
        asleep = {node["name"] for node in view.status["nodes"] if is_asleep(node)}

        replications = []
        for job in view.jobs:
            if not view.is_own(job.vmid) or job.disabled or job.vmid in view.held:
                continue
            job_subject = f"job for {job.target}"
            run_subject = f"copy to {job.target}"
            if job.target in asleep:
                host.set_trouble(job.vmid, job_subject, None)
                host.set_trouble(job.vmid, run_subject, None)
                continue

            report = view.reports.get(job.target)
            host.set_trouble(job.vmid, job_subject, _find_job_trouble(job, report))
            if job.every is not None and report is not None:
                wait = report.replicas.get(job.vmid, 0) + job.every - time.time()
                replications.append(_NextReplication(wait, job.every, run_subject, job))
            elif report is None and job.target in online:
                self._wake_in(1.0)  # its first report causes no event
        return replications

    async def _replicate(self, job: Job) -> None:
        what = f"its disks are being replicated to {job.target}"
        async with self._host.occupy(job.vmid, what, rank=Rank.BACKGROUND, peer=job.target) as activity:
            await update_replica(self._host, activity, job.target)


def _turn_delay(vmid: int, view: _View, closed: set[str], rules: Rules) -> float:
    """Return the seconds for which this node leaves a failover to others. Those that break fewer rules come first."""
    able = {name for name, report in view.reports.items() if vmid not in report.unable}
    candidates = {view.node_name, *able} - closed
    broken = _count_broken_rules(vmid, view, candidates, rules)
    broken_here = broken[view.node_name]
    better = [name for name in candidates if broken[name] < broken_here]
    equal = [name for name in candidates if broken[name] == broken_here]

    # Guests that are kept together use the same ID, so that they all choose the same node.
    lowest_id = min([vmid, *rules.partners(vmid, "together")])
    return len(better) * duties.TURN + duties.turn_delay(lowest_id, view.node_name, equal)


def _count_broken_rules(vmid: int, view: _View, candidates: set[str], rules: Rules) -> dict[str, int]:
    """Return node name -> the number of affinity rules that a guest's failover to that node would break."""
    failed_node = view.owners[vmid]
    staying = {}
    if vmid in rules:
        staying = {other: node for other, node in view.owners.items() if node != failed_node}
    broken = {name: len(list(rules.objections(vmid, name, staying))) for name in candidates}

    # A rule is also broken if a partner from the same failed node cannot follow the guest.
    following = {partner for partner in rules.partners(vmid, "together") if view.owners.get(partner) == failed_node}
    for name in candidates & view.reports.keys():
        broken[name] += len(following & view.reports[name].unable.keys())
    return broken


def _missing_file_trouble(vmid: int, view: _View) -> Trouble:
    limit = duties.MISSING_FILE_TIMEOUT
    text = f"VM {vmid} runs on {view.node_name} without a configuration file, and will be stopped after {limit:g} s"
    return Trouble("warning", text, "Restore its configuration file", code="guest_without_file")


def _replica_trouble(vmid: int, owner: str, view: _View, replica: Replica) -> Trouble:
    """Return the problem of a guest that is down with its node, and that could be recovered from a replica here."""
    made = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(replica.time))
    age = f"{max(0, time.time() - replica.time) / 60:.0f} min old"
    text = f"VM {vmid} is down because its node, {owner}, is offline; "
    text += f"{view.node_name} has a replica from {made}, {age}"

    command = f"clusterctl guest recover {vmid} --from {owner} --to {view.node_name}"
    fix = f"To use the replica and lose all later changes: {command}"
    return Trouble("error", text, fix, code="guest_down_with_copy")


def _find_job_trouble(job: Job, report: Report | None) -> Trouble | None:
    """Return the problem that prevents a replication job from keeping its replica up to date, or None.

    report: the target node's report.
    """
    summary = f"VM {job.vmid} is not replicated to {job.target}"
    command = f"clusterctl guest replicate {job.vmid} {job.target}"

    if report is None:
        text = f"{summary}: clusterd-guests is not responding there"
        fix = f"Start clusterd-guests on {job.target}. If that node is permanently lost: {command} --remove"
        return Trouble("warning", text, fix, code="guest_copy_target_silent")

    if job.every is None:
        text = f"{summary}: the schedule {job.schedule[:40]} is not supported"
        return Trouble("warning", text, f"{command} --every 15m", code="guest_copy_schedule")

    replicated_at = report.replicas.get(job.vmid, math.inf)
    if time.time() > replicated_at + 3 * job.every + 60:
        text = f"{summary} in time: its replica is older than three intervals"
        return Trouble("warning", text, command, code="guest_copy_late")
    return None


async def _forever(follow: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Run `follow` forever, restarting it whenever its stream from the daemon ends."""
    while True:
        with suppress(ClientError):
            await follow()
        await asyncio.sleep(0.2)
