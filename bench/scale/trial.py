"""Simulates one cluster that forms, is idle, has a light and then a full load, and sees a node fail, return and leave.

The size, hardware, costs and seed determine a run completely.
"""

from __future__ import annotations

import gc
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random

from bench.scale import costs
from bench.scale.costs import Costs
from bench.scale.lan import LAN, MTU, Cable, Processors, Wire
from bench.scale.machine import Machine, Site
from bench.stats import median
from clusterd.node.node import Node
from quorum.events import Verdict
from quorum.options import QuorumOptions
from tests.sim.build import SharedSetup
from tests.sim.clock import Clock
from tests.sim.network import Address, Conditions
from tests.sim.plan import Plan
from tests.sim.settings import Settings
from transport.config import DEFAULT_TOKEN
from transport.groups import GroupChange, GroupMessage
from transport.ids import LinkId, NodeId

GROUP = b"bench"
SIZE = 64  # bytes of a message
INTERVAL = 0.010  # seconds between two messages of the light load, from the nodes in turn
UNDER_WAY = 3072  # pending messages of all nodes together under full load
PATIENCE = 8.0  # virtual seconds for any single event
STEP = 0.005
SETTLE = 1.0  # seconds from the first ring to the first measurement: path MTU search, first syncs
DATA, FLOOD = b"d", b"f"


class Stuck(Exception):  # noqa: N818
    """An expected event did not occur."""


@dataclass(frozen=True, slots=True)
class Setup:
    """The parameters of a run.

    cores:             None: each node has a machine of its own; otherwise all share one with this many cores.
    idle, load, flood: seconds of each part; 0 skips it.
    changes:           include the failures at the end.
    returns:           let the killed node return and leave again. Real daemons are only killed.
    token:             the token timeout in seconds.
    """

    nodes: int
    costs: Costs
    cable: Cable = LAN
    cores: int | None = None
    seed: int = 1
    links: int = 2
    idle: float = 1.0
    load: float = 2.0
    flood: float = 0.3
    changes: bool = True
    returns: bool = True
    token: float = DEFAULT_TOKEN


@dataclass(slots=True)
class Usage:
    """The usage of an average node in one part of the run."""

    cpu_percent: float
    bytes_per_s: float
    datagrams_per_s: float


@dataclass(slots=True)
class TrialResult:
    """The results of a run; times in seconds.

    own, last: from submitting a message to its delivery at the sender, and at the last node.
    formed:    from the start of all nodes until every node has a verdict that includes all of them.
    rotation:  of a token that is never held, under light load.
    flooded:   the same under full load.
    killed, joined, left: until every running node has a client that was notified of the new membership.
    """

    nodes: int
    formed: float = 0.0
    idle: Usage | None = None
    load: Usage | None = None
    own: list[float] = field(default_factory=list)
    last: list[float] = field(default_factory=list)
    rotation: float = 0.0
    flooded: float = 0.0
    messages_per_s: float = 0.0
    killed: float = 0.0
    joined: float = 0.0
    left: float = 0.0
    rings: int = 0
    """Rings that formed although no node had joined or left."""


def run(setup: Setup) -> TrialResult:
    """Run a trial. Raises Stuck."""
    with _without_collector():
        return Trial(setup).run()


def form(setup: Setup) -> float:
    """Run only the start of a trial, and return TrialResult.formed. Raises Stuck."""
    with _without_collector():
        return Trial(setup).form()


@contextmanager
def _without_collector() -> Iterator[None]:
    enabled = gc.isenabled()
    gc.disable()  # a run keeps almost everything it creates until its end
    try:
        yield
    finally:
        if enabled:
            gc.enable()


