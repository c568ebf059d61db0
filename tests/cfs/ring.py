"""Connects N replicas through a scripted ring in virtual time: total order, virtual synchrony, claims and partitions.

Every run is deterministic, because it uses one random.Random and a heap of events. The ring provides exactly the
guarantees of extended virtual synchrony and no more:
- Each member receives a message at its own time.
- When a ring breaks, the members that continue together deliver a transitional event at the same place, after
  everything that any of them had delivered. Then they deliver everything that any of them had received; after a gap,
  only messages that they sent themselves. The next regular configuration follows.
- Members install a ring at different times, or never.
- Each node counts rings by itself, so rings of two parts may have any order.
- Some members of a broken ring may continue in it while the others are already in the next one. This can last longer
  than any timeout allows, because no promise may depend on a clock.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from random import Random

from cfs.limits import LEVEL
from cfs.replica import Replica
from cfs.replication import short_reports
from tests.cfs.hosts import Node, Ring, Sent
from transport.events import ConfigurationChange
from transport.ids import RingId

_BARRIER = b"barrier"


class ScriptedRing:
    """The ring of all nodes.

    delay:   minimum and maximum seconds until a member receives a message.
    quorate: returns True for a quorate partition.
    """

    def __init__(
        self,
        random: Random,
        nodes: dict[int, Node],
        delay: tuple[float, float],
        quorate: Callable[[frozenset[int]], bool],
    ) -> None:
        self.random = random
        self.now = 0.0
        self.nodes = nodes
        self.delay = delay
        self.quorate = quorate
        self.parts: list[frozenset[int]] = [frozenset(nodes)]
        self.levels: dict[int, int] = {}  # of the store, that a node knows; the others know all
        self.earlier_version: set[int] = set()  # nodes that show no state at the barrier
        self.linger: tuple[int, float] | None = (
            None  # when a ring breaks: the part that continues in it, and for how long
        )
        self.counts: dict[str, int] = {}
        self._heap: list[tuple[float, int, Callable[[], None]]] = []
        self._number = 0

    def is_quorate(self, node: Node, ring: Ring) -> bool:
        """Return the verdict about a ring that the node has installed."""
        return self.quorate(frozenset(ring.members))

    def _call(self, node: Node, call: Callable[[Replica], None]) -> None:
        """Call the node's replica, if its process is running, and handle its events."""
        raise NotImplementedError

    # --- time ----------------------------------------------------------------------------------------------------

    def at(self, when: float, action: Callable[[], None]) -> None:
        self._number += 1
        heapq.heappush(self._heap, (max(when, self.now), self._number, action))

    def after(self, low: float, high: float, action: Callable[[], None]) -> None:
        self.at(self.now + self.random.uniform(low, high), action)

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        while self._heap and self._heap[0][0] <= end:
            self.now, _, action = heapq.heappop(self._heap)
            action()
        self.now = end

    def run_until(self, condition: Callable[[], bool], limit: float = 20.0) -> bool:
        end = self.now + limit
        while not condition():
            if self.now >= end:
                return False
            self.run(0.01)
        return True

    def count(self, what: str) -> None:
        self.counts[what] = self.counts.get(what, 0) + 1

    # --- the ring ------------------------------------------------------------------------------------------------

    def partition(self, *parts: set[int]) -> None:
        """Split the network into these parts. Nodes that are not listed are alone."""
        named = set().union(*parts) if parts else set()
        self.parts = [frozenset(part) for part in parts] + [frozenset({n}) for n in self.nodes if n not in named]
        self._reform()

    def heal(self) -> None:
        self.parts = [frozenset(self.nodes)]
        self._reform()

    def _break(self, ring: Ring) -> None:
        """Restrict this ring: only running members in the same partition still receive each other's messages."""
        part = {n: number for number, part in enumerate(self.parts) for n in part}
        before = ring.cut or dict.fromkeys(ring.members)
        here = [n for n in ring.members if self.nodes[n].ring is ring]
        ring.cut = {n: (before[n], part[n]) for n in here if n in before}
        if self.linger is not None and self.linger[0] in here:
            ring.token = (self.linger[0], self.now + self.linger[1])
        elif ring.token[0] is None and ring.cut:
            window = self.random.choice([0.0, 0.002, 0.01, 0.3])
            ring.token = (self.random.choice(here), self.now + self.random.uniform(0, window))

    def _reform(self) -> None:
        """Break every ring whose members are not exactly the running processes of a partition, and form new ones."""
        for part in self.parts:
            members = tuple(sorted(n for n in part if self.nodes[n].replica is not None))
            if not members:
                continue
            rings = {id(self.nodes[n].next_ring or self.nodes[n].ring): self.nodes[n] for n in members}
            only = next(iter(rings.values()))
            present = only.next_ring or only.ring
            if (
                len(rings) == 1
                and present is not None
                and present.members == members
                and (present.alive if only.next_ring else present.cut is None)
            ):
                continue
            seq = max(self.nodes[n].ring_seq for n in members) + 4
            ring = Ring(RingId(seq, members[0], self.random.randrange(1 << 32)), members)
            self.count("rings")
            latest = self.now
            for n in members:
                node = self.nodes[n]
                for old in {id(r): r for r in (node.ring, node.next_ring) if r is not None}.values():
                    if old is node.next_ring:
                        old.alive = False
                    self._break(old)
                node.next_ring, node.ring_seq = ring, seq
                if not node.gathering and node.ring is not None:
                    notice = self.now + self.random.uniform(0.0, self.random.choice([0.001, 0.02, 0.3]))
                    if self.linger is not None:
                        notice = self.now + (self.linger[1] if n == self.linger[0] else 0.001)
                    latest = max(latest, notice)
                    self.at(notice, lambda node=node, life=node.life, ring=ring: self._gather(node, life, ring))
            self.at(latest + self.random.uniform(0.002, 0.05), lambda ring=ring: self._install(ring))

    def _gather(self, node: Node, life: int, ring: Ring) -> None:
        if node.life == life and node.next_ring is not None:
            node.gathering = True

    def _install(self, ring: Ring) -> None:
        """Complete the recovery: each member installs the ring at its own time."""
        if not ring.alive:
            return
        groups: dict[int, list[Node]] = {}
        for n in ring.members:
            self.nodes[n].gathering = True
        for n in ring.members:
            node = self.nodes[n]
            groups.setdefault(id(node.ring) if node.ring else -n, []).append(node)
        for group in groups.values():
            old = group[0].ring
            together = tuple(sorted(node.id for node in group))
            plan = self._recover(old, group) if old is not None else (0, [])
            for node in group:
                life = node.life
                self.after(
                    0.0, 0.004, lambda n=node, life=life, p=plan, t=together: self._install_at(n, life, ring, p, t)
                )

    def _recover(self, old: Ring, group: list[Node]) -> tuple[int, list[Sent]]:
        """Return the number of messages delivered in the regular configuration, and the messages that follow the
        transitional event."""
        ids = {node.id for node in group}
        got = [bool(message.received & ids) for message in old.messages]
        hole = got.index(False) if False in got else len(got)
        least = max(node.delivered for node in group)
        assert least <= hole
        place = hole if self.random.random() < 0.7 else self.random.randint(least, hole)
        for at in range(
            least, place
        ):  # a safe message that is not known to be stable is delivered after the transitional event
            if old.messages[at].safe and not old.messages[at].received >= set(old.members):
                place = at
                break
        rest = [m for at, m in enumerate(old.messages) if at >= place and got[at] and (at < hole or m.sender in ids)]
        return place, rest

    def _install_at(
        self, node: Node, life: int, ring: Ring, plan: tuple[int, list[Sent]], together: tuple[int, ...]
    ) -> None:
        if node.life != life or node.next_ring is not ring or node.replica is None:
            return
        old = node.ring
        if old is not None:
            while node.delivered < plan[0]:
                message = old.messages[node.delivered]
                node.delivered += 1
                self._deliver(node, message)
            change = ConfigurationChange(False, old.id, together)
            self._call(node, lambda r: r.on_configuration(change, self.now))
            for message in plan[1]:
                self._deliver(node, message)
        node.ring, node.next_ring, node.delivered, node.seen_claims = ring, None, 0, {}
        node.gathering = False
        change = ConfigurationChange(True, ring.id, ring.members, transitional_members=together)
        self._call(node, lambda r: r.on_configuration(change, self.now))
        node.barrier_states = {}
        node.queue = [queued for queued in node.queue if not queued[0].startswith(_BARRIER)]
        if len(ring.members) > short_reports.FEW_MEMBERS:  # the store ignores the barrier of a smaller ring
            state = b"" if node.id in self.earlier_version else node.replica.sync_state()
            node.queue.append((_BARRIER + state, False))
        life = node.life

        def deliver() -> None:
            if node.life == life and node.ring is ring:
                levels = {member: self.levels.get(member, LEVEL) for member in ring.members}
                self._call(node, lambda r: r.set_levels(levels, self.now))
                self._call(node, lambda r: r.set_quorate(self.is_quorate(node, ring), self.now))

        self.after(0.0, 0.01, deliver)
        self._flush(node)
        self._pass_token(node, life, ring)

    def _flush(self, node: Node) -> None:
        """Put the submitted messages on the ring."""
        ring = node.ring
        if ring is None or node.gathering:
            return
        if ring.cut is not None and (not ring.is_connected(node.id, ring.token[0]) or self.now > ring.token[1]):
            return
        queue, node.queue = node.queue, []
        for payload, safe in queue:
            message = Sent(node.id, payload, safe, {node.id})
            ring.messages.append(message)
            self.count("messages")
            for n in ring.members:
                if n != node.id:
                    self.after(*self.delay, lambda n=n, m=message: self._arrive(n, ring, m))
        self._advance(node)

    def _arrive(self, n: int, ring: Ring, message: Sent) -> None:
        node = self.nodes[n]
        listens = node.next_ring is ring or (node.ring is ring and not node.gathering)
        if listens and ring.is_connected(message.sender, n):
            message.received.add(n)
            for other in ring.members if message.safe else (n,):
                if self.nodes[other].ring is ring:
                    self._advance(self.nodes[other])

    def _advance(self, node: Node) -> None:
        ring = node.ring
        while ring is not None and node.ring is ring and not node.gathering:
            if node.delivered >= len(ring.messages):
                return
            message = ring.messages[node.delivered]
            if node.id not in message.received:
                return
            if message.safe and not message.received >= set(ring.members):
                return
            node.delivered += 1
            self._deliver(node, message)

    def _deliver(self, node: Node, message: Sent) -> None:
        if not message.payload.startswith(_BARRIER):
            self._call(node, lambda r: r.receive(message.sender, message.payload, self.now))
        elif node.ring is not None:
            node.barrier_states[message.sender] = message.payload[len(_BARRIER) :]
            if len(node.barrier_states) == len(node.ring.members):
                self._call(node, lambda r: r.sync_activate(node.barrier_states, self.now))

    def _pass_token(self, node: Node, life: int, ring: Ring) -> None:
        """Deliver the claims, some of them outdated, as the token does."""
        if node.life != life or node.ring is not ring:
            return
        if not node.gathering:
            for n, value in ring.claims.items():
                if ring.is_connected(n, node.id) and self.random.random() < 0.8:
                    node.seen_claims[n] = value
            values = dict(node.seen_claims)
            self._call(node, lambda r: r.on_progress(values, self.now))
        self.after(0.0005, 0.003, lambda: self._pass_token(node, life, ring))
