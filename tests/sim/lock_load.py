"""Simulates local processes that take leases and return them, die with them, or lose them.

Other processes create directories in `priv/lock` and leave them behind.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import TYPE_CHECKING

from cfs.tree import leases
from cfs.tree.locks import LOCK_DIRECTORY, is_lock
from cfs.tree.operations import ID_BYTES, Flag, Kind, Operation, TreeChange
from clusterd.node.events import LeaseUpdate
from clusterd.node.node import Node
from tests.sim.checkers import locks
from tests.sim.checkers.locks import LeaseRequest, LockExpiry
from tests.sim.clock import Clock
from tests.sim.history import Violation
from tests.sim.plan import Plan
from tests.sim.workload import Workload
from transport.errors import Refused
from transport.ids import NodeId

if TYPE_CHECKING:
    from tests.sim.host import SimulatedHost

LIFE = 1.5  # seconds until a lock expires, instead of the 120 of cfs/tree/locks.py; a run has some twenty
RATE = 4.0  # requests per second
HELD = 0.1  # average seconds for which a lease is held, usually
LONG = 2.0  # upper limit of the longer ones
NAMES = ("a", "a", "b")


class LockLoad:
    """Sends requests until `stop`. Hosts pass it the events of their nodes."""

    def __init__(
        self, plan: Plan, clock: Clock, random: Random, hosts: Mapping[NodeId, SimulatedHost], workload: Workload
    ) -> None:
        self._plan = plan
        self._clock = clock
        self._random = random
        self._hosts = hosts
        self._workload = workload
        self._numbers = 0
        self._requests: dict[int, LeaseRequest] = {}
        self._kept: set[int] = set()  # requests that only `release` ends
        self._stopped = not plan.locks
        self.one_history = plan.exclusive and not (
            plan.settings.may_be_narrow
            or plan.settings.quorum.last_man_standing  # a returning node has a vote before its store has one
            or plan.settings.durability == "memory"
            or any(fault.kind in ("rollback", "snapshot") for fault in plan.faults)
        )
        self.leases = locks.Leases(plan.exclusive, self.one_history, self._is_confirmed)
        self.expiry = LockExpiry(LIFE)

    def start(self, at: float) -> None:
        if self._plan.locks:
            self._clock.at(at, self._next)

    def stop(self) -> None:
        self._stopped = True

    def _next(self) -> None:
        if self._stopped:
            return
        running = [node for node, host in self._hosts.items() if host.can_connect() and host.process is not None]
        running = [node for node in running if not self._is_local(node)]
        if running:
            node = self._random.choice(running)
            if self._random.random() < 0.3:
                self._change_lock(node)
            else:
                self._request_lease(node)
        self._clock.after(self._random.expovariate(RATE * self._plan.pace), self._next)

    def _is_local(self, node: NodeId) -> bool:
        process = self._hosts[node].process
        return process is not None and process.alone

    def _change_lock(self, node: NodeId) -> None:
        """Create a lock, or renew it if it exists."""
        made = Operation(self._random.randbytes(ID_BYTES), Kind.MKDIR, f"{LOCK_DIRECTORY}/{self._random.randrange(3)}")
        if self._random.random() < 0.5:
            made.kind = Kind.SET_TIME
        else:
            made.flags = Flag.PARENTS
        self._workload.send("renew" if made.kind is Kind.SET_TIME else "parents", made, node)

    def keep(self, node: NodeId, name: str) -> LeaseRequest:
        """Request a lease on this node, and hold it until `release`."""
        self._kept.add(self._numbers + 1)
        return self._send(node, name, wait=False)

    def _request_lease(self, node: NodeId) -> None:
        request = self._send(node, self._random.choice(NAMES), wait=self._random.random() < 0.8)
        if self._random.random() < 0.1:  # it may be gone before it gets the lease
            self._clock.after(self._random.uniform(0.0, 0.3), self.release, request)

    def _send(self, node: NodeId, name: str, wait: bool) -> LeaseRequest:
        self._numbers += 1
        number, host = self._numbers, self._hosts[node]
        request = LeaseRequest(node, host.process_number, number, name)

        def send_request(running: Node) -> None:
            self._requests[number] = request
            try:
                running.request_lease(number, request.name, "simulated", wait, host.now())
            except Refused:
                request.over = True

        host.do(send_request)
        return request

    def release(self, request: LeaseRequest) -> None:
        host = self._hosts[request.node]
        if request.over or host.process_number != request.process or not host.up:
            return
        request.over = True
        host.do(lambda running: running.release_lease(request.number, host.now()))

    def _is_confirmed(self, request: LeaseRequest) -> bool:
        """Return True if the daemon would confirm the lease at this moment."""
        host = self._hosts[request.node]
        if host.node is None or host.paused:
            return False
        host.node.quorate(host.now())  # applies the verdict's lease, as every input does (Q4)
        return request.number in host.node.parts.housekeeping.leases._requests

    # -- events of the hosts ---------------------------------------------------------------------------------

    def on_lease_event(self, event: LeaseUpdate) -> None:
        request = self._requests[event.number]
        if request.over:
            return
        if event.before is None:
            request.over = True
        elif event.before == 0:
            request.token = event.token
            self.leases.on_granted(self._clock.now, request)
            if request.number in self._kept:
                return
            held = self._random.expovariate(1 / HELD)
            if (
                self._random.random() < 0.2 and not self._stopped
            ):  # longer than the others need to continue without the node
                held = self._random.uniform(0.5, LONG)
            self._clock.after(held, self.release, request)

    def on_tree_change(self, change: TreeChange) -> None:
        if self.one_history and is_lock(change.path):
            self.expiry.on_change(self._clock.now, change)

    def on_process_end(self, node: NodeId) -> None:
        """End all leases of a daemon that is gone. The processes that held them notice this."""
        for request in self._requests.values():
            if request.node == node:
                request.over = True

    # -- at the end ------------------------------------------------------------------------------------------

    def check_end(self, listed: tuple[NodeId, ...]) -> None:
        """Check that no lease or lock is left after a quiet period. Raises Violation."""
        if not self._plan.locks:
            return
        left: list[tuple[NodeId, str]] = []
        for node in listed:
            running = self._hosts[node].node
            if running is None:
                raise Violation(self._clock.now, "K3", f"node {node} is not running")
            for directory in (leases.DIRECTORY, LOCK_DIRECTORY):
                if running.replica.state.get(directory) is not None:
                    left += [(node, entry.path) for entry in running.replica.state.ls(directory)]
        requests = [request for request in self._requests.values() if request.node in listed]
        locks.check_end(self._clock.now, requests, left)
