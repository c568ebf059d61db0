"""Runs the real services and fencers of three nodes in this process, on a virtual clock.

Only the daemons, QEMU, systemd, the watchdogs and the connections of a migration are stand-ins. Disks are small files.
Every test fails if a guest has run twice at the same time, or if a service has logged an internal error.
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import selectors
import shutil
import signal
import socket
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusterd.paths import REPLICATION_JOBS
from guests.cluster.tree import File
from guests.config import jobs
from guests.config.guest_file import guest_path
from guests.config.ha_settings import HaSettings, ha_settings_path, parse_ha_settings
from guests.core.majority import has_majority
from guests.fencing.fencer import Fencer
from guests.qemu.paths import HostPaths, Process, read_record, write_record
from guests.qemu.starter import Launch
from guests.service import operations
from guests.service.activity import Caller
from guests.service.host import Host
from guests.service.lifecycle import power
from guests.service.replication.replica_store import Replica
from guests.service.supervisor import Supervisor
from tests.guests.service.fake_cluster import FakeCluster, FakeDaemon, Hooks
from tests.guests.service.fake_qemu import FakeQemu

UUID = "00000000-0000-0000-0000-000000000001"
LOCAL, SHARED = "local:100/vm-100-disk-0.raw", "shared:100/vm-100-disk-0.raw"
"""The disk of guest 100 on either storage."""
FENCER_INTERVAL = 0.25
_LONGEST = 100.0  # virtual seconds after which an operation counts as stuck
_FIRST_PID = 1 << 23  # no real process has such an id
_node: contextvars.ContextVar[Node] = contextvars.ContextVar("node")


def raising(error: Exception) -> Callable[[], None]:
    """Return a hook that fails."""

    def fail() -> None:
        raise error

    return fail


class _Clock(selectors.PollSelector):
    """Advances the time instead of waiting."""

    now = 1000.0

    def select(self, timeout: float | None = None) -> Any:
        if not (ready := super().select(0)):
            self.now += max(timeout or 0.0, 1e-6)
        return ready


class _Loop(asyncio.SelectorEventLoop):
    """Runs the work of threads in the loop, so that the order of all steps is fixed."""

    async def run_in_executor(self, _: object, work: Callable[..., Any], *arguments: Any) -> Any:
        await asyncio.sleep(0)
        return work(*arguments)


class _HostPaths(HostPaths):
    """The directories of a lab, with the rules of a real host."""

    in_lab = False
    allowed = None  # all storages, unless a test gives it a file


class Node:
    """One node.

    watchdog: the reason why its watchdog is of no use, or "".
    memory:   MiB that are available.
    hooks:    for the commands of its QEMUs, and for the steps `launch`, `start guard` and `replace guard`.
    jobs:     what `systemctl list-jobs` prints.
    warnings: those that operations have sent to `user`.
    """

    def __init__(self, rack: Rack, daemon: FakeDaemon, folder: Path) -> None:
        self._rack, self.daemon, self.name, self.paths = rack, daemon, daemon.name, _HostPaths(folder)
        self.watchdog, self.is_virtual, self.memory, self.jobs = "", False, 1024, ""
        self.hooks = Hooks()
        self.warnings: list[str] = []
        self.user = Caller(SimpleNamespace(send=self._receive, lost=False, cancelled=False))
        self.qemus: dict[str, FakeQemu] = {}
        self.fencer: asyncio.Task[None] | None = None
        self._tasks: list[asyncio.Task[Any]] = []
        self._context = contextvars.copy_context()
        self._context.run(_node.set, self)
        self.paths.run.mkdir(parents=True)
        self.paths.state.mkdir()
        self.restart_service()

    def restart_service(self) -> None:
        """Replace the service with one that knows only what is on disk. It has no supervisor yet."""
        for task in self._tasks:
            task.cancel()
        self.host = Host("", self.paths, self._rack.log, operations.on_request)
        self.host.cluster = self.host.exchange.cluster = self.daemon
        self.host.launcher.uses_systemd = True
        self.spawn(self.host.exchange.follow())
        self.spawn(self._count_absences(self.host))
        self._rack.wait(0.001)

    def reboot(self) -> None:
        for qemu in self.qemus.values():
            qemu.send(signal.SIGKILL)
        self._rack.wait(0.001)
        self.qemus.clear()
        shutil.rmtree(self.paths.run)
        self.paths.run.mkdir()
        self.restart_service()

    def supervise(self) -> None:
        self.spawn(Supervisor(self.host).run())

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Begin some work on this node. It proceeds during `run` and `Rack.wait`."""
        self._tasks.append(self._rack.loop.create_task(work, context=self._context.copy()))
        return self._tasks[-1]

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        return self._rack.loop.run_until_complete(self.spawn(asyncio.wait_for(work, _LONGEST)))

    def call(self, operation: Callable[..., Coroutine[Any, Any, Any]], *arguments: Any, vmid: int = 100) -> Any:
        """Run an operation of the service on a guest, and return its answer."""
        return self.run(operation(self.host, self.user, vmid, *arguments))

    async def _receive(self, kind: str, text: str) -> None:
        if kind == "warning":
            self.warnings.append(text)

    def condition(self, vmid: int = 100) -> str:
        """Return the condition of the guest's latest QEMU on this node, or "" if it never had one."""
        return self.qemus[str(vmid)].condition if str(vmid) in self.qemus else ""

    def grace_period(self, vmid: int = 100) -> int:
        """Return the patience that the guard knows."""
        return read_record(self.paths.run / str(vmid) / "patience") or 0

    def path(self, volume: str) -> Path:
        storage, _, name = volume.partition(":")
        root = self._rack.shared if storage == "shared" else self.paths.lab / "guests/storage" / storage
        return root / "images" / name

    def write(self, volume: str, content: str) -> None:
        self.path(volume).parent.mkdir(parents=True, exist_ok=True)
        self.path(volume).touch(0o600)
        self.path(volume).write_text(content)

    def disks(self) -> dict[str, str]:
        """Return the content of the local volumes of guest 100, by what follows `vm-100-disk-` in their names."""
        return {path.name[12:]: path.read_text() for path in self.path(LOCAL).parent.glob("*")}

    def keep_replica(self, content: str = "copied", **changes: Any) -> None:
        """Store a copy of the local disk of guest 100. changes: to its record."""
        self.write(f"{LOCAL}.copy", content)
        write_record(self.paths.record(100, "copy"), Replica("first", 500, UUID, {LOCAL: 512})._replace(**changes))
        self.restart_service()

    def systemctl(self, command: str, *_: str) -> str:
        if command == "start":
            self.start_fencer()
        elif command == "reload":
            self.hooks.fire("replace guard")
        return {"show": "active" if self.fencer else "inactive", "list-jobs": self.jobs}.get(command, "")

    def start_fencer(self) -> None:
        self.hooks.fire("start guard")
        self.fencer = self.fencer or self._rack.loop.create_task(self._fence())

    def end_fencer(self) -> None:
        self.fencer.cancel()
        self.fencer = None

    def blocking_client(self) -> Any:
        return SimpleNamespace(quorum=lambda: self.daemon.read_quorum(), status=lambda: self.daemon.read_status())

    async def _fence(self) -> None:
        fencer = Fencer(self.blocking_client(), self.paths, self._rack.log)
        while True:
            fencer.enforce()
            await asyncio.sleep(FENCER_INTERVAL)

    async def _count_absences(self, host: Host) -> None:
        """Record the verdicts, until a supervisor takes over their stream."""
        async for one in self.daemon.watch_quorum():
            host.absences.on_verdict(time.monotonic(), one["ring_id"], one["members"], has_majority(one, 3))


