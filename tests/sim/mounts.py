"""Mounts the tree on some hosts for simulated programs, using clusterd-mount's core and a model of the kernel.

A mount is a process of its own, which survives the daemon and is killed separately. Requests and answers pass through
the simulated local socket with a delay, as in clusterd/mount/daemon_client.py.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Container, Mapping
from functools import partial
from random import Random

from cfs.tree.operations import ID_BYTES, Operation, Result
from cfs.tree.state import TreeState
from clusterd.mount.daemon_client import OUTCOME_TIMEOUT, RETRY_DELAYS
from clusterd.mount.events import Failure, Fetch, KernelChange
from tests.clusterd.mount.daemon import answer_of, operation_of
from tests.clusterd.mount.vfs import Vfs
from tests.sim.checkers.mounts import NAME
from tests.sim.clock import Clock
from tests.sim.history import REFUSED, Call, Violation
from tests.sim.local_socket import LocalSocket
from tests.sim.plan import Plan
from tests.sim.programs import ROOT, MountPoint, Program, ProgramRecords
from tests.sim.workload import Workload
from transport.ids import NodeId

KINDS = {"put": "make", "write": "part", "mkdir": "make-directory", "mv": "move", "rm": "delete", "touch": "time"}
"""The names that the history uses for a mount's operations (as in tests/sim/tree_load.py)."""
PROGRAMS = 3  # per mount; with fewer, no writes would be combined
REST = 0.75  # average seconds between two actions of a program
DELAYS = (0.0002, 0.0002, 0.0002, 0.01)  # maximal seconds between two processes of a machine
LOOKS = 0.05  # maximal seconds until a mount detects that its daemon has stopped or started
KILLED = 0.002  # probability that it is killed at such a moment
SETTLED = 0.2  # seconds after the last change until all mounts show it


class Connection:
    """A process of the mount, between the kernel and the daemon's local socket."""

    def __init__(self, node: NodeId, clock: Clock, random: Random, socket: LocalSocket, workload: Workload) -> None:
        self._node, self._clock, self._random = node, clock, random
        self._socket, self._workload = socket, workload
        self._process: int | None = None  # number of the daemon process it is connected to
        self._latest = self._since = 0.0
        self.ended = False
        self.vfs = Vfs(self, self._notify)

    def _delay(self) -> float:
        return self._random.choice(DELAYS) * self._random.random()

    def _notify(self, tell: Callable[[], None]) -> None:
        """Send a notification after a delay. Notifications keep their order."""
        self._latest = max(self._latest, self._clock.now + self._delay())
        self._clock.at(self._latest, tell)

    @property
    def _connected(self) -> bool:
        return not self.ended and self._process is not None and self._socket.connected_process() == self._process

    def check_daemon(self) -> None:
        """Handle a daemon that has stopped or restarted."""
        if self._process is not None and not self._connected:
            self._process, self._since = None, self._clock.now
            self.vfs.system.on_disconnected()
            self.vfs.pump()
        if not self.vfs.system.connected and self._clock.now - self._since > OUTCOME_TIMEOUT:
            self.vfs.system.on_long_absence()
            self.vfs.pump()
        if self._process is None and self._socket.can_connect():
            self._process = self._socket.connected_process()
            self._socket.request_level()
        self.follow()

    def on_change(self) -> None:
        """Read new events of the daemon after a delay."""
        self._clock.after(self._delay(), self.follow)

    def follow(self) -> None:
        if self._connected:
            system = self.vfs.system
            for event in self._socket.follow(system.mark, first=not system.connected):
                system.on_tree_event(event)
            self.vfs.pump()

    def start_timer(self, seconds: float) -> None:
        self._clock.after(seconds, lambda: None if self.ended else self.vfs.on_timer())

    def fetch(self, fetch: Fetch) -> None:
        self._clock.after(self._delay(), self._on_fetched, fetch)

    def _on_fetched(self, fetch: Fetch) -> None:
        self.vfs.system.on_fetched(fetch.token, b"text\n" if self._connected else None)
        self.vfs.pump()

    def change(self, change: KernelChange) -> None:
        self._clock.after(self._delay(), self._send_change, change)

    def _send_change(self, change: KernelChange) -> None:
        if not self._connected:
            self._finish_change(change, Failure(errno.EROFS))
            return
        operation = operation_of(change, self._random.randbytes(ID_BYTES))
        kind = "together" if operation.parts else KINDS[change.parts[0]["op"]]
        until = self._clock.now + OUTCOME_TIMEOUT
        self._workload.send(kind, operation, self._node, partial(self._on_result, change, operation, until))

    def _on_result(
        self, change: KernelChange, operation: Operation, until: float, call: Call, result: Result | None
    ) -> None:
        """Handle the result of one attempt."""
        if result is not None:
            self._clock.after(self._delay(), self._finish_change, change, answer_of(operation, result))
        elif call.outcome == REFUSED:
            self._clock.after(self._delay(), self._finish_change, change, Failure(errno.EROFS))
        else:
            self._retry_later(change, until, call)

    def _retry_later(self, change: KernelChange, until: float, call: Call) -> None:
        """Send the request again after a while, with the same id."""
        if not self.ended:
            wait = RETRY_DELAYS[min(call.attempts, len(RETRY_DELAYS)) - 1]
            self._clock.after(wait, self._repeat, change, until, call)

    def _repeat(self, change: KernelChange, until: float, call: Call) -> None:
        if self._clock.now >= until:
            self._finish_change(change, Failure(errno.ETIMEDOUT))
        elif self._connected:
            self._workload.repeat(call, self._node)
        else:
            self._retry_later(change, until, call)

    def _finish_change(self, change: KernelChange, result: int | Failure) -> None:
        if not self.ended:
            self.vfs.system.on_changed(change.token, result)
            self.vfs.pump()


