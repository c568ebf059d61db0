"""Shuts the whole cluster down in the middle of a run's faults, as `clusterctl shutdown` does, and boots it again.

Hosts boot at different times, some while others are still shutting down. The usual checkers judge the result.
"""

from __future__ import annotations

from clusterd.node.events import PowerOff
from clusterd.node.node import Node
from tests.sim.cluster import Cluster
from tests.sim.host import SimulatedHost
from tests.sim.plan import SHUTDOWN_WITHIN

DOWN = (0.05, 0.3, 0.3, 1.0)  # seconds for which a host stays off
STEP = 0.02  # seconds between two looks at a host


class ClusterShutdown:
    """Requests a shutdown at the plan's `shutdown_at`, on any node whose daemon answers."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._clock = cluster.clock
        self._random = cluster.plan.random("shutdown at work")

    def schedule(self) -> None:
        if self._cluster.plan.shutdown_at:
            self._clock.at(self._cluster.plan.shutdown_at, self._request)
            for host in self._cluster.hosts.values():
                host.listeners.append(self._on_event)

    def _request(self) -> None:
        if hosts := [host for host in self._cluster.hosts.values() if host.can_connect()]:
            host, seconds = self._random.choice(hosts), self._random.uniform(SHUTDOWN_WITHIN / 3, SHUTDOWN_WITHIN)
            self._cluster.log(f"a shutdown within {seconds:.1f} s is requested at node {host.me}")
            host.do(lambda node: node.shut_down(seconds, host.now()))

    def _on_event(self, host: SimulatedHost, node: Node, event: object) -> None:
        if isinstance(event, PowerOff) and node.shutdown.is_active:
            host.did["shut down"] += 1
            self._clock.after(self._random.choice(DOWN), self._boot, host, host.process_number)

    def _boot(self, host: SimulatedHost, number: int) -> None:
        if host.process_number != number or host.has_restored_process:
            return
        if host.up:
            self._clock.after(STEP, self._boot, host, number)
        elif self._cluster.administrator.may_start(host.me):
            host.start()
