"""Runs HA guests in a simulated cluster, and offers what stories and other loads can do with them.

tests/sim/checkers/guests.py checks that none runs twice. Seconds are those of the guests' fast clocks (machine.py).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING

from clusterd.paths import HA_PAUSE, maintenance_path, sleep_path
from guests.config.ha_pause import HaPause
from tests.sim.clock import Clock
from tests.sim.guests.machine import SPEED, TICK, Machine
from tests.sim.guests.service import Service, Task, Then
from tests.sim.history import History
from tests.sim.plan import Plan
from tests.sim.workload import Workload
from transport.ids import NodeId

if TYPE_CHECKING:
    from tests.sim.host import SimulatedHost

FIRST = 100
GRACE_PERIODS = (10, 3, 10, 30)  # of the guests, in turn
EVENTS = {"on": 2, "off": 3, "restart": 1, "stall": 2, "service": 2, "guard": 1, "crash": 1, "move": 1}
RATE = 1.2  # events per second of the run
CLOSING = {"maintenance": maintenance_path, "sleep": sleep_path}  # the file that keeps guests away from a node
COMMAND_WAITS = 0.8  # seconds of the run for which a command waits for a service
PLANNED = ("leave", "kill", "restarts", "partition", "pause", "power")  # faults that may follow a planned restart


class Guests:
    """The guests 100, 101 and so on, which start on the nodes in turn. Without `plan.guests`, nothing happens.

    `then` is called once, with True after a success. It is not called if the service dies first.
    """

    def __init__(
        self,
        plan: Plan,
        clock: Clock,
        hosts: Mapping[NodeId, SimulatedHost],
        workload: Workload,
        history: History,
        log: Callable[[str], None],
    ) -> None:
        self._plan = plan
        self._clock = clock
        self._random = random = plan.random("guests at work")
        self._log = log
        self._is_running = self._has_events = False
        self.vmids = range(FIRST, FIRST + plan.guests)
        self._did: Counter[str] = Counter()
        self._homes: dict[int, NodeId] = {}  # of the guests that were moved away
        self._boots = {node: host.boot for node, host in hosts.items()}
        self.machines = {node: Machine(host, clock, random, history, log) for node, host in hosts.items() if self.vmids}
        self.services: dict[NodeId, Service] = {}
        for node, machine in self.machines.items():
            self.services[node] = service = Service(machine, self.vmids, tuple(hosts), clock, random, workload)
            machine.host.on_verdict, machine.host.on_kill = service.on_verdict, partial(self._on_kill, node)

    def begin(self, events: bool) -> None:
        """Create the guests as soon as the store allows it. events: add planned work and faults at random."""
        self._is_running, self._has_events = True, events
        for node in self.machines:
            self._clock.after(self._random.uniform(0.0, TICK / SPEED), self._tick, node)
        for vmid in self.vmids:
            self._create(vmid)
        if not events or not self.vmids:
            return
        for fault in self._plan.faults:
            for node in fault.where if fault.kind in PLANNED and self._random.random() < 0.4 else ():
                self._clock.at(fault.at - self._random.choice((0.03, 0.06, 0.3)), self.plan_restart, node)
        self._clock.after(1.5, self._cause_event)
        if self._plan.evacuations:
            self._schedule_evacuations()

    def end(self) -> None:
        """Stop all services and guards, so that the store comes to rest."""
        self._is_running = False
        for service in self.services.values():
            service.restart()

    # -- queries ---------------------------------------------------------------------------------------------

    def running_on(self, node: NodeId) -> list[int]:
        """Return the guests that run on a node."""
        qemus = self.machines[node].qemus if self.vmids else {}
        return [vmid for vmid, qemu in sorted(qemus.items()) if qemu.run is not None]

    def where(self, vmid: int) -> NodeId | None:
        return next((node for node in self.machines if vmid in self.running_on(node)), None)

    def count(self) -> Counter[str]:
        """Return how often guests were spared, killed, taken and so on (tests/sim/effects.py)."""
        return sum((self.machines[node].did + self.services[node].did for node in self.machines), self._did)

    # -- commands --------------------------------------------------------------------------------------------

    def start(self, vmid: int, then: Then | None = None) -> None:
        self._ask_owner(vmid, lambda service: service.start(vmid), then)

    def stop(self, vmid: int, then: Then | None = None) -> None:
        """Stop a guest, so that it stays off."""
        self._ask_owner(vmid, lambda service: service.stop(vmid), then)

    def move(self, vmid: int, to: NodeId, then: Then | None = None) -> None:
        """Move a guest. If it should be running, its new node starts it a moment after `then`."""
        self._ask_owner(vmid, lambda service: service.stop(vmid, to), then)

    def evacuate(self, node: NodeId, at: NodeId, reason: str, proceed: Callable[[], None]) -> None:
        """Close a node for guests from the node `at`, and move its guests away. reason: a key of CLOSING.

        `proceed` is always called, even if guests stay. The product gives up then, but safety must not depend on that.
        """
        if not self._is_running or not self.vmids:
            proceed()
            return
        self._log(f"node {node} is closed for {reason} at node {at}")
        finish = self._at_the_latest(proceed)

        def move_next(_: bool) -> None:
            if not (here := [vmid for vmid in self.running_on(node) if self._homes.get(vmid) != node]):
                finish()
                return
            self._homes[here[0]] = node
            to = self._random.choice([other for other in self._plan.nodes if other != node])
            self.move(here[0], to, partial(self._count, f"moved for {reason}", move_next))

        self._write(at, CLOSING[reason](f"n{node}"), "on", lambda done: move_next(True) if done else finish())

    def recall(self, node: NodeId, at: NodeId, reason: str) -> None:
        """Open a node for guests from the node `at`, and move its guests back, whether or not it is ready for them."""

        def move_back(_: bool) -> None:
            for vmid in [vmid for vmid, home in self._homes.items() if home == node]:
                del self._homes[vmid]
                if self.where(vmid) != node:
                    self.move(vmid, node, partial(self._count, "brought back", lambda _: None))

        if self._is_running and self.vmids:
            self._write(at, CLOSING[reason](f"n{node}"), "", move_back)

    def prepare_restart(self, node: NodeId, proceed: Callable[[], None]) -> None:
        """Plan a restart as `clusterctl restart` does. `proceed` is always called, even without an answer."""
        if not self._is_running or not self.running_on(node):
            proceed()
            return
        finish = self._at_the_latest(proceed)
        self.plan_restart(node, partial(self._count, "relaxed for a restart in turn", lambda _: finish()))

    def plan_restart(self, node: NodeId, then: Then | None = None) -> None:
        """Relax a node's guard for a restart of its daemon."""
        if self._is_running and self.vmids:
            self._log(f"a restart of node {node} is planned")
            self.services[node].run(0, self.services[node].plan_restart(), then)
        elif then is not None:
            then(True)

    def set_maintenance(self, node: NodeId, seconds: int, then: Then | None = None) -> None:
        """Open or replace the cluster's maintenance window on a node. 0 seconds close it."""
        self._log(f"maintenance for {seconds} s is requested at node {node}")
        self._write(node, HA_PAUSE, HaPause(seconds, 0).text if seconds else "", then)

    def _write(self, node: NodeId, path: str, text: str, then: Then | None) -> None:
        self.services[node].run(0, self.services[node].write(path, text), then)

    def _count(self, what: str, then: Then, done: bool) -> None:
        self._did[what] += done
        then(done)

    def _at_the_latest(self, proceed: Callable[[], None]) -> Callable[[], None]:
        """Return a function that calls `proceed` once. After COMMAND_WAITS, it is called anyway."""
        waiting = [proceed]

        def finish() -> None:
            if waiting:
                waiting.pop()()

        self._clock.after(COMMAND_WAITS, finish)
        return finish

    def _ask_owner(self, vmid: int, operation: Callable[[Service], Task], then: Then | None) -> None:
        """Run an operation on the node that has the newest file of a guest in its own directory."""
        found = [
            (guest.revision, node)
            for node, one in self.services.items()
            if (guest := one.find(vmid)) and guest.owner == node
        ]
        if found and self._is_running:
            service = self.services[max(found)[1]]
            service.run(vmid, operation(service), then)
        elif then is not None:
            self._clock.after(0.0, then, False)

    # -- the course of a run ---------------------------------------------------------------------------------

    def _create(self, vmid: int) -> None:
        number, nodes = vmid - FIRST, self._plan.nodes
        service = self.services[self._random.choice(nodes)]
        if self._is_running and service.find(vmid) is None:
            service.run(0, service.create(vmid, nodes[number % len(nodes)], GRACE_PERIODS[number % len(GRACE_PERIODS)]))
            self._clock.after(0.3, self._create, vmid)

    def _schedule_evacuations(self) -> None:
        random, nodes = self._plan.random("evacuations at work"), self._plan.nodes
        for _ in range(3):
            node, at = random.choice(nodes), random.uniform(1.5, self._plan.faults_end - 2.0)
            self._clock.at(at, self.evacuate, node, random.choice(nodes), "maintenance", lambda: None)
            self._clock.at(at + random.choice((0.05, 1.0, 2.0)), self.recall, node, random.choice(nodes), "maintenance")

    def _tick(self, node: NodeId) -> None:
        if self._is_running:
            host = self.machines[node].host
            if self._boots[node] != host.boot and host.powered_off_at is not None:
                self._on_kill(node, power=True)
            self._boots[node] = host.boot
            if self._plan.shutdown_at:
                self.services[node].follow_shutdown()
            self.machines[node].fencer()
            self.services[node].supervise()
            self._clock.after(TICK / SPEED, self._tick, node)

    def _on_kill(self, node: NodeId, power: bool) -> None:
        """End all processes after a power failure. Some kills of the daemon are crashes of the whole machine too."""
        if power or (self._has_events and self._random.random() < 0.4):
            self.machines[node].reboot()
            self.services[node].restart()

    def _cause_event(self) -> None:
        if not self._is_running:
            return
        random, node = self._random, self._random.choice(self._plan.nodes)
        match random.choices(list(EVENTS), list(EVENTS.values()))[0]:
            case "on":
                self.set_maintenance(node, random.choice((10, 30, 60, 4000)))
            case "off":
                self.set_maintenance(node, 0)
            case "restart":
                self.plan_restart(node)
            case "stall":
                self.services[node].stall(random.choice((2.0, 10.0, 60.0)))
            case "service":
                self.services[node].restart()
            case "guard":
                self.machines[node].hang_guard(random.choice((3.0, 100.0)))
            case "crash":
                self.machines[node].end(random.choice(self.vmids))
            case "move":
                self.move(random.choice(self.vmids), node)
        self._clock.after(random.expovariate(RATE), self._cause_event)
