"""Runs random faults and writes from one seed: `python -m tests.cfs.swarm [first] [count] [profile]`.

The profile determines the faults and the promises that are checked:

    majority   no narrow epochs, so every check is strict
    disks      like majority, with lost, damaged, full and slow disks, never more than a minority at once
    narrow     half of the nodes may be quorate, and an operator may force a minority; at the end, acknowledged writes
               are in the tree or quarantined
    members    the nodelist changes
    window     like majority, but outcomes are dropped soon, and clients retry at any time
    hangs      like majority, with disks that hang for a while, and nodes that soon fall behind
    recovered  like narrow, and an operator sometimes recovers a copy, also on both sides of a split
    witness    half of the nodes continue with an arbiter's vote, which keeps a record; every check is strict
    replaced   like witness, with disks that are replaced while their node is down; at the end, the newest writes may be
               lost, but then the store stays closed
    foreign    like witness, with two nodes and an arbiter that keeps no record
"""

from __future__ import annotations

import sys
import traceback
from random import Random

from cfs import turns
from cfs.events import StoreSettings
from cfs.log import durability
from cfs.replication import readiness
from cfs.tree.operations import Kind, Operation
from tests.cfs.arbitrated import ArbitratedCluster
from tests.cfs.checks import Broken
from tests.cfs.cluster import Cluster
from transport.errors import Refused

WINDOW = 24  # outcomes kept in `window`: a few seconds' writes
PROFILES = ("majority", "disks", "narrow", "members", "window", "hangs", "recovered", "witness", "replaced", "foreign")
NARROW = ("narrow", "recovered")
CLOSED = ("clusterctl recover", "lost or damaged", "too few usable stores")  # reasons that only an operator can end
ARBITRATED = ("witness", "replaced", "foreign")


