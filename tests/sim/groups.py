"""Simulates local processes in closed process groups that join, send, leave and die at random."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random
from typing import Protocol

from clusterd.node.node import Node
from quorum.events import Verdict
from tests.sim.checkers.groups import GroupTrace, Passed, Received, Ring, Sent, ViewChanged
from tests.sim.clock import Clock
from transport.errors import Refused
from transport.events import ConfigurationChange
from transport.groups import GroupChange, GroupMessage, Reason
from transport.ids import NO_RING, NodeId

GROUPS = (b"alpha", b"beta", b"gamma")
PIDS = (100, 101, 102)  # few, and reused after a restart, as after a boot
SIZES = (10, 100, 100, 3000)
RATE = 12.0  # actions per second in the whole cluster


class Place(Protocol):
    """A host with local processes."""

    process_number: int

    def now(self) -> float: ...
    def can_connect(self) -> bool: ...
    def do(self, action: Callable[[Node], None]) -> None: ...


class Processes:
    """Local processes that act at RATE times `pace` between `start` and `stop`. Hosts pass them the events of their
    nodes."""

    def __init__(self, clock: Clock, random: Random, hosts: Mapping[NodeId, Place], pace: float = 1.0) -> None:
        self._clock = clock
        self._random = random
        self._hosts = hosts
        self._lives: dict[tuple[NodeId, int], GroupTrace] = {}
        self._rate = RATE * pace
        self.requests = 0  # number of joins, messages and leaves
        self._stopped = False

    @property
    def lives(self) -> list[GroupTrace]:
        return list(self._lives.values())

    def start(self, at: float) -> None:
        self._clock.at(at, self._next)

    def stop(self) -> None:
        self._stopped = True

    def _next(self) -> None:
        if self._stopped:
            return
        reachable = [node for node in self._hosts if self._hosts[node].can_connect()]
        if reachable:
            self._act(self._random.choice(reachable))
        self._clock.after(self._random.expovariate(self._rate), self._next)

    def _life(self, node: NodeId) -> GroupTrace:
        number = self._hosts[node].process_number
        return self._lives.setdefault((node, number), GroupTrace(node, number))

    def _act(self, node: NodeId) -> None:
        life, random = self._life(node), self._random
        inside = sorted(life.members)
        free = [(group, pid) for group in GROUPS for pid in PIDS if (group, pid) not in life.members]
        what = random.choices(("join", "send", "leave", "die"), (2 if free else 0, 9, 0.5, 0.5))[0]
        if not inside:
            what = "join"
        group, pid = random.choice(free if what == "join" else inside)
        self.request(node, what, group, pid, random.choice(SIZES))

    def request(self, node: NodeId, what: str, group: bytes, pid: int, size: int = 0) -> None:
        """Let a local process `join`, `send` a message of at least `size` bytes, `leave` or `die`."""
        life = self._life(node)
        self.requests += 1
        payload = b"%d:" % self.requests
        payload = payload.ljust(size, b".")
        host = self._hosts[node]

        def action(running: Node) -> None:
            groups = running.groups
            try:
                if what == "join":
                    groups.join(group, pid)
                    life.members.add((group, pid))
                    life.joins.add((group, pid))
                elif what == "send":
                    groups.multicast(group, pid, payload)
                    life.events.append(Sent(self._clock.now, group, pid, payload))
                else:
                    groups.leave(group, pid, Reason.PROCDOWN if what == "die" else Reason.LEAVE)
                    life.members.discard((group, pid))
            except Refused:
                return
            if what == "send":
                running.send_group_messages(self.requests % 2 == 0, host.now())
            else:
                running.pump(host.now())

        host.do(action)

    # -- callbacks of the hosts ------------------------------------------------------------------------------

    def on_event(self, node: NodeId, event: object) -> None:
        """Record an event of the node on this host if it concerns groups or their order."""
        now = self._clock.now
        match event:
            case ConfigurationChange() if event.regular:
                self._life(node).events.append(Ring(now, event.ring_id, event.transitional_members, event.members))
            case Verdict() if event.ring_id != NO_RING and event.ring_active:
                self._life(node).events.append(Passed(now, event.ring_id))
            case GroupChange():
                self._life(node).events.append(ViewChanged(now, event))
            case GroupMessage():
                self._life(node).events.append(Received(now, event.group, event.sender, bytes(event.payload)))
            case _:
                pass

    def on_restore(self, node: NodeId, number: int, made: float) -> None:
        """Record that this process continues from a memory snapshot made at `made`."""
        self._lives.setdefault((node, number), GroupTrace(node, number)).pasts.append((made, self._clock.now))

    def on_daemon_end(self, node: NodeId) -> None:
        """Record that the daemon on this host has ended, and its local members have lost it."""
        self._life(node).ended = True