class Trial:
    """Executes one run; see the module's docstring."""

    def __init__(self, setup: Setup) -> None:
        self._setup = setup
        self.clock = clock = Clock()
        random = Random(f"{setup.seed} {setup.nodes}")
        self.ids = tuple(range(1, setup.nodes + 1))
        recipe = SharedSetup(_plan(setup, self.ids), random)
        self.wire = Wire(clock, random, setup.cable, self._refused)
        site = Site(clock, random, recipe, self.wire, setup.costs, self._on_event)
        shared = Processors(clock, setup.cores) if setup.cores else None
        self.machines = {ident: Machine(ident, site, shared or Processors(clock, 1)) for ident in self.ids}
        self._random = random
        self._verdicts: dict[NodeId, tuple[NodeId, ...]] = {}
        self._notified_at: dict[NodeId, float] = {}
        self._members: dict[NodeId, int] = {}  # of the group, as known by each node's client
        self._heard: Callable[[NodeId, NodeId, bytes], None] = lambda node, sender, payload: None

    # -- events of clients ---------------------------------------------------------------------------------------------

    def _on_event(self, node: NodeId, event: Verdict | GroupMessage | GroupChange) -> None:
        if isinstance(event, GroupMessage):
            self._heard(node, event.sender.node, bytes(event.payload))
        elif isinstance(event, GroupChange):
            self._members[node] = len(event.members)
        else:
            self._verdicts[node] = event.members if event.quorate else ()
            self._notified_at[node] = self.clock.now

    def _refused(self, source: NodeId, link: LinkId, address: Address) -> None:
        self.machines[source].refused(link, address)

    # -- the parts of a run ------------------------------------------------------------------------------------

    def form(self) -> float:
        """Start all nodes, and return the seconds until they have formed one ring."""
        for machine in self.machines.values():
            self.clock.at(self._random.uniform(0.0, 0.3), machine.start)
        return self._until_members(self.ids, 0.0)

    def run(self) -> TrialResult:
        setup = self._setup
        found = TrialResult(setup.nodes, self.form())
        for machine in self.machines.values():
            machine.call(_join)
        self._until(lambda: all(self._members.get(node) == len(self.ids) for node in self.ids), "a group of all")
        self._pass(SETTLE)
        rings = self._rings()
        if setup.idle:
            found.idle = self._usage(lambda: self._pass(setup.idle))
        if setup.load:
            found.load = self._usage(lambda: self._load(found))
            nodes = [machine.node for machine in self.machines.values() if machine.node is not None]
            found.rotation = median(costs.rotation(node) or 0.0 for node in nodes)
        if setup.flood:
            self._flood(found)
        found.rings = self._rings() - rings
        if setup.changes and setup.nodes > 2:
            self._change(found)
        return found

    def _change(self, found: TrialResult) -> None:
        victim, others = self.ids[-1], self.ids[:-1]
        at = self.clock.now
        self.machines[victim].kill()
        found.killed = self._until_members(others, at)
        if not self._setup.returns:
            return
        self._pass(0.5)
        at = self.clock.now
        self.machines[victim].start()
        found.joined = self._until_members(self.ids, at)
        self._pass(0.5)
        at = self.clock.now
        self.machines[victim].leave()
        found.left = self._until_members(others, at)

    def _load(self, found: TrialResult) -> None:
        """Send one message every INTERVAL, independent of earlier ones."""
        begin, count = self.clock.now, int(self._setup.load / INTERVAL)
        left = dict.fromkeys(range(count), len(self.ids))
        due = {number: begin + number * INTERVAL for number in range(count)}

        def on_delivery(node: NodeId, sender: NodeId, payload: bytes) -> None:
            number = int.from_bytes(payload[1:9], "big")
            took = self.clock.now - due[number]
            left[number] -= 1
            if node == sender:
                found.own.append(took)
            if not left[number]:
                found.last.append(took)

        self._heard = on_delivery
        for number, at in due.items():
            payload = DATA + number.to_bytes(8, "big") + bytes(SIZE - 9)
            machine = self.machines[self.ids[number % len(self.ids)]]
            self.clock.at(at, machine.call, _mcast([payload]))
        self._pass(self._setup.load)
        self._until(lambda: len(found.last) == count, "the delivery of all messages")

    def _flood(self, found: TrialResult) -> None:
        """Let every node keep its share of UNDER_WAY own messages pending, as bench/member.py does."""
        window = max(2, UNDER_WAY // len(self.ids))
        payload = FLOOD + bytes(SIZE - 1)
        waiting = dict.fromkeys(self.ids, window)
        delivered: defaultdict[NodeId, int] = defaultdict(int)

        def on_delivery(node: NodeId, sender: NodeId, message: bytes) -> None:
            delivered[node] += 1
            if node == sender:
                waiting[node] -= 1
                if sending and waiting[node] <= window // 2:
                    self.machines[node].call(_mcast([payload] * (window - waiting[node])))
                    waiting[node] = window

        sending = True
        self._heard = on_delivery
        for machine in self.machines.values():
            machine.call(_mcast([payload] * window))
        self._pass(self._setup.flood / 3)  # warm-up
        before, tokens, at = dict(delivered), self._tokens(), self.clock.now
        self._pass(self._setup.flood)
        span = self.clock.now - at
        found.messages_per_s = min(delivered[node] - before.get(node, 0) for node in self.ids) / span
        visits = (self._tokens() - tokens) / len(self.ids)
        found.flooded = span / visits if visits else float("inf")
        sending = False
        self._until(lambda: not any(waiting.values()), "the end of the flood")

    def _usage(self, part: Callable[[], None]) -> Usage:
        wire = self.wire
        at, busy, octets, datagrams = self.clock.now, self._busy(), wire.octets.total(), wire.datagrams.total()
        part()
        share = (self.clock.now - at) * len(self.ids)
        return Usage(
            (self._busy() - busy) / share * 100,
            (wire.octets.total() - octets) / share,
            (wire.datagrams.total() - datagrams) / share,
        )

    # -- totals and waiting ------------------------------------------------------------------------------------------

    def _busy(self) -> float:
        return sum(machine.busy for machine in self.machines.values())

    def _tokens(self) -> int:
        return sum(costs.work_counters(machine.node)[0] for machine in self.machines.values() if machine.node)

    def _rings(self) -> int:
        return max(machine.node.endpoint.srp.stats.rings for machine in self.machines.values() if machine.node)

    def _pass(self, seconds: float) -> None:
        self.clock.run(self.clock.now + seconds)

    def _until(self, done: Callable[[], bool], what: str) -> None:
        give_up = self.clock.now + PATIENCE
        while not done():
            if self.clock.now > give_up:
                raise Stuck(f"{len(self.ids)} nodes: {what} did not happen within {PATIENCE:g} s")
            self._pass(STEP)

    def _until_members(self, members: tuple[NodeId, ...], since: float) -> float:
        """Return the seconds until every node was notified that it is quorate with exactly these members."""
        self._until(
            lambda: all(self._verdicts.get(node) == members and self._notified_at[node] > since for node in members),
            f"a quorate ring of {len(members)}",
        )
        return max(self._notified_at[node] for node in members) - since


def _join(node: Node, now: float) -> None:
    node.groups.join(GROUP, 1)
    node.pump(now)


def _mcast(payloads: list[bytes]) -> Callable[[Node, float], None]:
    def mcast(node: Node, now: float) -> None:
        for payload in payloads:
            node.groups.multicast(GROUP, 1, payload)
        node.pump(now)

    return mcast


def _plan(setup: Setup, ids: tuple[NodeId, ...]) -> Plan:
    """Return a cluster with default settings in the format of tests/sim; its faults and loads are unused."""
    votes = dict.fromkeys(ids, 1)
    return Plan(
        seed=setup.seed,
        nodes=ids,
        votes=votes,
        links=tuple(range(setup.links)),
        lengths=(1.0,) * setup.links,
        settings=Settings(QuorumOptions(votes=votes), setup.token, "passive", "disk", {}, {}, {}),
        rate=0.0,
        keys=0,
        value_bytes=0,
        conditions=Conditions(mtu=MTU),
        wake_delay=0.0,
        skew={},
        faults=(),
        faults_end=0.0,
    )
