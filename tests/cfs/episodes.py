"""Runs randomised scenarios that random faults rarely cause: `python -m tests.cfs.episodes [first] [count]`.

    opening   Writes are acknowledged by a bare majority. The others return, disks are slow, and all nodes lose power
              around the time when the next primary opens.
    copy      The disk of a member of that majority is replaced by an older copy, with or without its marker. Then only
              this member and those that lack the writes are up.
    away      Members are absent for longer than the others keep records, and receive the state by difference.

Clients create, move and delete files and directories, and retry at other nodes under the same id. After every record,
each node's tree is compared with one that is built independently from the log (tests/cfs/tree/model.py).
"""

from __future__ import annotations

import sys
from copy import deepcopy
from random import Random

from cfs.events import StoreSettings
from cfs.tree.operations import Flag, Kind, Operation
from tests.cfs.cluster import Cluster
from tests.cfs.tree.model import TreeModel

SLOW = (60.0, 60.0)  # seconds of an fsync that never ends within a run
NAMES = ("a", "b", "c", "d")
KINDS = (Kind.PUT, Kind.PUT, Kind.PUT, Kind.DELETE, Kind.DELETE, Kind.RENAME, Kind.RENAME, Kind.MKDIR)


class Episodes:
    """One run with a given seed."""

    def __init__(self, seed: int) -> None:
        self.random = random = Random(seed)
        self.latency = random.choice([(0.0001, 0.0002), (0.0003, 0.004)])
        delay = random.choice([(0.0001, 0.003), (0.005, 0.011)])
        settings = StoreSettings(retain_records=random.choice([4, 50_000]))
        self.cluster = Cluster(seed, random.choice([3, 3, 5]), settings=settings, latency=self.latency, delay=delay)
        self.cluster.checks.model = TreeModel(settings.outcomes)

    def run(self) -> dict[str, int]:
        """Run all episodes. Raises Broken."""
        cluster = self.cluster
        cluster.run_until(cluster.settled, 5.0)
        for _ in range(4):
            self._write(list(cluster.nodes), 8)
            episode = self.random.choice([self._opening, self._opening, self._copy, self._copy, self._away])
            episode(*self._split())
            cluster.count(episode.__name__.strip("_"))
            cluster.heal()
            for n in cluster.nodes:
                cluster.nodes[n].disk.latency = self.latency
                if n not in cluster.up:
                    cluster.start(n)
            cluster.run_until(cluster.settled, 10.0)
        cluster.finish()
        return cluster.counts

    def _split(self) -> tuple[list[int], list[int]]:
        """Return a bare majority, and the other nodes."""
        nodes = self.random.sample(list(self.cluster.nodes), len(self.cluster.nodes))
        return nodes[: len(nodes) // 2 + 1], nodes[len(nodes) // 2 + 1 :]

    def _write(self, nodes: list[int], count: int) -> None:
        """Propose operations at these nodes, a few milliseconds apart."""
        for _ in range(count):
            self._propose(self.random.choice(nodes))
            self.cluster.run(self.random.uniform(0.0, 0.02))

    def _propose(self, node: int) -> None:
        cluster, random = self.cluster, self.random
        if cluster.history and random.random() < 0.15:
            old = random.choice(cluster.history[-10:])
            if old.ended is None or old.unknown:  # a client without an answer retries at another node
                cluster.propose(node, Operation.decode(old.operation.encode()))
                return
        path, to = ("/".join(random.choices(NAMES, k=random.choice([1, 1, 2]))) for _ in range(2))
        made = Operation(random.randbytes(16), random.choice(KINDS), path, writer=node, time=len(cluster.history) + 1)
        if made.kind is Kind.PUT:
            made.data = random.randbytes(random.choice([0, 10, 3000]))
        elif made.kind is Kind.RENAME:
            made.to = to
        elif made.kind is Kind.DELETE:
            made.flags = random.choice([Flag.NONE, Flag.RECURSIVE])
        replica = cluster.nodes[node].replica
        made.since = max(1, replica.state.index) if replica is not None else 1
        cluster.propose(node, made)

    def _open_primary(self, members: list[int]) -> None:
        """Run until these nodes have a primary of their own."""
        cluster = self.cluster
        cluster.run_until(lambda: self._is_open(members), 5.0)

    def _is_open(self, members: list[int]) -> bool:
        """Return True if exactly these nodes form a primary that is open on at least one of them."""
        primaries = [self.cluster.replica(n)._primary for n in members if n in self.cluster.up]
        return any(primary.opened and set(primary.members) == set(members) for primary in primaries)

    def _opening(self, some: list[int], others: list[int]) -> None:
        cluster, random = self.cluster, self.random
        usual, early = cluster.delay, random.random() < 0.5
        cluster.partition(set(some), set(others))
        cluster.run(0.4)  # all have noticed the partition
        if early:
            cluster.delay = (0.0001, 0.0002)
            for n in some:
                cluster.nodes[n].disk.latency = (0.0001, 0.0002)
        while not self._is_open(some) and cluster.now < 60.0:
            cluster.run(0.0001)
        if early:  # early, before any disk has the commit index
            cluster.put(some[0], "first")
            cluster.run(random.choice([0.02, 0.06]))
        else:
            self._write(some, random.choice([1, 2, 10]))
            cluster.run(random.choice([0.02, 0.1, 1.5]))
        cluster.delay = random.choice([usual, (0.01, 0.011)])
        lag = some if random.random() < 0.7 else random.sample(list(cluster.nodes), 2)
        for n in lag:
            cluster.nodes[n].disk.latency = SLOW
        cluster.heal()
        until = cluster.now + 1.0
        while not self._is_open(list(cluster.nodes)) and cluster.now < until:
            cluster.run(0.0005)
        cluster.run(random.choice([0.0, 0.001, 0.003, 0.01, 0.03]))
        for n in list(cluster.up):
            disk = cluster.nodes[n].disk
            disk.broken = n in lag  # pending requests of the disk never complete
            cluster.crash(n)
            disk.broken, disk.latency = False, self.latency
        for n in random.choice([list(cluster.nodes), some, [*others, *some[:1]]]):
            cluster.start(n)
        cluster.run(random.choice([0.5, 2.0]))
        cluster.delay = usual

    def _copy(self, some: list[int], others: list[int]) -> None:
        """Replace a disk with an older copy.

        If the marker is also old, only the other members can detect the replacement, and only if they have seen a later
        claim of this member. The episode ensures that they have, because otherwise no promise applies
        (docs/internals/store-protocol.md).
        """
        cluster, random = self.cluster, self.random
        node = some[0]
        cluster.run_until(cluster.settled, 5.0)
        saved, marker = deepcopy(cluster.nodes[node].disk), random.random() < 0.5
        if not marker or random.random() < 0.3:
            self._write(list(cluster.nodes), 5)
            cluster.crash(some[1])
            cluster.start(some[1])
            if not cluster.run_until(cluster.settled, 5.0):
                return
            cluster.run(0.1)  # the others receive all claims
        cluster.partition(set(some), set(others))
        self._open_primary(some)
        self._write(some, random.choice([1, 3, 10]))
        cluster.run(0.1)
        cluster.crash(node)
        disk = cluster.nodes[node].disk
        disk.restore(saved.backup())
        if not marker:
            disk._marker = saved._marker
        cluster.nodes[node].shown = 0  # without other members it cannot detect its age
        cluster.partition({node, *others}, set(some) - {node})
        cluster.start(node)
        cluster.run(0.5)
        self._write([node, *others], 5)
        cluster.run(random.choice([0.1, 1.0]))

    def _away(self, some: list[int], others: list[int]) -> None:
        cluster, random = self.cluster, self.random
        if random.random() < 0.5:
            for n in others:
                cluster.crash(n)
        else:
            cluster.partition(set(some), set(others))
        self._open_primary(some)
        self._write(some, random.choice([5, 30]))
        cluster.run(0.2)


def run(seed: int) -> dict[str, int]:
    """Run a seed. Raises Broken, and any exception of a replica."""
    return Episodes(seed).run()


def main() -> None:
    first, count = int(sys.argv[1]), int(sys.argv[2])
    totals: dict[str, int] = {}
    for seed in range(first, first + count):
        try:
            for what, times in run(seed).items():
                totals[what] = totals.get(what, 0) + times
        except Exception as error:
            print(f"seed {seed}: {type(error).__name__}: {str(error)[:700]}", flush=True)
    print(dict(sorted(totals.items())))


if __name__ == "__main__":
    main()
