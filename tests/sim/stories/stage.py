"""Runs the simulated cluster of a story, without random faults and load.

The plan has the votes, quorum options and links that a seed would draw, but only the story causes events. A story ends
like every simulated run: the world recovers, the cluster must converge, and the same checkers run.
"""

from __future__ import annotations

from collections.abc import Callable
from zlib import crc32

from clusterd.node.node import Node
from quorum.options import QuorumOptions, check
from tests.sim.actions import Action
from tests.sim.checkers import liveness
from tests.sim.cluster import Cluster
from tests.sim.history import Call, Violation
from tests.sim.judge import Judge
from tests.sim.network import Conditions
from tests.sim.plan import Plan
from tests.sim.scenario import REST_WITHIN
from tests.sim.settings import Settings
from tests.sim.stories.wire import Wire
from tests.sim.trace import Print, Trace
from transport.ids import NodeId

NEVER = 1e9  # seconds: the time of an administrator's actions in the plan, which the story performs itself


def plan_of(
    name: str,
    votes: dict[NodeId, int],
    quorum: QuorumOptions,
    links: int,
    administered: tuple[str, ...],
    confirm: int,
) -> Plan:
    """Return the plan of a story. administered: kinds of tests/sim/actions.py that the story uses, for the checkers."""
    mistakes = check(quorum)
    assert not mistakes, mistakes
    seed = crc32(name.encode())
    skew = {node: (17.0 * node, 1.0 + 0.001 * (node % 3 - 1)) for node in range(1, len(votes) + 3)}
    return Plan(
        seed=seed,
        nodes=tuple(votes),
        votes=votes,
        links=tuple(range(links)),
        lengths=(1.0,) * links,
        settings=Settings(quorum, 0.6, "passive", "disk", {}, {}, {}),
        rate=20.0,
        keys=8,
        value_bytes=16,
        conditions=Conditions(delay=0.0005),
        wake_delay=100e-6,
        skew=skew,
        faults=(),
        faults_end=NEVER,
        actions=tuple(Action(kind, NEVER) for kind in administered),
        confirm=confirm,
        retire_after=1.0 if "rotate" in administered or "remove" in administered else 30.0,
    )


class Stage(Cluster):
    """A cluster controlled by the story. wire: records the messages between nodes, and can drop them."""

    def __init__(self, plan: Plan, watched: frozenset[NodeId] = frozenset(), echo: Print = print) -> None:
        super().__init__(plan, plan.random("run"), Trace(watched, echo))
        self.wire = Wire(self.clock, self.log)
        self.started: list[Callable[[NodeId, Node], None]] = [self.wire.intercept]
        for node, host in self.hosts.items():
            host.on_start = self._on_start(node)
        for watcher in self.watchers:
            watcher.start()
        self.monitor.start()
        self.guests.begin(events=False)

    def _on_start(self, node: NodeId) -> Callable[[Node], None]:
        def started(running: Node) -> None:
            for on_start in self.started:
                on_start(node, running)

        return started

    def converge(self, put: Callable[[NodeId], Call]) -> None:
        """Repair everything. L1 must hold, and every node must acknowledge a write. Raises Violation."""
        self.heal()
        self.wire.clear()
        self.sleepers.wake_all()
        self.finish_trials()
        self.adopt_timeouts()
        self.clock.run(self.clock.now + liveness.RING_WITHIN * (self.plan.settings.slowness - 1))
        started, clock = self.clock.now, self.clock
        clock.run(started + 1.0)
        self.workload.stop()
        self.guests.end()
        clock.run(started + liveness.RING_WITHIN)
        while (end := self.monitor.last_hold_down_end() + liveness.RING_WITHIN) > clock.now:
            clock.run(end)
            started = clock.now - liveness.RING_WITHIN
        liveness.check_ring(clock.now, self.administrator.listed(), self.node_states())
        clock.run(started + liveness.STORE_WITHIN)
        liveness.check_store(clock.now, self.node_states())
        last = [put(node) for node in self.administrator.listed()]
        clock.run(started + liveness.STORE_WITHIN + 0.5)
        liveness.check_last_writes(clock.now, last)

    def judge(self) -> None:
        """Run every checker of the simulator at the end. Raises Violation.

        L2 to L4 are skipped, because the times at which a story changed the network are not recorded.
        """
        self.rest(self.clock.now + REST_WITHIN)
        judge = Judge(self)
        judge.finish()
        judge.check(timely=False)

    def fail(self, text: str) -> Violation:
        """Return a violation for an expectation of the story that was not met."""
        return Violation(self.clock.now, "story", text)
