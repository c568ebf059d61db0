"""Simulates the arbiter's host: its clock, its disk, its connections, and the process with the product's core.

The core is the object that clusterd-qnetd drives (quorum/device/arbiter.py). This module does what that process does:
it passes in bytes and the time, writes records to disk, and sets one timer.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from random import Random

from quorum.device.arbiter import Arbiter
from quorum.device.events import Close, ProbeDisk, SaveRecord, Send, StartTls
from tests.sim.arbiter.qnetd import ExtensionFilter
from tests.sim.arbiter.setup import ArbiterSetup
from tests.sim.arbiter.streams import Path, Piece, Signal, Stream
from tests.sim.clock import Clock
from tests.sim.machine_clock import MachineClock
from tests.sim.trace import NodeLog, Trace
from transport.ids import NodeId

CLUSTER = "sim"  # the cluster's name, and that in its certificate
SAVING = (0.0005, 0.01)  # seconds until a record is on disk
LOADED = 0.05  # seconds from the start of the process until it listens


class Connection:
    """A TCP connection.

    node:     the node that opened it.
    up, down: the streams to the arbiter and to the node.
    at_arbiter, at_node: that side still has its end. A side that has lost power forgets the connection.
    """

    def __init__(self, number: int, node: NodeId) -> None:
        self.number = number
        self.node = node
        self.up: Stream
        self.down: Stream
        self.at_arbiter = False
        self.at_node = True
        self.filter: ExtensionFilter | None = None


class ArbiterMachine:
    """The host of the arbiter.

    records:      the record files on its disk, by cluster.
    full, broken: writes to the disk fail.
    hung:         writes do not end.
    slow:         factor for the duration of a write.
    to_arbiter, to_node: the paths between each node and the arbiter.
    did:          effects of faults: killed, paused, refused and held (a write), lost records.
    """

    def __init__(
        self, clock: Clock, setup: ArbiterSetup, random: Random, nodes: Iterable[NodeId], trace: Trace
    ) -> None:
        self.setup = setup
        self.records: dict[str, bytes] = {}
        self.full = self.broken = self.hung = False
        self.slow = 1.0
        self.to_arbiter = {node: Path(setup.delay) for node in nodes}
        self.to_node = {node: Path(setup.delay) for node in nodes}
        self.did: Counter[str] = Counter()
        self._clock = clock
        self._random = random
        self._trace = trace
        self._time = MachineClock(clock, random.uniform(0.0, 1000.0), random.uniform(0.995, 1.005))
        self._log = NodeLog(trace, 0, lambda: clock.now)
        self._core: Arbiter | None = None
        self._life = 0
        self._is_powered = True
        self._is_paused = False
        self._waiting: list[Callable[[], None]] = []
        self._connections: dict[int, Connection] = {}
        self._numbers = 0
        self._saving: dict[int, SaveRecord | ProbeDisk] = {}
        self._held: list[tuple[int, SaveRecord | ProbeDisk]] = []  # by the hung disk, with the life of their process
        self._due: float | None = None
        self._has_voted = False

    # -- faults ----------------------------------------------------------------------------------------------

    @property
    def is_running(self) -> bool:
        return self._core is not None

    @property
    def core(self) -> Arbiter:
        """The core of the running process."""
        assert self._core is not None
        return self._core

    def start(self) -> None:
        """Switch the host on and start the process, unless it is running."""
        self._is_powered = True
        if self._core is None:
            self._life += 1
            is_witness = self.setup.is_witness
            records = dict(self.records) if is_witness else {}
            restarted = is_witness and self._has_voted
            self._core = Arbiter(records, self._time.now(), self._log, restarted)
            self._trace.line(self._clock.now, 0, f"arbiter starts with records of {sorted(records)}")
            self._pump()

    def kill(self, power: bool = False) -> None:
        """End the process. With `power`, the host is off until `start`, and the nodes are not informed."""
        if power:
            self._is_powered = False
        if self._core is None:
            return
        self._trace.line(self._clock.now, 0, f"arbiter {'loses power' if power else 'is killed'}")
        self.did["killed"] += 1
        self._has_voted = True
        self._core, self._due, self._is_paused = None, None, False
        self._waiting.clear()
        for request in self._saving.values():
            if isinstance(request, SaveRecord) and not self._is_failing and self._random.random() < 0.5:
                self.records[request.cluster] = request.data
        self._saving.clear()
        for connection in self._connections.values():
            connection.at_arbiter = False
            if power:
                connection.down.clear()
            else:
                connection.down.send(Signal.CLOSED)
        self._connections.clear()

    def pause(self) -> None:
        if self._core is not None and not self._is_paused:
            self._is_paused = True
            self.did["paused"] += 1

    def resume(self) -> None:
        """Continue the process. Its expired timers are handled before or after the data that has arrived."""
        if not self._is_paused:
            return
        self._is_paused = False
        if self._random.random() < 0.5:
            self._handle_due()
        waiting, self._waiting = self._waiting, []
        for action in waiting:
            self._do(action)
        self._pump()

    def repair_disk(self) -> None:
        """Let the disk work again, and end the writes that it has held."""
        self.full = self.broken = self.hung = False
        held, self._held = self._held, []
        for life, request in held:
            self._saved(life, request)

    def lose_records(self) -> None:
        """Replace the disk with an empty one. The process must not be running."""
        self.did["lost records"] += bool(self.records)
        self.records.clear()

    def replace(self) -> None:
        """Replace the arbiter with a new one, which has no records."""
        self.kill()
        self.lose_records()
        self.start()

    def cut(self, *nodes: NodeId) -> None:
        """Disconnect these nodes (default: all), in both directions."""
        for node in nodes or self.to_node:
            self.to_arbiter[node].cut += 1
            self.to_node[node].cut += 1

    def reconnect(self) -> None:
        """End all cuts."""
        for path in (*self.to_arbiter.values(), *self.to_node.values()):
            path.cut = 0

    def end_faults(self) -> None:
        """Repair everything."""
        self.repair_disk()
        self.slow = 1.0
        self.reconnect()
        for path in (*self.to_arbiter.values(), *self.to_node.values()):
            path.extra = 0.0
        self.resume()
        self.start()

    # -- connections -----------------------------------------------------------------------------------------

    def connect(self, node: NodeId, receive: Callable[[Piece], None]) -> Connection:
        """Open a connection from a node. receive: called with each piece that arrives there."""
        self._numbers += 1
        connection = Connection(self._numbers, node)
        clock, random = self._clock, self._random

        def arrived(piece: Piece) -> None:
            self._on_piece(connection, piece)

        connection.up = Stream(clock, random, self.to_arbiter[node], lambda: self._is_powered, arrived)
        connection.down = Stream(clock, random, self.to_node[node], lambda: True, receive)
        connection.up.send(Signal.OPEN)
        return connection

    def _on_piece(self, connection: Connection, piece: Piece) -> None:
        """Handle a piece as the kernel does, and pass on what the process must see."""
        if piece is Signal.OPEN and self._core is not None:
            connection.at_arbiter = True
            self._connections[connection.number] = connection
            if not self.setup.is_witness:
                connection.filter = ExtensionFilter()
            connection.down.send(Signal.ACCEPTED)
            self._do(lambda: self.core.on_connected(connection.number, f"10.0.0.{connection.node}", self._now()))
        elif not connection.at_arbiter:
            if piece not in (Signal.CLOSED, Signal.RESET):
                connection.down.send(Signal.RESET)
        else:
            self._do(lambda: self._receive(connection, piece))

    def _receive(self, connection: Connection, piece: Piece) -> None:
        """Handle a piece in the process."""
        if not connection.at_arbiter:
            return
        number, now = connection.number, self._now()
        if isinstance(piece, bytes):
            data = piece if connection.filter is None else connection.filter.clean(piece)
            self.core.receive(number, data, now)
        elif piece is Signal.HELLO:
            connection.down.send(Signal.SERVER_HELLO)
        elif piece is Signal.FINISHED:
            self.core.on_secured(number, CLUSTER, now)
        else:
            self._forget(connection)
            self.core.on_disconnected(number, now)

    def _forget(self, connection: Connection) -> None:
        connection.at_arbiter = False
        self._connections.pop(connection.number, None)

    # -- the process -----------------------------------------------------------------------------------------

    def _now(self) -> float:
        return self._time.now()

    def _do(self, action: Callable[[], None]) -> None:
        """Run an input in the process, as soon as it is not paused."""
        if self._core is None:
            return
        if self._is_paused:
            self._waiting.append(action)
            return
        action()
        self._pump()

    def _pump(self) -> None:
        core = self._core
        if core is None:
            return
        while (event := core.next_event()) is not None:
            if isinstance(event, SaveRecord | ProbeDisk):
                self._saving[event.receipt] = event
                seconds = self._random.uniform(*SAVING) if isinstance(event, SaveRecord) else SAVING[1]
                self._clock.after(seconds * self.slow, self._saved, self._life, event)
                continue
            connection = self._connections.get(event.client)
            if connection is None or isinstance(event, StartTls):
                continue
            if isinstance(event, Send):
                connection.down.send(event.data)
            elif isinstance(event, Close):
                connection.down.send(Signal.CLOSED)
                self._forget(connection)
        self._arm()

    @property
    def _is_failing(self) -> bool:
        return self.full or self.broken

    def _saved(self, life: int, request: SaveRecord | ProbeDisk) -> None:
        if self.hung:
            self._held.append((life, request))
            self.did["held"] += 1
            return
        if life != self._life or self._saving.pop(request.receipt, None) is None:
            return
        error = None
        if self._is_failing:
            error = "No space left on device" if self.full else "Input/output error"
            self.did["refused"] += 1
        elif isinstance(request, SaveRecord):
            self.records[request.cluster] = request.data
        self._do(lambda: self.core.on_saved(request.receipt, error, self._now()))

    def _arm(self) -> None:
        deadline = None if self._core is None else self._core.next_timeout()
        if deadline is not None and not self._is_paused:
            due = max(self._time.true_time(deadline), self._clock.now)
            if self._due is None or due < self._due:
                self._due = due
                self._clock.at(due, self._timer, due)

    def _timer(self, due: float) -> None:
        if due == self._due:
            self._due = None
            if not self._is_paused:
                self._handle_due()
                self._arm()

    def _handle_due(self) -> None:
        deadline = None if self._core is None else self._core.next_timeout()
        if deadline is None:
            return
        if 0.0 < deadline - self._now() < 1e-9:
            self._time.set_reading(deadline)  # rounding between this clock and the true time
        if self._now() >= deadline:
            self.core.handle_timeout(self._now())
            self._pump()
