"""Holds the state that all operations share: the cluster client, this node's QEMU processes, and running operations.

All operations on a guest run one at a time, in clusterd-guests on the node that owns the guest. This requires no
persistent lock, so a crash cannot leave a stale lock behind.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
from contextlib import asynccontextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any

from clusterd.client import AsyncClient, ClientError, Conflict, Failed
from clusterd.control.codes import MAX_STOP_RANK, STOP_RANK_KEY
from clusterd.paths import STORAGES
from guests.cluster import reports, tree
from guests.cluster.boot_order import rank_of
from guests.cluster.calls import Call, Exchange
from guests.cluster.reports import GuestState, Report, Trouble
from guests.cluster.tree import Guest
from guests.config.guest_file import renumbering_lock
from guests.config.machine import LEVEL, Machine
from guests.config.storage import Storages
from guests.core.planned_work import PlannedWork
from guests.core.timing import Absences
from guests.qemu.instance import Instance
from guests.qemu.launcher import Launcher, last_message
from guests.qemu.monitor import QemuGone
from guests.qemu.paths import HostPaths, read_record, write_record
from guests.qemu.volumes import Volumes
from guests.service.activity import SERVICE, Activity, Busy, Caller, Rank
from guests.service.replication.replica_store import ReplicaStore
from guests.service.storage.blocking_io import StorageWork

if TYPE_CHECKING:
    from structlog.stdlib import BoundLogger

_DISK_ERROR = "a disk is full or has failed"
_ABORT_TIMEOUT = 30.0  # seconds to wait for the end of an operation that was aborted


class Host:
    """The state of clusterd-guests on one node.

    instances:     guest ID -> its QEMU process. A process that has just exited may still be listed.
    activities:    guest ID -> the operation in progress.
    troubles:      (guest ID, subject) -> the problem to report.
    refused:       the storages that root does not allow here.
    unable:        guest ID -> why it could not fail over to this node.
    pending:       guest ID -> the keys that take effect at its next start.
    restarted:     guest ID -> when it failed over to this node, and its memory in MiB.
    shutting_down: the guests that a user has asked to shut down. They are not restarted automatically, even if the
                   shutdown takes longer than its timeout.
    planned:       the planned work for which the fencer is relaxed.
    changed:       an event that wakes the supervisor. It is set when a guest, its configuration file or the cluster
                   may have changed.
    """

    def __init__(
        self, socket: str, paths: HostPaths, log: BoundLogger, on_request: Callable[[Host, Call, dict[str, Any]], None]
    ) -> None:
        self.cluster = AsyncClient(socket, name="clusterd-guests")
        self.exchange = Exchange(self.cluster, lambda call, request: on_request(self, call, request))
        self.paths = paths
        self.log = log
        self.changed = asyncio.Event()
        self.volumes = Volumes(paths)
        self.launcher = Launcher(paths, self.volumes, self.changed.set)
        self.replicas = ReplicaStore(paths, self.volumes)
        self.storage_work = StorageWork()

        self.instances: dict[int, Instance] = {}
        self.activities: dict[int, Activity] = {}
        self.troubles: dict[tuple[int, str], Trouble] = {}
        self.refused: tuple[str, ...] = ()
        self.unable: dict[int, str] = {}
        self.pending: dict[int, list[str]] = {}
        self.restarted: dict[int, tuple[float, int]] = {}
        self.shutting_down: set[int] = set()
        self.is_stopping = False

        self.absences = Absences()
        self.planned = PlannedWork(*(read_record(paths.run / "planned") or ()))
        self.renewing_fencer = asyncio.Lock()
        self.has_new_fencer = False

        self._tasks: set[asyncio.Task[None]] = set()
        self._findings: dict[str, list[Trouble]] = {}
        self._publishing = asyncio.Lock()
        self._published: Report | None = None
        self._published_at = 0.0

    def spawn(self, work: Coroutine[Any, Any, object]) -> asyncio.Task[None]:
        """Run a coroutine in the background, and log its failure."""

        async def run() -> None:
            try:
                await work
            except (ClientError, OSError) as error:
                self.log.warning(as_client_error(error).message)
            except Exception:
                self.log.exception("internal error")

        task = asyncio.create_task(run())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: work.close())  # if the task was cancelled before it started
        return task

    def running(self, vmid: int) -> Instance | None:
        """Return a guest's QEMU process, or None if it has none or the process has exited."""
        instance = self.instances.get(vmid)
        return None if instance is None or instance.ended.is_set() else instance

    @asynccontextmanager
    async def occupy(
        self,
        vmid: int,
        what: str,
        caller: Caller = SERVICE,
        rank: Rank = Rank.NORMAL,
        state: str = "",
        peer: str = "",
    ) -> AsyncIterator[Activity]:
        """Reserve a guest for one operation, and yield the operation's Activity.

        A running operation with a lower rank is aborted first. Raises Busy if the guest remains occupied.

        If the aborted operation does not end in time and `rank` is URGENT, the guest's QEMU process is killed.
        Otherwise, a compromised QEMU could stall the aborted operation forever.
        """
        # Nothing may be awaited between finding the guest free and reserving it.
        await self._wait_until_free(vmid, what, rank)
        if self.is_stopping:
            raise Failed("clusterd-guests is stopping")
        activity = Activity(vmid, what, caller, rank, self.changed.set, state, peer)
        self.activities[vmid] = activity
        self.changed.set()

        log = self.paths.log(vmid)
        log_offset = log.stat().st_size if log.exists() else 0
        try:
            yield activity
        except QemuGone as error:
            raise await self._explain_exit(error, log, log_offset) from None
        finally:
            del self.activities[vmid]
            activity.ended.set()
            self.changed.set()

    async def _wait_until_free(self, vmid: int, what: str, rank: Rank) -> None:
        """Return once no operation is running on a guest, after aborting one if that is allowed. Raises Busy."""
        deadline = time.monotonic() + _ABORT_TIMEOUT
        while (other := self.activities.get(vmid)) is not None:
            will_end = other.rank < rank or other.is_ending or other.is_brief
            is_worth_waiting = will_end and other.state != "undecided"
            is_overdue = time.monotonic() > deadline

            if is_worth_waiting and is_overdue and rank is Rank.URGENT:
                instance = self.running(vmid)
                if instance is not None:
                    self.note(vmid, f"is killed, because it has been busy for too long: {other.what}")
                    await instance.kill()
                    deadline = time.monotonic() + _ABORT_TIMEOUT
                    continue
            if not is_worth_waiting or is_overdue:
                raise Busy(f"VM {vmid} is busy: {other.what}", other.detail, busy=True)

            other.aborted = other.aborted or what
            with suppress(TimeoutError):
                await asyncio.wait_for(other.ended.wait(), 1.0)

    async def _explain_exit(self, error: QemuGone, log: Path, log_offset: int) -> QemuGone:
        """Return the error with this node's name and QEMU's last error message after `log_offset`, if possible."""
        with suppress(ClientError):
            if not error.hint and log.exists():  # a clone occupies two guests, and the new one has no log
                message = last_message(log, log_offset, only_errors=True)
                node_name = (await tree.require_node(self.cluster))["name"]
                text = f"{node_name}: {error.message}"
                if message:
                    text += f"; its last message: {message}"
                return QemuGone(text, f"see {log} on {node_name}")
        return error

    async def require_own(self, vmid: int, *, even_if_held: bool = False) -> Guest:
        """Read a guest's configuration linearizably, check that this node may operate on it, and return the guest.

        Raises NotFound if the guest does not exist, and NoQuorum if this node has no quorum. Raises Conflict if the
        guest belongs to another node, is locked, or is on hold after a restore (unless `even_if_held` is True).
        """
        guest = await tree.require_guest(self.cluster, vmid)
        this_node = await tree.require_node(self.cluster)
        if guest.node != this_node["name"]:
            raise Conflict(f"VM {vmid} now belongs to {guest.node}", "run the command again")

        if lock := guest.keys.get("lock"):
            old_id = lock.removeprefix("renumber-")[:10]
            if guest.text.startswith(renumbering_lock(old_id)):
                hint = f"to complete the change of its ID, run `clusterctl guest renumber {old_id} {vmid}`"
            else:
                hint = f"if no other program uses it, remove that line: clusterctl fs edit {guest.path}"
            raise Conflict(f"{vmid}.conf has the line `lock: {lock[:40]}`", hint)

        if not even_if_held:
            await tree.require_released(self.cluster, vmid)
        return guest

    async def read_storages(self) -> Storages:
        """Return the cluster's storages, as this node sees them."""
        storage_file = await tree.read_file(self.cluster, STORAGES)
        this_node = await tree.require_node(self.cluster)
        return Storages(storage_file.text, this_node["name"])

    def note(self, vmid: int, text: str) -> None:
        """Add a line to both the guest's log and the service's log."""
        self.log.info(f"VM {vmid}: {text}")
        with suppress(OSError), self.paths.log(vmid).open("a") as file:
            file.write(f"{time.strftime('%Y-%m-%d %H:%M:%S')} {text}\n")

    async def announce(self, activity: Activity, text: str) -> None:
        """Record an event in the guest's log, the service's log and the cluster's history.

        text: the event without its subject, such as `was started`. The guest's ID is put in front of it.
        """
        user = activity.caller.user  # only a claim; the daemon has recorded the request with the real caller
        self.note(activity.vmid, f"{text} (by {user})" if user else text)
        with suppress(ClientError):
            await self.cluster.write_log(f"VM {activity.vmid} {text}", tag="clusterd-guests")

    def set_planned(self, planned: PlannedWork) -> None:
        """Replace the planned work. It is stored, so that a restart of this service does not prolong it."""
        if planned != self.planned:
            write_record(self.paths.run / "planned", planned)
            self.planned = planned
            self.changed.set()

    def set_trouble(self, vmid: int, subject: str, trouble: Trouble | None) -> None:
        """Set the problem to report for a guest under the key `subject`. If `trouble` is None, clear the problem."""
        previous = self.troubles.pop((vmid, subject), None)
        if trouble is None:
            if previous is not None:
                self.changed.set()
            return

        # A problem that persists keeps its start time.
        since = previous.since if previous is not None and previous.code == trouble.code else int(time.time())
        trouble = trouble._replace(since=since, guest=vmid)
        if trouble != previous:
            self.changed.set()
            self.note(vmid, f"{trouble.severity}: {trouble.text}")
        self.troubles[vmid, subject] = trouble

    def set_findings(self, source: str, troubles: Iterable[Trouble]) -> None:
        """Replace the problems that one repeated check has found. Those that persist keep their start time."""
        previous = self._findings.get(source, [])
        start_times = {(trouble.code, trouble.guest): trouble.since for trouble in previous}

        current = []
        for trouble in troubles:
            since = start_times.get((trouble.code, trouble.guest), int(time.time()))
            current.append(trouble._replace(since=since))

        if current != previous:
            self._findings[source] = current
            self.changed.set()

    async def publish(self) -> None:
        """Publish this node's report if it has changed or would soon expire."""
        async with self._publishing:
            all_states = {vmid: self._state_of(vmid) for vmid in sorted({*self.instances, *self.activities})}
            states = {vmid: state for vmid, state in all_states.items() if state != GuestState()}
            now = int(time.time())

            disk_failed = {vmid for vmid, instance in self.instances.items() if instance.status == "io-error"}
            self.set_findings("stalls", _find_stalls(states, disk_failed))
            troubles = sorted(chain(self.troubles.values(), *self._findings.values()))

            # The time and the free memory always change, so they are left out of the comparison.
            report = Report(0, 0, states, self.replicas.times(), troubles, self.refused, self.unable, LEVEL)
            expires_soon = time.monotonic() > self._published_at + reports.INTERVAL / 2
            if report == self._published and not expires_soon:
                return

            data = report._replace(time=now, memory=available_memory()).encode()
            with suppress(ClientError):
                await self.cluster.set_value(STOP_RANK_KEY, self._encode_rank(states))
                await self.cluster.set_value(reports.KEY, data)
                self._published = report
                self._published_at = time.monotonic()

    def _encode_rank(self, vmids: Iterable[int]) -> bytes:
        """Return the value for STOP_RANK_KEY, by which a shutdown waits for these guests. Empty if there are none."""
        ranks = []
        for vmid in vmids:
            instance = self.running(vmid)
            ranks.append(rank_of(instance.text) if instance else MAX_STOP_RANK)
        return max(ranks).to_bytes(4, "big") if ranks else b""

    def on_reconnect(self) -> None:
        """Schedule this node's report to be published again, because a restarted daemon has lost it."""
        self._published = None
        self._published_at = 0.0
        self.changed.set()

    def _state_of(self, vmid: int) -> GuestState:
        instance = self.running(vmid)
        activity = self.activities.get(vmid)
        since = instance.since if instance else 0
        if activity is not None and activity.state:
            return GuestState(activity.state, since, activity.peer, activity.detail)
        if instance is None:
            return GuestState()

        if instance.process.is_paused():
            return GuestState("paused", since, detail="a signal has stopped its QEMU process")
        if instance.status == "running":
            pending_keys = self.pending.get(vmid, [])[:8]
            pending = " ".join(pending_keys)[:120]
            return GuestState("running", since, pending=pending, addresses=" ".join(instance.addresses))
        if instance.status == "suspended":
            return GuestState("paused", since, detail="it has suspended itself")
        if instance.status == "io-error":
            return GuestState("paused", since, detail=_DISK_ERROR)
        return GuestState("paused", since)


