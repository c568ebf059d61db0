"""Builds a simulated cluster: all machines of a plan and their environment. It causes no events by itself."""

from __future__ import annotations

from dataclasses import replace
from random import Random

from clusterd.reconfig.trial import PRESENT_TURN, PREVIOUS_TURN
from tests.sim.admin import Administrator, links_of
from tests.sim.arbiter.faults import ArbiterFaults
from tests.sim.arbiter.machine import ArbiterMachine
from tests.sim.attacker import Attacker
from tests.sim.build import SharedSetup
from tests.sim.checkers import liveness, verdicts
from tests.sim.clock import Clock
from tests.sim.fault_plan import ATTACKS, DISK_LOSSES, STRANGERS
from tests.sim.faults import Faults
from tests.sim.groups import Processes
from tests.sim.guests.load import Guests
from tests.sim.history import History, Violation
from tests.sim.host import SimulatedHost
from tests.sim.hypervisor import Hypervisor
from tests.sim.local_socket import LocalSocket
from tests.sim.lock_load import LockLoad
from tests.sim.monitor import LEASE_CHECK, Monitor
from tests.sim.mounts import Mounts
from tests.sim.network import Address, Conditions, Network, PathKey
from tests.sim.other_cluster import OtherCluster
from tests.sim.plan import Plan
from tests.sim.sleep import Sleepers
from tests.sim.trace import Trace
from tests.sim.tree_load import TreeLoad
from tests.sim.watchers import WATCHERS, Watcher
from tests.sim.workload import Workload
from tests.sim.world import World
from transport.events import Delivery
from transport.ids import NodeId

CHOSEN_WITHIN = 2.5  # seconds after the end of a stall until the nodes have raised their timeouts
TRIED = PREVIOUS_TURN + PRESENT_TURN + 2.0  # seconds after a window in which nodes that search for each other must meet


