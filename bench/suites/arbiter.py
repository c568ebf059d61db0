"""Measures how long a cluster of two nodes and an arbiter is interrupted when a node or their connection fails.

The nodes are simulated hosts (tests/harness/hosts.py), because a node that has lost power sends nothing more, not even
the kernel's last packets for its connections. The arbiters are corosync-qnetd and clusterd-qnetd.
"""

from __future__ import annotations

import random
import shutil
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Protocol

from bench import place
from bench.arguments import Options
from bench.contest import Figures
from bench.place import Trouble
from bench.report import Report
from bench.summary import OURS
from tests.harness import corosync_peers
from tests.harness.arbitrated import Writer, create_cluster, set_up_arbiter, wait_complete
from tests.harness.corosync_peers import CorosyncCluster, Watcher, start_arbiter, start_qnetd
from tests.harness.hosts import NamespaceHost, hosts

_LIMIT = 90.0  # seconds
_LANES = 5  # parallel clusters of corosync


class Pair(Protocol):
    """Two nodes that use an arbiter. heartbeat: the seconds between two messages to it."""

    name: str
    heartbeat: float
    hosts: list[NamespaceHost]

    def watch(self) -> None:
        """Start watching whether the nodes can act."""

    def acts_since(self, fault: float) -> float | None:
        """Return the time at which one node could act alone after the fault, or None. Times are of time.monotonic()."""

    def repair(self, host: NamespaceHost) -> None:
        """Start the node's programs if the host has lost power, and wait until the cluster is complete."""


class CorosyncPair:
    """Two corosync nodes. One acts alone as soon as a client is notified that it is quorate."""

    name, heartbeat = "corosync", 8.0

    def __init__(self, cluster: CorosyncCluster) -> None:
        self._cluster, self.hosts = cluster, cluster.hosts
        self._watchers: list[Watcher] = []

    def watch(self) -> None:
        self._watchers = [Watcher(host) for host in self.hosts]

    def acts_since(self, fault: float) -> float | None:
        verdicts = [watcher.first(1, fault) for watcher in self._watchers]
        return min((one.at for one in verdicts if one), default=None)

    def repair(self, host: NamespaceHost) -> None:
        for watcher in self._watchers:
            watcher.close()
        if not host.pid:
            host.restart()
            self._cluster.start(host)
        self._cluster.wait_whole()


class ClusterdPair:
    """Two nodes of clusterd. One acts alone as soon as it acknowledges a write that began after the fault."""

    name, heartbeat = OURS, 1.0

    def __init__(self, nodes: list[NamespaceHost]) -> None:
        self.hosts = nodes
        self._writers: list[Writer] = []

    def watch(self) -> None:
        self._writers = [Writer(host) for host in self.hosts]

    def acts_since(self, fault: float) -> float | None:
        return min((at for writer in self._writers if (at := writer.first_since(fault))), default=None)

    def repair(self, host: NamespaceHost) -> None:
        for writer in self._writers:
            writer.close()
        if not host.pid:
            host.power_on()
        wait_complete(self.hosts)


def _split(pair: Pair, _: NamespaceHost) -> None:
    one, other = pair.hosts
    one.ignore(other)
    other.ignore(one)


FAULTS: dict[str, Callable[[Pair, NamespaceHost], None]] = {
    "a node loses power": lambda _, host: host.power_off(),
    "the nodes lose each other": _split,
}


def run(options: Options, report: Report) -> None:
    """Run all faults. The pairs of a peer share the runs and fail at the same time, because they mostly wait."""
    found = Figures(report, "arbiter")
    with _pairs(options) as pairs, ThreadPoolExecutor(len(pairs)) as pool:
        for case, strike in FAULTS.items():
            with report.doing(case):
                turns = {pair: _turns(pairs, pair, options.runs) for pair in pairs}
                running = {pair: pool.submit(_measure, pair, strike, own) for pair, own in turns.items()}
                for pair, result in running.items():
                    for turn, seconds in result.result().items():
                        found.value(case, pair.name, "interruption", "s", turn, seconds)
    found.print_table(
        "Two nodes and an arbiter: time until the remaining node can act",
        "From the fault until clusterd acknowledges a write, or until a client of corosync is notified that its node "
        "is quorate. Default timeouts.",
    )


def _turns(pairs: list[Pair], pair: Pair, runs: int) -> range:
    """Return this pair's share of the runs."""
    same = [one for one in pairs if one.name == pair.name]
    return range(same.index(pair) + 1, runs + 1, len(same))


def _measure(pair: Pair, strike: Callable[[Pair, NamespaceHost], None], turns: range) -> dict[int, float]:
    """Run a fault several times. Return the seconds until one node could act alone. Raises Trouble."""
    took = {}
    for turn in turns:
        pair.watch()
        time.sleep(random.uniform(0, pair.heartbeat))  # the fault does not wait for a heartbeat
        victim, began = pair.hosts[turn % 2], time.monotonic()
        strike(pair, victim)
        fault = time.monotonic()
        while (acted := pair.acts_since(fault)) is None:
            if time.monotonic() > fault + _LIMIT:
                raise Trouble(f"{pair.name}: no node could act alone within {_LIMIT:g} s")
            time.sleep(0.01)
        took[turn] = acted - began
        for host in pair.hosts:
            if host.pid:
                host.ignore()
        pair.repair(victim)
    return took


@contextmanager
def _pairs(options: Options) -> Iterator[list[Pair]]:
    """Start all pairs and their arbiters. Raises Trouble."""
    peer = not corosync_peers.missing() and (options.peers is None or CorosyncPair.name in options.peers)
    lanes = min(_LANES, options.runs) if peer else 0
    directory = place.directory(options.directory)
    names = ["arbiter", "one", "two", "qnetd", *(f"lane{lane}{side}" for lane in range(lanes) for side in "ab")]
    try:
        with hosts(directory, names) as (arbiter, one, two, qnetd, *nodes):
            for host in (arbiter, one, two):
                host.environment = {"PYTHONPATH": str(options.code)} if options.code else {}
            start_arbiter(arbiter)
            create_cluster("bench", [one, two])
            set_up_arbiter(one, arbiter)
            pairs: list[Pair] = [ClusterdPair([one, two])]
            authority = start_qnetd(qnetd) if lanes else None
            for lane in range(lanes):
                assert authority is not None
                cluster = CorosyncCluster(f"lane{lane}", nodes[2 * lane : 2 * lane + 2], qnetd.address())
                cluster.set_up(authority)
                cluster.start()
                pairs.append(CorosyncPair(cluster))
            for pair in pairs:
                pair.repair(pair.hosts[0])
            yield pairs
    finally:
        shutil.rmtree(directory, ignore_errors=True)