def _find_stalls(states: dict[int, GuestState], disk_failed: set[int]) -> Iterator[Trouble]:
    """Yield a problem for each guest that stays paused until an administrator intervenes."""
    for vmid, state in states.items():
        if state.state == "undecided":
            text = f"VM {vmid} is paused: its migration cannot finish without a majority of the votes"
            fix = "Bring the nodes back. If lost: clusterctl recover, then clusterctl node remove NODE --force"
            yield Trouble("error", text, fix, code="guest_undecided", guest=vmid)
        elif state.state == "paused" and vmid in disk_failed:
            text = f"VM {vmid} is paused: {_DISK_ERROR}"
            fix = f"Free up disk space, then: clusterctl guest start {vmid}"
            yield Trouble("error", text, fix, code="guest_disk_error", guest=vmid)


def available_memory() -> int:
    """Return how much memory this host can give to new processes without swapping, in MiB."""
    meminfo = Path("/proc/meminfo").read_text()
    kibibytes = int(meminfo.partition("MemAvailable:")[2].split()[0])
    return kibibytes >> 10


def require_memory(machine: Machine, reserved: int = 0) -> None:
    """Raise Failed if this host has less memory available than a guest may use.

    reserved: the MiB to keep free for other guests.
    """
    available = max(0, available_memory() - reserved)
    if machine.memory > available:
        text = f"the VM needs {machine.memory} MiB of memory, but only {available} MiB are available"
        raise Failed(text, f"stop other guests, or run `clusterctl guest set {machine.vmid} memory=MIB`")


def as_client_error(error: ClientError | OSError) -> ClientError:
    """Convert an OSError to a ClientError with a readable message. Return a ClientError unchanged."""
    if isinstance(error, ClientError):
        return error
    if error.filename:
        return Failed(f"{error.filename}: {error.strerror}")
    return Failed(error.strerror or str(error) or "timed out")