class Rack:
    """The nodes n1, n2 and n3, with the storages `local` and `shared`.

    launches: the guests in the order in which their QEMUs were started.
    logged:   the lines of all services and guards.
    """

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.clock, self.cluster, self.shared = _Clock(), FakeCluster(), folder / "shared"
        self.loop = _Loop(self.clock)
        self.logged: list[str] = []
        self.log = SimpleNamespace(info=self.logged.append, warning=self.logged.append)
        self.log.exception = lambda _: self.errors.append(traceback.format_exc())
        self.errors: list[str] = []
        self.launches: list[int] = []
        self.processes: dict[int, FakeQemu] = {}
        self._by_guest: dict[int, list[FakeQemu]] = defaultdict(list)
        self._replace_system(patch)
        self.shared.mkdir()
        self.put("storage.cfg", f"dir: shared\n\tpath {self.shared}\n\tshared 1\n")
        self.nodes = self.n1, self.n2, self.n3 = [Node(self, one, folder / one.name) for one in self.cluster.daemons]

    def wait(self, seconds: float) -> None:
        """Let virtual time pass."""
        self.loop.run_until_complete(asyncio.sleep(seconds))

    def cut(self, node: Node) -> None:
        """Separate a node from the two others."""
        self.cluster.split({node.daemon.id}, {1, 2, 3} - {node.daemon.id})

    def heal(self) -> None:
        self.cluster.split({1, 2, 3})

    def put(self, path: str, text: str) -> None:
        self.cluster.tree[path] = self.cluster.new_file(text)

    def add_guest(self, *lines: str, vmid: int = 100, storage: str = "shared") -> None:
        """Give n1 a guest with one disk. lines: additions to its file, which override the others."""
        volume = f"{storage}:{vmid}/vm-{vmid}-disk-0.raw"
        self.put(guest_path("n1", vmid), "\n".join(["kvm: 0", f"smbios1: uuid={UUID}", f"scsi0: {volume}", *lines]))
        self.n1.write(volume, "original")

    def start_ha_guest(self, grace_period: int = 10) -> None:
        """Run guest 100 on n1, under its guard."""
        self.add_guest()
        self.set_mark(grace_period, node=0)
        self.n1.call(power.start)

    def add_job(self, target: str, vmid: int = 100) -> None:
        self.put(
            REPLICATION_JOBS,
            jobs.set_job(self.cluster.tree.get(REPLICATION_JOBS, File()).text, vmid, "n1", target, "daily"),
        )

    def move_file(self, to: str, vmid: int = 100) -> None:
        self.put(guest_path(to, vmid), self.cluster.tree.pop(guest_path(self.owner(vmid), vmid)).text)

    def owner(self, vmid: int = 100) -> str:
        return next((path.split("/")[1] for path in self.cluster.tree if path.endswith(f"/{vmid}.conf")), "")

    def file(self, vmid: int = 100) -> File:
        return self.cluster.tree[guest_path(self.owner(vmid), vmid)]

    def set_mark(self, grace_period: int, node: int, vmid: int = 100) -> None:
        self.put(ha_settings_path(vmid), HaSettings(grace_period, node).text)

    def mark(self) -> HaSettings | None:
        return parse_ha_settings(self.cluster.tree.get(ha_settings_path(100), File()).text)

    def close(self) -> None:
        while tasks := asyncio.all_tasks(self.loop):
            for task in tasks:
                task.cancel()
            self.wait(0.001)
        self.loop.run_until_complete(self.loop.shutdown_asyncgens())
        self.loop.close()
        for qemu in self.processes.values():
            os.close(qemu.exit_handle)

    def _start_qemu(self, folder: Path, launch: Launch, _: object) -> Process:
        node, vmid, pid = _node.get(), int(folder.name.partition("-")[0]), _FIRST_PID + len(self.processes)
        node.hooks.fire("launch")
        disks = [path for one in launch.descriptors if (path := Path(f"/proc/self/fd/{one}").resolve()).is_file()]
        qemu = FakeQemu(disks, "-incoming" in launch.command, node.hooks, self._by_guest[vmid])
        self.processes[pid] = node.qemus[folder.name] = qemu
        self._by_guest[vmid].append(qemu)
        self.launches.append(vmid)
        write_record(folder / "process", Process(pid, 0))
        return Process(pid, 0)

    def _open_monitor(self, path: Path, on_event: Callable[[str], None]) -> FakeQemu:
        qemu = self.processes[read_record(path.parent / "process")[0]]
        qemu.on_event = on_event
        return qemu

    def _replace_system(self, patch: pytest.MonkeyPatch) -> None:
        def unconnected(*_: object) -> socket.socket:
            return socket.socket(socket.AF_INET, socket.SOCK_DGRAM)

        async def connect(*_: object) -> socket.socket:
            return unconnected()

        async def ignore(*_: object) -> None: ...

        for name, stand_in in {
            "time.monotonic": lambda: self.clock.now,
            "time.time": lambda: self.clock.now,
            "time.clock_gettime": lambda _: self.clock.now,
            "os.fsync": lambda _: None,
            "os.O_DIRECT": 0,  # not every file system has it
            "clusterd.host.kernel.open_process": lambda pid: os.dup(self.processes[pid].exit_handle),
            "clusterd.host.proxmox.is_installed": lambda: False,
            "guests.qemu.paths.Process.state": lambda process: self.processes[process.pid].state,
            "guests.qemu.paths.Process.send": lambda process, number: self.processes[process.pid].send(number),
            "guests.qemu.instance.Monitor": self._open_monitor,
            "guests.qemu.launcher._start_unit": self._start_qemu,
            "guests.qemu.launcher.find_program": str,
            "guests.qemu.launcher.run_program": lambda *_: "",
            "guests.qemu.volumes.run_program": lambda *_: "",  # qemu-img leaves a new image empty
            "guests.fencing.watchdog.find_obstacle": lambda: _node.get().watchdog,
            "guests.fencing.watchdog.is_virtual": lambda: _node.get().is_virtual,
            "guests.service.ha.fencer_control.run_program": lambda *words: _node.get().systemctl(*words[1:]),
            "guests.service.ha.planned_work.run_program": lambda *words: _node.get().systemctl(*words[1:]),
            "guests.service.host.available_memory": lambda: _node.get().memory,
            "guests.service.transfer.connections.listen": unconnected,
            "guests.service.transfer.connections._bind": unconnected,
            "guests.service.transfer.connections.connect": ignore,
            "guests.service.transfer.connections.accept_memory": connect,
        }.items():
            patch.setattr(name, stand_in)


@pytest.fixture
def rack(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Rack]:
    made = Rack(tmp_path, monkeypatch)
    yield made
    errors, ran_twice = list(made.errors), any(qemu.was_second for qemu in made.processes.values())
    made.close()
    assert not errors, errors[0]
    assert not ran_twice, "a guest has run twice"