class Swarm:
    """One run with a given seed and profile."""

    def __init__(self, seed: int, profile: str, seconds: float = 6.0) -> None:
        self.random = Random(seed * 7 + PROFILES.index(profile))
        self.profile = profile
        self.seconds = seconds
        size = self.random.choice([1, 2, 3, 3, 3, 4, 5, 5] if profile not in NARROW else [2, 2, 3, 4, 4, 5])
        if profile in ("disks", "members", "hangs"):
            size = max(3, size)
        latency = self.random.choice([(0.0003, 0.004), (0.001, 0.02), (0.0, 0.0005), (0.0, 0.15)])
        delay = self.random.choice([(0.0001, 0.003), (0.0001, 0.003), (0.0, 0.03)])
        self.fault_rate = self.random.choice([0.03, 0.06, 0.12])
        self.burst = self.random.choice([1, 1, 3])
        votes = dict.fromkeys(range(1, size + 1), 1)
        if self.random.random() < 0.2:
            votes[self.random.randint(1, size)] = 2
        self.forced: set[frozenset[int]] = set()
        if profile in ARBITRATED:
            count = 2 if profile == "foreign" else self.random.choice([2, 2, 4])
            foreign = profile == "foreign"
            self.cluster: Cluster = ArbitratedCluster(seed, count, foreign=foreign, latency=latency, delay=delay)
        else:
            self.cluster = Cluster(
                seed,
                votes,
                strict=profile not in NARROW,
                settings=StoreSettings(outcomes=WINDOW) if profile == "window" else None,
                latency=latency,
                delay=delay,
                quorate=self._quorate,
            )
        self.token = 0
        self.paths = [f"f{n}" for n in range(12)]
        self.harmed: int | None = None  # the node with a damaged disk that is not resynced yet
        self.rolled_back = False  # a rollback within an epoch is known only in the memory of other members
        self.knowing: set[int] = set()  # these members, which stay connected to that node

    def _quorate(self, part: frozenset[int]) -> bool:
        cluster = self.cluster
        votes = cluster.votes
        have, total = sum(votes.get(n, 0) for n in part), sum(votes.values())
        if 2 * have > total:
            return self.profile != "members" or self._data_majority(part)
        if self.profile not in NARROW:
            return False
        lowest = min(votes) in part
        return (2 * have == total and lowest) or part in self.forced

    def _data_majority(self, part: frozenset[int]) -> bool:
        """Return True if this part has a majority of the data holders' votes.

        New nodes have votes before they have data. Two of them could make a minority of the data holders quorate, and
        its primary would be narrow.
        """
        sets = [cluster.log.voter_sets(cluster.committed)[0] for cluster in map(self.cluster.replica, self.cluster.up)]
        newest = max(sets, key=lambda one: one.version)
        return 2 * sum(newest.votes.get(n, 0) for n in part) > sum(newest.votes.values())

    def run(self) -> dict[str, int]:
        cluster, random = self.cluster, self.random
        cluster.run_until(cluster.settled, 5.0)
        end = cluster.now + self.seconds
        while cluster.now < end:
            for _ in range(random.randint(1, self.burst)):
                self._write()
            if random.random() < self.fault_rate:
                self._cause_fault()
            while random.random() < self.fault_rate * 2:  # and another one while the first is being handled
                cluster.run(random.uniform(0.0, 0.03))
                self._cause_fault()
            cluster.run(random.uniform(0.001, 0.04))
        if self.profile == "recovered":
            self._resolve_alarm()
        if self.profile == "replaced" and self._needs_operator():
            cluster.count("operator needed")
            return cluster.counts
        cluster.finish()
        return cluster.counts

    def _needs_operator(self) -> bool:
        """Start all nodes, and return True if the newest writes are lost, so that nothing opens by itself."""
        cluster = self.cluster
        cluster.heal()
        for n, node in cluster.nodes.items():
            node.disk.hung = False
            if node.replica is None:
                cluster.start(n)
            else:
                cluster._arm(node)
        assert isinstance(cluster, ArbitratedCluster)
        cluster.arbiter.down, cluster.arbiter.cut = False, set()
        if cluster.run_until(cluster.settled, 10.0):
            return False
        reasons = [cluster.replica(n).status().reason for n in cluster.nodes]
        return all(any(text in reason for text in CLOSED) for reason in reasons)

    def _write(self) -> None:
        cluster, random = self.cluster, self.random
        node = random.choice(list(cluster.nodes))
        roll = random.random()
        if roll < 0.7:
            size = random.choice([1, 10, 100, 3000, 20000])
            cluster.put(node, random.choice(self.paths), random.randbytes(size))
        elif roll < 0.8:
            path = random.choice(self.paths)
            entry = cluster.replica(node).state.get(path) if node in cluster.up else None
            cluster.put(node, path, b"cas", condition=entry.revision if entry else 0)
        elif roll < 0.9:
            self.token += 1
            cluster.barrier(node, self.token)
        elif cluster.history:
            self._retry(node)

    def _retry(self, node: int) -> None:
        """Retry an operation under the same id, possibly at another node."""
        cluster, random = self.cluster, self.random
        last = random.choice(cluster.history if self.profile == "window" else cluster.history[-20:])
        if last.ended is not None and (last.unknown or self.profile == "window"):
            old = last.operation
            again = Operation(old.id, Kind.PUT, old.path, old.data, condition=old.condition, writer=old.writer)
            again.time, again.since = old.time, old.since
            cluster.propose(node, again)

    def _cause_fault(self) -> None:
        cluster, random = self.cluster, self.random
        kinds = ["partition"] * 3 + ["heal"] * 3 + ["crash"] * 3 + ["start"] * 5 + ["power"]
        more = {"disks": ["disk"] * 4, "hangs": ["disk"] * 4, "narrow": ["force"] * 2, "members": ["members"] * 2}
        more["recovered"] = ["force"] * 2 + ["recover"] * 3
        more |= dict.fromkeys(ARBITRATED, ["arbiter"] * 4)
        kinds += more.get(self.profile, [])
        kind = random.choice(kinds)
        nodes = list(cluster.nodes)
        if self.rolled_back and self.harmed is not None and kind in ("crash", "power"):
            kind = "disk"
        match kind:
            case "partition":
                cut = {n: random.randrange(random.choice([2, 2, 3])) for n in nodes}
                if self.harmed is not None and self._is_undetected(self.harmed):
                    cut |= dict.fromkeys(self.knowing, cut[self.harmed])
                cluster.partition(*({n for n in nodes if cut[n] == part} for part in set(cut.values())))
            case "heal":
                cluster.heal()
            case "crash" if cluster.up:
                cluster.crash(random.choice(cluster.up))
            case "start":
                for n in nodes:
                    if n not in cluster.up and random.random() < 0.7:
                        cluster.start(n)
            case "power":
                for n in cluster.up:
                    cluster.crash(n)
                for n in nodes:
                    if random.random() < 0.8:
                        cluster.start(n)
            case "force" if len(nodes) > 1:
                self.forced = {frozenset(part) for part in cluster.parts if random.random() < 0.4}
                for n in cluster.up:
                    ring = cluster.nodes[n].ring
                    if ring is not None:
                        verdict = self._quorate(frozenset(ring.members))
                        cluster._call(cluster.nodes[n], lambda r, v=verdict: r.set_quorate(v, cluster.now))
            case "recover" if cluster.up:
                self._recover(random.choice(cluster.up))
            case "disk":
                self._damage_disk()
            case "members":
                self._change_members()
            case "arbiter" if isinstance(cluster, ArbitratedCluster):
                cluster.arbiter.down = random.random() < 0.2
                cluster.arbiter.cut = {n for n in nodes if random.random() < 0.2}
                for node in cluster.nodes.values():
                    node.disk.hung = random.random() < 0.1
                    if node.replica is not None:
                        cluster._arm(node)
                    elif self.profile == "replaced" and random.random() < 0.3:
                        node.disk.lose()
                        node.shown = 0
                        cluster.count("disks lost")
        cluster.count(kind)

    def _recover(self, n: int) -> bool:
        """Recover this node's copy, if the node allows it, and form a new ring."""
        cluster, node = self.cluster, self.cluster.nodes[n]
        if node.ring is None:
            return False
        try:
            cluster._call(node, lambda r: r.request_recovery(cluster.now))
        except Refused:
            return False
        cluster._break(node.ring)
        cluster._reform()
        cluster.count("recovered")
        return True

    def _resolve_alarm(self) -> None:
        """Recover a copy if all nodes are up and two recovered histories have met."""
        cluster = self.cluster
        cluster.heal()
        for n in cluster.nodes:
            if n not in cluster.up:
                cluster.start(n)
        cluster.run_until(lambda: cluster.settled() or self._has_alarm(), 10.0)
        while self._has_alarm():
            cluster.count("alarms")
            self._recover(self.random.choice(cluster.up))
            cluster.run(2.0)

    def _has_alarm(self) -> bool:
        return any(self.cluster.replica(n).status().alarm for n in self.cluster.up)

    def _is_undetected(self, harmed: int) -> bool:
        """Return True if a node does not know yet that its disk was rolled back.

        If all members that know this were absent, the node would count, and a primary could open without some
        acknowledged writes. No promise covers that case (docs/internals/store-protocol.md).
        """
        replica = self.cluster.nodes[harmed].replica
        return self.rolled_back and (replica is None or replica.status().state != "damaged")

    def _damage_disk(self) -> None:
        """Lose, damage, fill, block or repair a disk. Only one node at a time is affected."""
        cluster, random = self.cluster, self.random
        if self.harmed is not None:
            node = cluster.nodes[self.harmed]
            node.disk.full = node.disk.broken = node.disk.hung = False
            if node.replica is not None:
                cluster._arm(node)
            if self.harmed in cluster.up and cluster.replica(self.harmed).status().state == "synced":
                self.harmed, self.rolled_back = None, False
            return
        n = random.choice(list(cluster.nodes))
        disk = cluster.nodes[n].disk
        self.harmed = n
        match "hang" if self.profile == "hangs" else random.choice(["lose", "rot", "full", "broken", "old"]):
            case "hang":
                disk.hung = True
            case "lose":
                cluster.crash(n)
                disk.lose()
                cluster.nodes[n].shown = 0
            case "rot":
                cluster.crash(n)
                if disk._store is not None and disk._store.log:
                    disk.rot(random.randint(disk._store.first.index + 1, disk._store.end_index()))
            case "full":
                disk.full = True
            case "broken":
                disk.broken = True
            case "old":
                self.rolled_back = True
                saved = disk.backup()
                self.knowing = next(set(part) for part in cluster.parts if n in part) & set(cluster.up)
                cluster.run(random.uniform(0.05, 0.5))
                cluster.crash(n)
                disk.restore(saved)
                cluster.nodes[n].shown = 0  # without other members it cannot detect its age

    def _change_members(self) -> None:
        """Add a node or change a node's votes, in the configuration of all nodes."""
        cluster, random = self.cluster, self.random
        kind = random.choice(["add", "vote"])
        if kind == "add" and len(cluster.nodes) < 7:
            cluster.add(max(cluster.nodes) + 1)
        elif kind == "vote":
            n = random.choice(list(cluster.votes))
            cluster.votes[n] = random.choice([1, 2])
            cluster.reload_nodes()


