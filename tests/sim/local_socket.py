"""Simulates a machine's local socket: requests of clients, and the answers of the process.

If the process ends before it answers, the outcome is unknown. The state that clients can see is also sampled for the
checkers (`sample`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Protocol

from cfs.events import Outcome
from cfs.tree.operations import Operation
from cfs.tree.state import TreeState
from clusterd.control.tree_steps import mark_of, mark_of_copy_ahead, step
from clusterd.node.node import Node
from clusterd.server.handlers.tree_stream import events
from quorum.events import Verdict
from tests.sim.checkers.leases import ReportedVerdict
from tests.sim.history import Call, StoreSample, Violation
from tests.sim.world import World
from transport.errors import ClusterError
from transport.ids import NO_RING, NodeId, RingId


class Machine(Protocol):
    """The machine of the process. do: runs an input in the process, delayed while it is paused."""

    me: NodeId
    node: Node | None
    paused: bool
    process_number: int
    now: Callable[[], float]

    def can_connect(self) -> bool: ...
    def do(self, action: Callable[[Node], None]) -> None: ...


class LocalSocket:
    """The local socket of one machine.

    rotten:   the tree in memory is corrupt and has not been resynced yet, so it is not sampled.
    accepted: number of accepted writes.
    """

    def __init__(self, machine: Machine, world: World) -> None:
        self._machine = machine
        self._world = world
        self._calls: dict[bytes, Call] = {}
        self._reads: dict[int, Call] = {}
        self._barriers: dict[int, Callable[[bool], None]] = {}
        self._tokens = 0
        self._verdict: Verdict | None = None  # the last one reported
        self._counted: dict[NodeId, int] = {}  # the votes it was based on
        self.rotten = False
        self.accepted = 0
        self.trees = 0  # number of times the tree was replaced

    # -- requests of clients ---------------------------------------------------------------------------------

    @property
    def process_number(self) -> int:
        return self._machine.process_number

    def can_connect(self) -> bool:
        return self._machine.can_connect()

    def log_index(self) -> int:
        """Return the log index sent in the socket's greeting."""
        node = self._machine.node
        return max(1, node.replica.state.index) if node is not None else 0

    def tree(self) -> tuple[TreeState, RingId] | None:
        """Return the tree as a watcher sees it, with the epoch of its last record, or None if the tree is not
        readable."""
        node = self._machine.node
        if node is None or self._machine.paused or not node.replica.is_readable():
            return None
        state = node.replica.state
        return state, node.replica.log.epoch_at(state.index)

    def connected_process(self) -> int | None:
        """Return the number of the process at the other end of a connection, or None if there is none."""
        return self._machine.process_number if self._machine.node is not None else None

    def follow(self, known: Mapping[str, Any] | None, first: bool) -> Iterator[Mapping[str, Any]]:
        """Return the events that a client with a copy of the tree receives now (server/handlers/tree_stream.py).

        known: its last mark.  first: nothing has been sent on this connection yet.
        """
        node = self._machine.node
        if node is None or self._machine.paused or not node.replica.is_readable():
            return iter(())
        state, name = node.replica.state, node.active_config.config.name_of(self._machine.me)
        history = f"{self._machine.process_number}.{self.trees}"
        mark = mark_of(state, name, self._machine.me, history, node.replica.write_refusal())
        ahead = mark_of_copy_ahead(known, mark, node.replica.is_current())
        if ahead is not None:
            return iter(({"mark": ahead},)) if first or ahead != known else iter(())
        return events(step(state, known, mark), mark) if first or mark != known else iter(())

    def request_level(self) -> None:
        """Request the store features that a file system needs."""
        self._machine.do(lambda node: node.request_level(self._machine.now()))

    def quorum_answer(self) -> ReportedVerdict | None:
        """Return the answer to a quorum query, or None if no process answers."""
        node = self._machine.node
        if node is None or self._machine.paused or self._verdict is None:
            return None
        quorate, verdict = node.quorate(self._machine.now()), self._verdict
        return ReportedVerdict(quorate, verdict.ring_id, verdict.members, verdict.total, verdict.quorum, self._counted)

    def write(self, call: Call, operation: Operation) -> None:
        self._calls[call.id] = call

        def propose(node: Node) -> None:
            call.token = node.active_config.config.transport.totem.token
            known, now = node.replica.state.outcome(call.id) is not None, self._machine.now()
            try:
                node.propose(operation, now)
            except ClusterError:
                self._calls.pop(call.id, None)
                self._world.workload.on_refused(call)
                return
            self.accepted += 1
            if not known and not node.quorate(now):
                text = f"node {self._machine.me} accepted a write without quorum: {call}"
                raise Violation(self._world.clock.now, "Q5", text)

        self._machine.do(propose)

    def read(self, call: Call) -> None:
        """Start a linearizable read, answered after a barrier."""
        self._tokens += 1
        token = self._tokens
        self._reads[token] = call

        def barrier(node: Node) -> None:
            call.token = node.active_config.config.transport.totem.token
            try:
                node.start_read(token, self._machine.now())
            except ClusterError:
                self._reads.pop(token, None)
                self._world.workload.on_refused(call)

        self._machine.do(barrier)

    def catch_up(self, then: Callable[[bool], None]) -> None:
        """Call `then` with True once this node has all acknowledged writes, or with False if that fails."""
        if not self.can_connect():
            then(False)
            return
        self._tokens += 1
        token = self._tokens
        self._barriers[token] = then

        def barrier(node: Node) -> None:
            try:
                node.start_read(token, self._machine.now())
            except ClusterError:
                self.on_barrier_failed(token)

        self._machine.do(barrier)

    def read_local(self, call: Call) -> None:
        def read(node: Node) -> None:
            if node.replica.status().readable:
                self.sample()
                self._answer_read(node, call)
            else:
                self._world.workload.on_refused(call)

        self._machine.do(read)

    # -- events of the process -------------------------------------------------------------------------------

    def on_verdict(self, verdict: Verdict) -> None:
        """Store the verdict for quorum queries."""
        node = self._machine.node
        self._verdict = verdict
        self._counted = node.votequorum.status().votes if node is not None else {}

    def on_outcome(self, outcome: Outcome) -> None:
        """Answer the client of a finished operation."""
        call = self._calls.pop(outcome.operation.id, None)
        if call is None:
            return
        result = outcome.result
        if result is None:
            self._world.workload.on_unknown(call)
            return
        call.epoch = self._epoch()
        self._world.on_acked(self._machine.me, call)
        self._world.workload.on_answer(call, result.code, result.revision, result.detail)

    def on_barrier_done(self, token: int) -> None:
        """Answer a linearizable read after its barrier."""
        if token in self._barriers:
            self._barriers.pop(token)(True)
        call = self._reads.pop(token, None)
        if call is not None and self._machine.node is not None:
            self._answer_read(self._machine.node, call)

    def on_barrier_failed(self, token: int) -> None:
        """Refuse a linearizable read whose barrier failed."""
        if token in self._barriers:
            self._barriers.pop(token)(False)
        call = self._reads.pop(token, None)
        if call is not None:
            self._world.workload.on_refused(call)

    def on_process_end(self) -> None:
        """Answer all pending requests as unknown, because the process is gone."""
        self._verdict = None
        calls = [*self._calls.values(), *self._reads.values()]
        self._calls.clear()
        self._reads.clear()
        for token in list(self._barriers):
            self.on_barrier_failed(token)
        for call in calls:
            self._world.workload.on_unknown(call)

    def sample(self) -> None:
        """Record the visible state for the checkers."""
        node = self._machine.node
        if node is not None and node.replica.is_readable() and not self.rotten:
            state, now = node.replica.state, self._world.clock.now
            epoch = node.replica.log.epoch_at(state.index)
            shown = StoreSample(
                now, self._machine.me, self._machine.process_number, state.revision, state.digest(), epoch
            )
            self._world.history.samples.append(shown)

    def forget_samples(self) -> None:
        """Record that the disk was replaced, so earlier samples no longer count."""
        self._world.history.samples.append(StoreSample(self._world.clock.now, self._machine.me, -1, 0, b""))

    def _answer_read(self, node: Node, call: Call) -> None:
        call.epoch = self._epoch()
        entry = node.replica.state.get(call.key)
        if entry is None:
            self._world.workload.on_read(call, None, 0)
        else:
            self._world.workload.on_read(call, bytes(entry.data), entry.revision)

    def _epoch(self) -> RingId:
        """Return the epoch of an answer given now: that of the log's end."""
        node = self._machine.node
        return node.replica.log.end.epoch if node is not None else NO_RING
