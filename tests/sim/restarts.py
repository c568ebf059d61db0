"""Restarts the nodes in turn, as an update does: during the faults of a run, and in the quiet cluster at its end.

Like `clusterctl node restart`, it stops a node only while that node may fail. During the faults, the usual checkers
judge the result. In the quiet cluster, the other nodes must not notice anything (tests/sim/checkers/planned_work.py).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from tests.sim.checkers.planned_work import NAME
from tests.sim.cluster import Cluster
from tests.sim.history import Call, PlannedWork, Violation
from tests.sim.host import SimulatedHost
from transport.ids import NodeId

DOWN = (0.0, 0.0, 0.05, 0.4, 1.0)  # seconds from the exit of a daemon until the next one starts
STEP = 0.02  # seconds between two looks at a node, and between two writes of a bystander
WITHIN = 8.0  # seconds for each step of an undisturbed restart, with the default timeouts
SPARED_WITHIN = 1.0  # seconds after which a node that may not fail is skipped
BYSTANDERS = 3  # nodes with clients; more would only cost time


def may_fail(host: SimulatedHost) -> bool:
    """Return True if the node predicts that the others can spare it."""
    return host.node is not None and host.can_connect() and host.me in host.node.predict_tolerance(host.now()).nodes


class RollingRestart:
    """Restarts one node after the other from the plan's `restarts_from` on, until the faults end."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._clock = cluster.clock
        self._random = cluster.plan.random("rolling restart")
        self._turn = self._random.randrange(len(cluster.plan.nodes))

    def schedule(self) -> None:
        if self._cluster.plan.restarts_from:
            self._clock.at(self._cluster.plan.restarts_from, self._stop_next, 0.0)

    def _stop_next(self, waited: float) -> None:
        plan = self._cluster.plan
        if self._clock.now >= plan.faults_end - STEP:
            return
        host = self._cluster.hosts[plan.nodes[self._turn % len(plan.nodes)]]
        if may_fail(host):
            self._cluster.guests.prepare_restart(host.me, partial(self._stop, host, host.process_number))
        elif waited < SPARED_WITHIN:
            self._clock.after(STEP, self._stop_next, waited + STEP)
        else:
            self._next_turn()

    def _stop(self, host: SimulatedHost, number: int) -> None:
        if host.process_number != number or not host.can_connect() or self._clock.now >= self._cluster.plan.faults_end:
            self._next_turn()
            return
        self._cluster.log(f"planned restart of node {host.me}")
        host.did["restarted in turn"] += 1
        host.leave()
        host.did["lame duck"] += host.node is not None and host.node.parts.lame_duck.is_active
        self._start_after_exit(host, number)

    def _start_after_exit(self, host: SimulatedHost, number: int) -> None:
        if host.up and host.process_number == number:
            self._clock.after(STEP / 4, self._start_after_exit, host, number)
        else:
            self._clock.after(self._random.choice(DOWN), self._start, host, number)

    def _start(self, host: SimulatedHost, number: int) -> None:
        if host.process_number == number and not host.has_restored_process:
            host.start()
        self._next_turn()

    def _next_turn(self) -> None:
        self._turn += 1
        self._clock.after(self._random.uniform(STEP, 1.0), self._stop_next, 0.0)


class Bystanders:
    """Clients that hold a lease and write on each of `nodes`, from their creation until `finish`.

    A write is postponed for as long as the daemon would let it wait (clusterd/server/handlers/store_waits.py).
    """

    def __init__(self, cluster: Cluster, nodes: Sequence[NodeId]) -> None:
        self._cluster = cluster
        self._clock = cluster.clock
        self._leases = [cluster.lock_load.keep(node, f"kept{node}") for node in nodes[:BYSTANDERS]]
        self._work = PlannedWork(tuple(nodes), self._clock.now)
        self._is_writing = True
        cluster.history.planned.append(self._work)
        for node in nodes[:BYSTANDERS]:
            self._write(node, None)

    @property
    def have_leases(self) -> bool:
        return all(lease.token for lease in self._leases)

    @property
    def have_answers(self) -> bool:
        return all(call.ended is not None for call in self._work.writes)

    def _write(self, node: NodeId, last: Call | None) -> None:
        host = self._cluster.hosts[node]
        if not self._is_writing or host.node is None:
            return
        waits = host.node.quorate(host.now()) and host.node.replica.is_reopening(host.now())
        if not waits and (last is None or last.ended is not None or host.node.replica.write_refusal()):
            last = self._cluster.workload.write_at(node)
            self._work.writes.append(last)
        self._clock.after(STEP, self._write, node, last)

    def finish(self) -> None:
        """Stop the clients. The writes that are still pending are judged at the end of the run."""
        self._is_writing = False
        self._work.ended = self._clock.now
        self._work.revoked = [lease.node for lease in self._leases if lease.over]
        for lease in self._leases:
            self._cluster.lock_load.release(lease)


def restart_undisturbed(cluster: Cluster) -> None:
    """Restart the plan's number of nodes in turn, while clients on the others watch. Raises Violation."""
    settings = cluster.plan.settings
    if settings.quorum.device and not settings.arbiter.is_witness and settings.arbiter.algorithm == "lms":
        return  # a limit of L9: it can refuse the first member that reports the smaller ring
    random, listed = cluster.plan.random("quiet restarts"), cluster.administrator.listed()
    for node in random.sample(listed, min(cluster.plan.quiet_restarts, len(listed))):
        _restart(cluster, cluster.hosts[node], random.choice(DOWN))


def _restart(cluster: Cluster, host: SimulatedHost, down: float) -> None:
    clock, listed = cluster.clock, cluster.administrator.listed()

    def wait(true: Callable[[], bool], seconds: float) -> bool:
        end = clock.now + seconds * cluster.plan.settings.slowness
        while not true() and clock.now < end:
            clock.run(clock.now + STEP)
        return true()

    def require(true: Callable[[], bool], what: str) -> None:
        if not wait(true, WITHIN):
            raise Violation(clock.now, NAME, f"the restart of node {host.me} waited in vain for {what}")

    assert host.node is not None
    options = host.node.active_config.config.quorum
    if sum(options.votes.values()) <= options.votes_of_device or not wait(lambda: may_fail(host), SPARED_WITHIN):
        return
    watching = Bystanders(cluster, [node for node in listed if node != host.me])
    require(lambda: watching.have_leases, "the leases")
    cluster.log(f"undisturbed restart of node {host.me}")
    host.leave()
    require(lambda: not host.up, "its exit")
    clock.run(clock.now + down)
    host.start()
    require(lambda: all(state.writable and state.members == listed for state in cluster.node_states()), "its return")
    watching.finish()
    clock.run(clock.now + SPARED_WITHIN / 2)