def run(seed: int, profile: str, seconds: float = 6.0) -> dict[str, int]:
    """Run a seed. Raises Broken, and any exception of a replica."""
    usual = turns.ENTRIES, turns.VISITED, turns.APPLIED, durability.STALL_TIMEOUT, readiness.MAX_UNWRITTEN
    size = Random(seed).choice([1, 2, 5, 1000])  # small turns for small trees
    turns.ENTRIES, turns.VISITED, turns.APPLIED = size, 4 * size, max(1, size // 2)
    if profile == "hangs":
        durability.STALL_TIMEOUT, readiness.MAX_UNWRITTEN = 0.3, 3
    try:
        return Swarm(seed, profile, seconds).run()
    finally:
        turns.ENTRIES, turns.VISITED, turns.APPLIED, durability.STALL_TIMEOUT, readiness.MAX_UNWRITTEN = usual


def main() -> None:
    first, count = int(sys.argv[1]), int(sys.argv[2])
    profiles = sys.argv[3:] or PROFILES
    totals: dict[str, int] = {}
    failed = 0
    for seed in range(first, first + count):
        for profile in profiles:
            try:
                for what, times in run(seed, profile).items():
                    totals[what] = totals.get(what, 0) + times
            except Broken as error:
                failed += 1
                print(f"seed {seed} {profile}: {str(error)[:700]}", flush=True)
            except Exception:
                failed += 1
                print(f"seed {seed} {profile}:", traceback.format_exc()[-300:], flush=True)
    print(f"{failed} failed;", dict(sorted(totals.items())))


if __name__ == "__main__":
    main()
