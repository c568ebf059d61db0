"""Startup of a node whose disk does not answer: the node stays out of the ring and logs the reason."""

from clusterd.node.events import NodeEvent
from clusterd.node.node import DISK_WARNING_DELAY
from tests.clusterd.memory import MemoryCluster
from transport.core import SilentLog
from transport.events import Persist


class LineLog(SilentLog):
    """Keeps the lines logged at level info and above."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def info(self, message: str, **_: object) -> None:
        self.lines.append(message)

    def warning(self, message: str, **_: object) -> None:
        self.lines.append(message)


class HangingDisk(MemoryCluster):
    """Delays the writes of node 3's small files until `answer` is called."""

    def __init__(self) -> None:
        self.held: list[Persist] = []
        super().__init__(3)

    def _handle_event(self, n: int, event: NodeEvent) -> None:
        if n == 3 and isinstance(event, Persist):
            self.held.append(event)
        else:
            super()._handle_event(n, event)

    def answer(self) -> None:
        held, self.held = self.held, []
        for event in held:
            self.run_action(3, lambda event=event: self.hosts[3].node.on_file_written(event.receipt, self.now))


def test_a_node_joins_only_after_its_ring_number_is_on_disk():
    """A node joins only after its disk has stored its ring number. Until then the others keep their ring."""
    memory = HangingDisk()
    memory.hosts[3].node._log = log = LineLog()
    memory.run(0.9 * DISK_WARNING_DELAY)
    assert not log.lines
    memory.run(10.0)
    hung, others = memory.hosts[3].node, [memory.hosts[n].node for n in (1, 2)]
    assert [node.endpoint.srp.members for node in others] == [(1, 2)] * 2
    assert {node.endpoint.srp.stats.rings for node in others} == {1}
    assert not hung.endpoint.links.reachable() and hung.next_timeout() is None
    (line,) = log.lines
    assert "not joining the ring until it has" in line
    memory.answer()
    memory.run(2.0)
    assert hung.endpoint.srp.members == (1, 2, 3) and hung.quorate(memory.now)
    assert "ring number saved to disk" in log.lines[1]


def test_a_node_with_a_hanging_disk_can_be_stopped():
    """A node that is still waiting for its disk can leave immediately, since it has not joined the ring."""
    memory = HangingDisk()
    memory.run(1.0)
    memory.run_action(3, lambda: memory.hosts[3].node.leave(memory.now))
    memory.run(1.0)
    assert memory.hosts[3].node.left
    memory.answer()
    memory.run(2.0)
    assert memory.hosts[1].node.endpoint.srp.members == (1, 2)
