"""Runs whole nodes in memory together with an arbiter's core."""

from __future__ import annotations

from clusterd.node.events import NodeEvent
from quorum.device import events as arbiter_events
from quorum.device.arbiter import Arbiter
from quorum.device.client import DeviceClient
from quorum.device.client_events import Connect, Disconnect, RunHeuristics, Send, StartTls
from quorum.device.frames import FrameSplitter
from quorum.device.wire import KINDS, decode, encode
from tests.clusterd.memory import DELAY, FSYNC, MemoryCluster, config_text
from transport.core import SilentLog


def device_section(votes: int = 1, net: str = "") -> str:
    return f"quorum {{\n device {{\n  model: net\n  votes: {votes}\n  net {{\n   host: arbiter\n{net}\n  }}\n }}\n}}"


class ArbitratedCluster(MemoryCluster):
    """Nodes 1 to n, and an arbiter.

    unreachable: the nodes that cannot reach the arbiter. Their messages are lost, and connections stay open.
    records:     the files on the arbiter's disk.
    foreign:     the arbiter does not know the witness extension, like corosync-qnetd.
    """

    def __init__(self, nodes: int, votes: int = 1, text: bytes | None = None, foreign: bool = False) -> None:
        self.foreign = foreign
        self.unreachable: set[int] = set()
        self.records: dict[str, bytes] = {}
        self._clients: dict[int, int] = {}  # node -> the number of its open connection
        self.arbiter_disk_error: str | None = None
        self._numbers = 0
        self._timer = float("inf")
        self.now = 1000.0
        self.arbiter: Arbiter | None = Arbiter({}, self.now, SilentLog(), restarted=False)
        super().__init__(nodes, text or config_text(nodes, extra=device_section(votes)))

    def stop_arbiter(self) -> None:
        """Kill the arbiter's process. All connections are reset."""
        self.arbiter = None
        for node in list(self._clients):
            self._reset(node, "connection reset by peer")

    def start_arbiter(self) -> None:
        self.arbiter = Arbiter(self.records, self.now, SilentLog())
        self._timer = float("inf")

    def quorate(self) -> list[int]:
        """Return the nodes that have quorum now."""
        return [n for n, host in sorted(self.hosts.items()) if host.alive and host.node.quorate(self.now)]

    def writable(self) -> list[int]:
        """Return the nodes whose store accepts writes now."""
        return [n for n in self.quorate() if not self.hosts[n].node.replica.write_refusal()]

    def kill(self, n: int) -> None:
        super().kill(n)
        self._close(n)

    # -- the nodes' shells -----------------------------------------------------------------------------------

    def _handle_event(self, n: int, event: NodeEvent) -> None:
        match event:
            case Connect():
                self.schedule(self.now + DELAY, lambda: self._connect(n))
            case Disconnect():
                self._close(n)
            case Send(data) if number := self._clients.get(n):
                self.schedule(self.now + DELAY, lambda: self._to_arbiter(n, number, data))
            case StartTls():
                self.schedule(self.now + 4 * DELAY, lambda: self._input(n, DeviceClient.on_secured))
            case Send() | RunHeuristics():
                pass
            case _:
                super()._handle_event(n, event)

    def _input(self, n: int, handle: object, *arguments: object) -> None:
        node = self.hosts[n].node
        if (client := node.device.client) is not None:
            method = getattr(client, handle.__name__)  # type: ignore[attr-defined]
            self.run_action(n, lambda: node.on_device_input(method, *arguments, self.now))

    def _connect(self, n: int) -> None:
        if n in self.unreachable:
            return  # until the client's timeout
        if self.arbiter is None:
            self._input(n, DeviceClient.on_disconnected, "connection refused")
            return
        self._numbers += 1
        self._clients[n] = self._numbers
        self.arbiter.on_connected(self._numbers, f"10.9.0.{n}", self.now)
        self._pump_arbiter()
        self._input(n, DeviceClient.on_connected)

    def _reset(self, n: int, reason: str) -> None:
        if self._clients.pop(n, None):
            self.schedule(self.now + DELAY, lambda: self._input(n, DeviceClient.on_disconnected, reason))

    def _close(self, n: int) -> None:
        if number := self._clients.pop(n, None):
            self.schedule(self.now + DELAY, lambda: self._hang_up(number))

    # -- the arbiter's process -------------------------------------------------------------------------------

    def _to_arbiter(self, n: int, number: int, data: bytes) -> None:
        if self.arbiter is not None and n not in self.unreachable:
            self.arbiter.receive(number, _without_extension(data) if self.foreign else data, self.now)
            self._pump_arbiter()

    def _hang_up(self, number: int) -> None:
        if self.arbiter is not None:
            self.arbiter.on_disconnected(number, self.now)
            self._pump_arbiter()

    def _pump_arbiter(self) -> None:
        arbiter = self.arbiter
        assert arbiter is not None
        while (event := arbiter.next_event()) is not None:
            match event:
                case arbiter_events.Send(number, data):
                    self.schedule(self.now + DELAY, lambda number=number, data=data: self._to_node(number, data))  # type: ignore[misc]
                case arbiter_events.StartTls(number):
                    arbiter.on_secured(number, "memory", self.now)
                case arbiter_events.Close(number, reason):
                    for n in [n for n, open_one in self._clients.items() if open_one == number]:
                        self._reset(n, reason)
                case arbiter_events.SaveRecord() | arbiter_events.ProbeDisk():
                    self.schedule(self.now + FSYNC, lambda event=event: self._save(event))  # type: ignore[misc]
        due = arbiter.next_timeout()
        if due is not None and due < self._timer:
            self._timer = due
            self.schedule(max(due, self.now), self._on_timer)

    def _save(self, event: arbiter_events.SaveRecord | arbiter_events.ProbeDisk) -> None:
        if self.arbiter is not None:
            if isinstance(event, arbiter_events.SaveRecord) and self.arbiter_disk_error is None:
                self.records[event.cluster] = event.data
            self.arbiter.on_saved(event.receipt, self.arbiter_disk_error, self.now)
            self._pump_arbiter()

    def _on_timer(self) -> None:
        self._timer = float("inf")
        if self.arbiter is not None:
            self.arbiter.handle_timeout(self.now)
            self._pump_arbiter()

    def _to_node(self, number: int, data: bytes) -> None:
        for n in [n for n, open_one in self._clients.items() if open_one == number and n not in self.unreachable]:
            self._input(n, DeviceClient.receive, data)


def _without_extension(data: bytes) -> bytes:
    """Remove the announcement of the witness extension from a message."""
    splitter = FrameSplitter(KINDS)
    splitter.feed(data)
    frame = splitter.next_frame()
    assert frame is not None
    message = decode(frame)
    assert message.stores is None
    message.witness = None
    return encode(message)
