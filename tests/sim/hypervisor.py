"""Simulates the hypervisor: it makes snapshots of machines, with or without memory, and restores them.

The content of a snapshot is in tests/sim/snapshot.py. tests/sim/restored.py runs processes restored from memory.
"""

from __future__ import annotations

import copyreg
from collections.abc import Callable, Mapping, Set
from copy import deepcopy

from tests.sim.host import SimulatedHost
from tests.sim.restored import LEAST, LONGEST, Machine, RestoredNode, knows_more, remove_taps
from tests.sim.snapshot import Memory, Snapshot, restore_and_crash, restore_with_requests, take_snapshot
from tests.sim.tap import queued, tap_restored
from tests.sim.world import World
from transport.ids import NodeId

# A process may be in the middle of a large message, whose pieces are views.
copyreg.pickle(memoryview, lambda view: (memoryview, (bytes(view),)))


class Hypervisor:
    """The hypervisor of all machines in a run."""

    def __init__(self, hosts: Mapping[NodeId, SimulatedHost], world: World) -> None:
        self._hosts = hosts
        self._world = world

    def snapshot(self, node: NodeId, memory: bool = False) -> Snapshot:
        """Return a snapshot of a machine, which keeps running. memory: include its process."""
        host = self._hosts[node]
        kept = self._copy_process(host) if memory else None
        return take_snapshot(host.storage, host.now(), self._world.clock.now, kept)

    def _copy_process(self, host: SimulatedHost) -> Memory | None:
        """Return a copy of the process, or None if none is running or it could not continue later."""
        if host.node is None or host.process is None or not host.can_connect():
            return None
        world = self._world
        around = (world, world.random, world.trace, world.clock, world.network, host, host.time, host.log)
        shared = (*around, host.node._log)
        copied = deepcopy(host.node, {id(one): one for one in shared})
        remove_taps(copied)
        return Memory(copied, host.process, queued(host.process))

    def restore(self, node: NodeId, snapshot: Snapshot) -> None:
        """Restore a machine from a snapshot.

        Either the hypervisor informs the machine and the process ends, so that a new one can start, or the snapshot
        includes the memory and the process continues without notice. The latter needs a running node that has received
        newer data from the machine. Without such a node, the process would only resemble a paused one, so a new process
        is started in this case too.
        """
        host, now = self._hosts[node], self._world.clock.now
        others = [(other, other.node) for other in self._hosts.values() if other.node is not None]
        host.end_restored()
        if host.node is not None:
            host.end_process("put back", power=True)
        host.time.restore(snapshot.reading)
        if host.on_kill is not None:
            host.on_kill(True)  # no timer helps against guests that return with the memory, so they do not
        memory = snapshot.memory if now - snapshot.at >= LEAST else None
        knowing = [(other, life) for other, life in others if memory is not None and knows_more(life, memory.node)]
        if memory is not None and knowing:
            restore_with_requests(host.storage, snapshot)
            self._world.processes.on_restore(node, memory.process.number, snapshot.at)
            self._continue(host, memory, lambda: {other.me for other, life in knowing if other.node is life})
        else:
            restore_and_crash(host.storage, snapshot)
        host.socket.forget_samples()

    def _continue(self, host: SimulatedHost, memory: Memory, knowing: Callable[[], Set[NodeId]]) -> None:
        """Run the restored process until it ends by itself or its daemon is restarted."""
        world, clock = self._world, self._world.clock
        host.did["restored with memory"] += 1
        world.trace.line(clock.now, host.me, "continues from a memory snapshot")
        machine = Machine(host.me, clock, world.network, host.storage, host.now, host.time.true_time)
        tap_restored(memory.node, memory.process, memory.waiting, world.history)
        shadow = RestoredNode(memory.node, machine, lambda: clock.after(0.2, self._restart, host, shadow), knowing)
        host.restored = shadow
        clock.after(LONGEST, self._restart, host, shadow)

    def _restart(self, host: SimulatedHost, shadow: RestoredNode) -> None:
        if host.restored is shadow:
            host.start()