class Mounts:
    """The mounts and programs of a plan, from `start` on. After `stop`, programs finish their operation, and mounts
    stay."""

    def __init__(
        self, plan: Plan, clock: Clock, random: Random, sockets: Mapping[NodeId, LocalSocket], workload: Workload
    ) -> None:
        self._plan, self._clock, self._random = plan, clock, random
        self._sockets, self._workload = sockets, workload
        self._connections: dict[NodeId, Connection] = {}
        self._places: dict[NodeId, MountPoint] = {}
        self._programs: list[Program] = []
        self._stopped = False
        self.records = ProgramRecords()

    def start(self, at: float) -> None:
        for node in self._plan.mounts:
            place = self._places[node] = MountPoint(self._clock, partial(self._mount, node))
            for _ in range(PROGRAMS):
                number = len(self._programs) + 1
                rest = REST / self._plan.pace
                program = Program(number, node, place, self._clock, self._random, self.records, rest)
                self._programs.append(program)
                program.start(at)
        if self._plan.mounts:
            self._clock.at(at, self._check_daemons)

    def stop(self) -> None:
        self._stopped = True
        for program in self._programs:
            program.stopped = True

    def _mount(self, node: NodeId) -> Vfs:
        if node in self._connections:
            self._connections[node].ended = True
        made = self._connections[node] = Connection(
            node, self._clock, self._random, self._sockets[node], self._workload
        )
        return made.vfs

    def _check_daemons(self) -> None:
        for node, place in self._places.items():
            if not self._stopped and self._random.random() < KILLED:
                place.kill()
                self.records.counts["killed"] += 1
            self._connections[node].check_daemon()
        self._clock.after(self._random.uniform(0.0, LOOKS), self._check_daemons)

    # --- events of the hosts, as for watchers (watchers.py) ---------------------------------------------------------

    def on_change(self, node: NodeId) -> None:
        if node in self._connections:
            self._connections[node].on_change()

    def on_replaced(self, node: NodeId) -> None:
        self.on_change(node)

    # --- at the end ----------------------------------------------------------------------------------------------

    def check_settled(self, listed: Container[NodeId]) -> None:
        """Check that every call was answered and each mount shows the tree of its node. Raises Violation.

        listed: the nodes of the cluster.
        """
        now = self._clock.now
        for program in self._programs:
            if program.busy and program.node in listed:
                raise Violation(now, NAME, f"program {program.number} on node {program.node} got no answer to a call")
        for node, place in self._places.items():
            shown = self._sockets[node].tree()
            if node in listed and shown is not None:
                self._compare(node, place.vfs, shown[0])

    def _compare(self, node: NodeId, vfs: Vfs, state: TreeState) -> None:
        entries = {entry.path: entry for entry in state.ls(ROOT)} if state.get(ROOT) else {}
        names = vfs.run(0, vfs.names(ROOT)) if entries else []
        if names != sorted(path.removeprefix(f"{ROOT}/") for path in entries):
            raise Violation(self._clock.now, NAME, f"node {node} has {sorted(entries)}, but its mount shows {names}")
        for path, entry in entries.items():
            if not entry.is_directory and vfs.run(0, vfs.content(0, path)) != entry.data:
                raise Violation(self._clock.now, NAME, f"the mount of node {node} shows an outdated {path}")
