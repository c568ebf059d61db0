"""Runs the handlers of nodes in memory on the event loop of a test."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, cast

from clusterd.node.events import GroupRoom, NodeEvent
from clusterd.server.handlers.node_handlers import NodeHandlers
from tests.clusterd.memory import MemoryCluster
from tests.clusterd.server.handlers.views import DaemonStub
from transport.groups import GroupChange, GroupMessage

G = b"group"


class Driven(list[NodeEvent]):
    """A node in memory with its handlers, driver and list of events, connected as in the daemon.

    observer: receives each event after the handlers.
    """

    def __init__(self, memory: MemoryCluster, number: int) -> None:
        super().__init__()
        self._memory, self._number = memory, number
        self._telling = False
        self.after_events = asyncio.get_running_loop().call_soon
        self.observer: Callable[[NodeEvent], None] = lambda event: None
        host = memory.hosts[number]
        host.events = self
        self.backend = NodeHandlers(
            asyncio.get_running_loop(), host.node, cast(Any, self), cast(Any, None), cast(Any, DaemonStub())
        )

    def call_core(self, method: Callable[..., Any], *arguments: Any) -> Any:
        try:
            return method(*arguments, self._memory.now)
        finally:
            if not self._telling:
                self._memory.process_output(self._number)

    def append(self, event: NodeEvent) -> None:
        self._telling = True
        here = self.backend.processes
        if isinstance(event, GroupMessage):
            here.on_message(event)
        elif isinstance(event, GroupChange):
            here.on_change(event)
        elif isinstance(event, GroupRoom):
            self.backend.group_senders.on_room()
        self.observer(event)
        self._telling = False


class World:
    """Nodes in memory on one ring. Time passes only in `run`."""

    def __init__(self, nodes: int = 3, settled: bool = True) -> None:
        self.memory = MemoryCluster(nodes)
        self.driven = {n: Driven(self.memory, n) for n in self.memory.hosts}
        self.backends = {n: driven.backend for n, driven in self.driven.items()}
        self.groups = {n: backend.processes for n, backend in self.backends.items()}
        self.senders = {n: backend.group_senders for n, backend in self.backends.items()}
        if settled:
            self.memory.run(2.0)

    async def run(self, seconds: float = 0.05) -> None:
        """Let time pass: requests reach the nodes, and ordered events come back."""
        for _ in range(20):
            await turns()
            self.memory.run(seconds / 20)
        await turns()

    async def join(self, node: int, pid: int) -> list[Any]:
        events: list[Any] = []
        self.groups[node].join_group(G, pid, events.append)
        await self.run()
        return events


class Direct:
    """A member that records each event."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.events: list[GroupChange | GroupMessage] = []
        self.on_change = self.on_message = self.events.append


async def turns(count: int = 10) -> None:
    """Let the event loop run for a few iterations."""
    for _ in range(count):
        await asyncio.sleep(0)


def message_data(events: list[Any]) -> list[bytes]:
    return [data for event in events for _, _, data in event["messages"]]


def changed_members(events: list[Any], how: str) -> list[tuple[int, int, str]]:
    return [row for event in events if event["change"] for row in event["change"][how]]
