"""Models rings, quorum and the store of a small cluster, to test the arbiter (chaos.py).

Each part follows its documented rules in a few lines: docs/internals/totem-protocol.md, docs/reference/quorum.md,
docs/internals/store-protocol.md.
"""

from __future__ import annotations

from math import inf
from random import Random

from tests.quorum.device.model_nodes import Node, Ring
from tests.quorum.device.model_store import Epoch, leading_log, writes_of
from transport.ids import NodeId, RingId

EXCLUSION = 1.0
"""Seconds after its last answer to a node until a member may install a ring without that node."""
LEASE = 0.8 * EXCLUSION
HEARTBEAT = 1.0
RING_TIME = 0.3
"""The longest time until the other members know that a node's vote has ended."""


class Broken(Exception):  # noqa: N818 named after the result, not the error
    """Raised when a promise is broken. promise: its name in docs/reference/guarantees.md."""

    def __init__(self, promise: str, text: str) -> None:
        super().__init__(f"{promise}: {text}")
        self.promise = promise
        self.text = text


class AbstractCluster:
    """The nodes and the links between them.

    failing: failures still happen, and disks are slow.
    """

    def __init__(self, random: Random, trace: bool) -> None:
        self.random = random
        self.trace = trace
        self.now = 100.0
        self.total = random.choice((2, 2, 2, 4, 4, 3))
        self.device_votes = random.choice((1 - self.total % 2, 1 - self.total % 2, self.total - 1))
        self.nodes = {node: Node(node) for node in range(1, self.total + 1)}
        self.cuts: set[tuple[NodeId, NodeId]] = set()  # (from, to); 0 is the arbiter
        self.forming: list[Ring] = []
        self.acknowledged: set[int] = set()
        self.next_write = 1
        self.failing = True

    def log(self, text: str) -> None:
        if self.trace:
            print(f"{self.now:6.1f} {text}")

    # --- rings -------------------------------------------------------------------------------------------------------

    def connected(self, one: NodeId, other: NodeId) -> bool:
        if any(self.nodes[node].away for node in (one, other) if node):
            return False
        return (one, other) not in self.cuts and (other, one) not in self.cuts

    def groups(self, running: list[Node]) -> dict[NodeId, frozenset[NodeId]]:
        """Return the group of each node: as many as possible that all reach each other."""
        groups: list[list[NodeId]] = []
        for node in running:
            for group in groups:
                if all(self.connected(node.id, other) for other in group):
                    group.append(node.id)
                    break
            else:
                groups.append([node.id])
        return {node: frozenset(group) for group in groups for node in group}

    def answer_each_other(self, running: list[Node]) -> None:
        """Members of a ring answer each other until they prepare a ring without the other one."""
        groups = self.groups(running)
        for node in running:
            for other in groups[node.id]:
                if other != node.id and self.nodes[other].ring is node.ring is not None:
                    node.answered[other] = self.now
                    self.nodes[other].beats[node.id] = self.now

    def form_rings(self, running: list[Node]) -> None:
        groups = self.groups(running)
        self.forming = [ring for ring in self.forming if all(groups.get(node) == ring.members for node in ring.members)]
        for ring in self.forming[:]:
            for node in sorted(ring.members - ring.installed):
                if self.random.random() < 0.6:
                    self.install(self.nodes[node], ring)
            if ring.is_complete:
                self.forming.remove(ring)
        busy = {node for ring in self.forming for node in ring.members}
        for group in sorted(set(groups.values()), key=min):
            present = self.nodes[min(group)].ring
            stable = present is not None and present.members == group and present.is_complete
            stable = stable and all(self.nodes[node].ring is present for node in group)
            if not stable and not group & busy and self.may_exclude_the_others(group):
                seq = max(self.nodes[node].seq for node in group) + 1
                for node in group:
                    self.nodes[node].seq = seq
                self.forming.append(Ring(RingId(seq, min(group), self.random.getrandbits(16)), group))

    def may_exclude_the_others(self, group: frozenset[NodeId]) -> bool:
        return all(
            self.now >= self.nodes[node].answered.get(other, -inf) + EXCLUSION
            for node in group
            for other in self.nodes
            if other not in group
        )

    def install(self, node: Node, ring: Ring) -> None:
        self.log(f"{node.id} installs ring {ring.id} of {sorted(ring.members)}")
        if self.random.random() < 0.5:
            self.flush(node)
        node.ring = ring
        node.beats.clear()
        ring.installed.add(node.id)

    # --- quorum ------------------------------------------------------------------------------------------------------

    def has_vote(self, node: Node) -> bool:
        """Return True if the node's own vote is valid now."""
        is_valid = self.now < node.good_at + 0.97 * 1.5 * HEARTBEAT
        return is_valid and node.ring is not None and node.voted == node.ring.id

    def is_quorate(self, node: Node) -> bool:
        """Return True if the votes suffice and enough members have answered lately; with the device, all of them."""
        ring = node.ring
        if ring is None or not ring.is_complete or node.away:
            return False
        alive = 1 + sum(1 for other, beat in node.beats.items() if other in ring.members and self.now < beat + LEASE)
        needed = (self.total + self.device_votes) // 2 + 1
        if alive >= needed:
            return True
        counts = self.has_vote(node) or any(self.now < end for each, end in ring.casts.items() if each != node.id)
        return counts and alive == len(ring.members) and alive + self.device_votes >= needed

    # --- the store ---------------------------------------------------------------------------------------------------

    def run_store(self, ring: Ring) -> None:
        """Open a primary or write. Called only while a member is quorate."""
        members = [self.nodes[node] for node in sorted(ring.members)]
        if not all(node.up and node.ring is ring and self.is_quorate(node) for node in members):
            return
        if ring.primary is None:
            self.open_primary(ring, members)
        elif self.random.random() < 0.5:
            ring.primary = (*ring.primary, self.next_write)
            self.next_write += 1
        for node in members:
            if node.id in ring.on_disk and (not self.failing or self.random.random() < 0.5):
                self.flush(node)  # disks are slow only as long as there are failures
        self.acknowledge(ring)

    def open_primary(self, ring: Ring, members: list[Node]) -> None:
        disks = {node.id: node.disk for node in members if node.disk is not None}
        if not disks or 2 * len(disks) < self.total:
            return
        witnessed = 2 * len(disks) == self.total
        if witnessed and not any(self.has_vote(node) for node in members):
            return
        working = [node.id for node in members if not node.sick]
        if not (disks.keys() <= {*working} if witnessed else 2 * len(working) > self.total):
            return
        base = leading_log(disks, self.total)
        if missing := self.acknowledged - writes_of(base):
            raise Broken("S1", f"at {self.now:.1f}: ring {ring.id} of {sorted(ring.members)} opens without {missing}")
        ready = tuple(disks) if witnessed else tuple(working)
        if self.random.random() < 0.2:  # a member is still catching up
            late = self.nodes[self.random.choice(sorted(disks))]
            pairs = enumerate(zip(disks[late.id], base, strict=False))
            same = next((index for index, (old, new) in pairs if old != new), min(len(disks[late.id]), len(base)))
            if late.sick:
                return
            late.disk = max(
                disks[late.id], base[: self.random.randint(same, len(base))], key=lambda log: log[same:] != ()
            )
            return
        self.log(f"a {'witnessed' if witnessed else 'majority'} primary opens in ring {ring.id}, ready: {ready}")
        for node in ready:
            self.nodes[node].disk = base
        ring.primary = (*base, Epoch(ring.id, witnessed, ready))
        ring.on_disk = dict.fromkeys(ready, len(base))

    def flush(self, node: Node) -> None:
        """Write the open primary's log to the node's disk, or only a part of it if the disk is slow."""
        ring = None if node.sick else node.ring
        if ring is not None and ring.primary is not None and node.id in ring.on_disk and node.disk is not None:
            size = len(ring.primary)
            if self.failing:
                size = self.random.randint(ring.on_disk[node.id], size)
            ring.on_disk[node.id] = size
            node.disk = ring.primary[:size]

    def acknowledge(self, ring: Ring) -> None:
        """Acknowledge what enough members have on disk: all of a witnessed primary, otherwise a majority."""
        if ring.primary is None:
            return
        needed = len(ring.on_disk) if 2 * len(ring.on_disk) <= self.total else self.total // 2 + 1
        epoch = next(record for record in reversed(ring.primary) if isinstance(record, Epoch))
        if epoch.witnessed:
            needed = len(epoch.ready)
        size = sorted(ring.on_disk.values(), reverse=True)[needed - 1]
        if size > ring.primary.index(epoch):
            self.acknowledged |= writes_of(ring.primary[:size])