class Cluster:
    """Hosts, clients and sources of faults. tests/sim/scenario.py or a story controls them."""

    def __init__(self, plan: Plan, random: Random, trace: Trace) -> None:
        self.plan = plan
        self.random = random
        self.clock = clock = Clock()
        self._trace = trace
        self.history = history = self._history()
        chance = plan.random("arbiter at work")
        self.arbiter = ArbiterMachine(clock, plan.settings.arbiter, chance, (*plan.nodes, *plan.spares), trace)
        self.network = Network(clock, random, self._deliver, self._refused)
        self.hosts: dict[NodeId, SimulatedHost] = {}
        sockets: dict[NodeId, LocalSocket] = {}
        self.monitor = Monitor(plan, clock, self.hosts, history, trace)
        self.workload = Workload(plan, clock, random, sockets, history, self.monitor.on_call_ended)
        self.tree_load = TreeLoad(plan, clock, plan.random("tree"), sockets, self.workload)
        self.lock_load = LockLoad(plan, clock, plan.random("locks"), self.hosts, self.workload)
        self.mounts = Mounts(plan, clock, plan.random("mounts at work"), sockets, self.workload)
        self.processes = Processes(clock, plan.random("groups"), self.hosts, plan.pace)
        self.verdicts = verdicts.Verdicts(
            lambda: clock.now,
            plan.settings.have_same_numbers and not plan.moving and not any(a.kind == "option" for a in plan.actions),
            by_list=plan.by_votes,
        )
        recipe = self.recipe = SharedSetup(plan, random)
        self.administrator = Administrator(
            clock, plan.random("administrator at work"), self.hosts, recipe, self.log, self.workload.send
        )
        self.recorder = self.administrator.recorder
        world = World(
            clock,
            random,
            self.network,
            trace,
            history,
            recipe,
            self.arbiter,
            self.workload,
            self.monitor.on_acked,
            self.monitor.check_leases,
            self.monitor.on_resumed,
            self.processes,
            self.administrator.equip,
            self.recorder,
            self.verdicts,
            self.lock_load,
        )
        for node in (*plan.nodes, *plan.spares):
            self.hosts[node] = host = SimulatedHost(node, world)
            sockets[node] = host.socket
        self.guests = Guests(plan, clock, self.hosts, self.workload, history, self.log)
        self.sleepers = Sleepers(
            clock, plan.random("sleep at work"), self.hosts, self.administrator, recipe, history, self.guests
        )
        self.watchers = [Watcher(clock, random, sockets, history) for _ in range(WATCHERS)]
        world.watchers = [*self.watchers, self.mounts]
        links = links_of(recipe) if plan.actions else list(plan.links)
        self.network.add(list(self.hosts), links, self._conditions)
        mtus = {link: self._conditions((0, 0, link)).mtu for link in links}
        self.attacker = Attacker(clock, plan.random, self.network, self.hosts, links, mtus)
        self.other_clusters = self._create_other_clusters(recipe)
        if any(fault.kind in ATTACKS for fault in plan.faults):
            self.network.on_datagram = self.attacker.capture
        self.network.deliver_elsewhere = self._deliver_elsewhere
        if plan.settings.quorum.device:
            self.arbiter.start()
        self.faults = Faults(
            clock,
            plan.random,
            self.network,
            self.hosts,
            Hypervisor(self.hosts, world),
            tuple(links),
            ArbiterFaults(self.arbiter),
            self.attacker,
            self.other_clusters,
            self.log,
        )

    def _history(self) -> History:
        """Return the history with the facts known from the plan."""
        plan, settings = self.plan, self.plan.settings
        votes = dict(plan.votes) | dict.fromkeys(plan.spares, 1)
        needed = settings.votes_needed
        if any(
            action.kind == "option" for action in plan.actions
        ):  # this action removes `expected_votes`, however high it was
            device = settings.quorum.votes_of_device
            needed = min(needed, (sum(plan.votes.values()) + device) // 2 + 1 - device)
        if plan.moving:  # after removals a device may hold the votes needed by a node without any
            needed = 0 if settings.quorum.device else 1
        history = History(votes, votes_needed=needed)
        history.in_memory = settings.durability == "memory"
        history.power_losses = [fault.at for fault in plan.faults if fault.kind == "power"]
        history.disk_losses = [
            (fault.until if fault.kind in ("rollback", "snapshot") else fault.at, fault.where[0])
            for fault in plan.faults
            if fault.kind in DISK_LOSSES
        ]
        history.old_copies = [(f.until, f.where[0]) for f in plan.faults if f.kind in ("rollback", "snapshot")]
        return history

    def _create_other_clusters(self, recipe: SharedSetup) -> dict[str, OtherCluster]:
        """Return the other clusters that this run will meet, by the kind of fault."""
        plan = self.plan
        ours = {node: recipe.identity(node) for node in plan.nodes[:2]}
        return {
            kind: OtherCluster(name, part, self.clock, plan.random(kind), self.network, self.hosts, ours, self._trace)
            for part, (kind, name) in enumerate(STRANGERS.items(), 67)
            if any(fault.kind == kind for fault in plan.faults)
        }

    def _conditions(self, key: PathKey) -> Conditions:
        usual = self.plan.conditions
        link = key[2] % len(self.plan.links)
        mtu = self.plan.mtus[link] if self.plan.mtus else usual.mtu
        delay = usual.delay * self.plan.lengths[link] + self.plan.sites.delay(key[0], key[1])
        return replace(usual, delay=delay, mtu=mtu)

    # -- network callbacks -----------------------------------------------------------------------------------

    def _deliver(self, target: NodeId, source: NodeId, link: int, data: bytes) -> bool:
        return self.hosts[target].arrive(source, link, data)

    def _refused(self, source: NodeId, target: NodeId, link: int) -> None:
        self.hosts[source].on_refused(target, link)

    def _deliver_elsewhere(self, source: NodeId, address: Address, data: bytes) -> None:
        """Deliver a packet to an address that none of our machines has."""
        mine = self.network.address(source, 0)
        if not any(strangers.deliver(mine, address, data) for strangers in self.other_clusters.values()):
            self.attacker.on_answer(source, address, data)

    # -- control ---------------------------------------------------------------------------------------------

    def log(self, text: str) -> None:
        """Add a line to the trace."""
        self._trace.line(self.clock.now, 0, text)

    def heal(self) -> None:
        """End all faults: reconnect, resume and start everything."""
        self.log("all faults have ended")
        self.network.heal_all()
        if self.plan.settings.quorum.device:
            self.arbiter.end_faults()
        for host in self.hosts.values():
            host.storage.slow, host.inbox.cost_factor = 1.0, 1.0
            host.storage.store.full = host.storage.store.broken = False
            host.storage.hang(False)
            host.resume()
        for node, host in self.hosts.items():
            self.administrator.equip(node)
            if self.administrator.may_start(node):
                host.start()
            host.hurry_leave()
        self.administrator.on_healed()

    def adopt_timeouts(self) -> None:
        """Measure the recovery by the longest token timeout that the cluster has chosen. Call this after `heal`."""
        if self.plan.quiet:
            self.clock.run(self.clock.now + CHOSEN_WITHIN)
            self.plan = replace(self.plan, settings=replace(self.plan.settings, token=self.monitor.longest_token))

    def is_unconfirmed(self) -> bool:
        """Return True if a node of the cluster has an unconfirmed configuration, which may still be rolled back."""
        nodes = [node for listed in self.administrator.listed() if (node := self.hosts[listed].node) is not None]
        return any(node.trial_coordinator.trial.is_open for node in nodes)

    def finish_trials(self) -> None:
        """Run until no configuration is unconfirmed. Raises Violation if that takes too long after recovery (A5)."""
        latest = self.clock.now + self.plan.confirm + TRIED
        while self.is_unconfirmed():
            if self.clock.now >= latest:
                raise Violation(self.clock.now, "A5", "a configuration is still unconfirmed long after recovery")
            self.clock.run(self.clock.now + LEASE_CHECK)

    def rest(self, until: float) -> None:
        """Run until every process has received its own messages, but no longer than `until`. The stores keep comparing
        their trees."""
        while not self._at_rest() and self.clock.now < until:
            self.clock.run(self.clock.now + LEASE_CHECK)

    def _at_rest(self) -> bool:
        return all(
            sum(1 for e in process.ring.events if isinstance(e, Delivery) and e.sender == process.node)
            == len(process.ring.sent)
            for process in self.history.processes
            if process.ended is None
        )

    def node_states(self) -> list[liveness.NodeState]:
        """Return the state of all listed nodes. They must be running."""
        found = []
        for node in self.administrator.listed():
            host = self.hosts[node]
            assert host.node is not None
            srp, status = host.node.endpoint.srp, host.node.replica.status()
            quorate = host.node.quorate(host.now())
            found.append(
                liveness.NodeState(
                    node, srp.phase, srp.ring_id, srp.members, quorate, status.state, status.writable, status.reason
                )
            )
        return found
