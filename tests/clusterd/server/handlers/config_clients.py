"""Local clients that change the configuration of a cluster in memory."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar, cast

from cfs.events import Outcome, ReadFailed, ReadReady, StatusChanged
from clusterd.paths import CONFIGURATION
from clusterd.reconfig.agreement import ChangeConcluded
from clusterd.reconfig.events import TrialEnded
from clusterd.server.handlers.node_handlers import NodeHandlers
from tests.clusterd.memory import MemoryCluster, config_text
from tests.clusterd.server.handlers.views import DaemonStub, views_of

SECOND, THIRD = config_text(3, version=2), config_text(3, version=3)
SLOWER = config_text(3, version=2, totem=" token: 700\n")
NEW = f"{CONFIGURATION}.new"
Answer = TypeVar("Answer")


class Socket(DaemonStub):
    """Local clients of one node in memory, wired to its events as in the daemon."""

    version = "0.1.0"
    local = False
    config_name = "corosync.conf"

    def __init__(self, memory: MemoryCluster, number: int) -> None:
        self._memory, self._number = memory, number
        self.node = memory.hosts[number].node
        self.views = views_of(memory, self.node)
        loop = asyncio.get_running_loop()
        self.backend = NodeHandlers(loop, self.node, cast(Any, self), self.views, cast(Any, self))
        self.told: list[tuple[str, ...]] = []
        self.written: list[int] = []
        self.between: Callable[[], None] = lambda: None  # is called once a configuration is agreed on
        self._seen = len(memory.hosts[number].events)
        self._ids = 0

    def call_core(self, method: Any, *arguments: Any) -> Any:
        """Call a method of the node, as the driver does."""
        try:
            return method(*arguments, self._memory.now)
        finally:
            self._memory.process_output(self._number)

    call_core_in_batch = call_core

    def read_config(self) -> bytes:
        """Return the text that this node started with."""
        return self.node.active_config.config.text

    def config_refused(self, reasons: tuple[str, ...]) -> None:
        self.told.append(reasons)

    def config_written(self, version: int) -> None:
        self.written.append(version)

    def ident(self) -> str:
        self._ids += 1
        return f"{self._number:016x}{self._ids:016x}"

    def _deliver_events(self) -> None:
        events = self._memory.hosts[self._number].events
        while self._seen < len(events):
            event = events[self._seen]
            self._seen += 1
            match event:
                case Outcome():
                    self.backend.on_outcome(event)
                case ChangeConcluded():
                    self.between()
                    self.backend.on_concluded(event, True)
                case ReadReady() | ReadFailed():
                    self.backend.on_barrier(event)
                case TrialEnded():
                    self.backend.on_trial_ended(event)
                case StatusChanged():
                    self.backend.on_store_status()
                case _:
                    pass

    async def answer(self, work: Awaitable[Answer]) -> Answer:
        """Let time pass until the client is answered, and until all nodes have seen the result."""
        task = asyncio.ensure_future(work)
        for _ in range(4000):
            if task.done():
                break
            await self.step()
        self._memory.run(0.1)
        return task.result()

    async def step(self) -> None:
        """Let 5 ms pass."""
        await asyncio.sleep(0)
        self._memory.run(0.005)
        self._deliver_events()

    def put(self, path: str, data: bytes, revision: int | None = None) -> Awaitable[Any]:
        return self.answer(self.backend.files.put(path, data, revision, self.ident()))


def formed() -> MemoryCluster:
    memory = MemoryCluster(3)
    memory.run(2.0)
    return memory


def everywhere(memory: MemoryCluster) -> set[tuple[bytes, bytes | None]]:
    """Return the active text of each node, with the text in its tree."""
    nodes = [host.node for host in memory.hosts.values() if host.alive]
    found = [(node.active_config.config.text, node.replica.state.get(CONFIGURATION)) for node in nodes]
    return {(text, entry.data if entry is not None else None) for text, entry in found}


def ahead() -> MemoryCluster:
    """Return a cluster that runs version 1, except for node 1, which runs version 3 from its own edited file."""
    memory = formed()
    memory.run_action(2, lambda: memory.hosts[2].node.request_level(memory.now))
    memory.kill(1)
    memory.run(3.0)
    first, memory.text = memory.text, THIRD
    memory.boot(1, ring_seq=1000)
    memory.run(4.0)
    assert everywhere(memory) == {(THIRD, first), (first, first)}
    return memory
