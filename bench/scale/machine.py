"""Simulates one machine whose process takes time for its work. It drives the product's Node as the daemon does.

A turn processes the input, lets the node act, and takes as long as such a turn of a real daemon (bench/scale/costs.py).
Its datagrams are sent one after the other during the turn, and events are reported at its end. Everything else waits
until then. tests/sim/host.py drives the same object for another purpose: there, time is cheap and faults are frequent.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from bench.scale.costs import Costs, Seen, row, work_counters
from bench.scale.lan import Processors, Wire
from cfs.log.disk_requests import AppendLog, Checkpoint, MarkCommit, ProbeDisk, ReplaceStore, TruncateTail
from clusterd.node.events import NodeEvent
from clusterd.node.node import Node
from clusterd.reconfig.active_config import ConfigApplied, KeysChanged
from clusterd.records.removed_nodes import RemovalsChanged
from quorum.events import SaveState, Verdict
from tests.sim.build import SharedSetup
from tests.sim.clock import Clock
from tests.sim.network import Address
from tests.sim.small_files import SmallFiles
from tests.sim.storage import Storage
from transport.core import SilentLog
from transport.events import Persist
from transport.groups import GroupChange, GroupMessage
from transport.ids import LinkId, NodeId
from transport.link.reasons import REFUSED
from transport.security.handshake import SESSION

GOODBYE = 1.0  # seconds from SIGTERM to the end of a process
EPOCH = 1_700_000_000  # Unix seconds of all wall clocks at the beginning


@dataclass(frozen=True, slots=True)
class Site:
    """The environment shared by all machines.

    on_event(node, event): called with verdicts and group events when a client receives them.
    """

    clock: Clock
    random: Random
    recipe: SharedSetup
    wire: Wire
    costs: Costs
    on_event: Callable[[NodeId, Verdict | GroupMessage | GroupChange], None]


class Machine:
    """One machine. busy: seconds of processor time used so far."""

    def __init__(self, me: NodeId, site: Site, processors: Processors) -> None:
        self.me = me
        self.busy = 0.0
        self.node: Node | None = None
        self._site = site
        self._clock = site.clock
        self._processors = processors
        self._storage = Storage(site.clock, site.random, self._disk_answered, self._file_written, site.random)
        self._life = 0  # counts processes; events of earlier ones are dropped
        self._inbox: list[tuple[LinkId, Address, bytes]] = []
        self._calls: deque[Callable[[Node, float], object]] = deque()
        self._active = False  # has a core or waits for one
        self._armed: float | None = None
        site.wire.plug(me, site.recipe.plan.links, self._arrive)

    def start(self) -> None:
        """Start a process with the data on the disk."""
        clock, storage, entropy = self._clock, self._storage, self._site.random.randbytes
        self._life += 1
        node, keyring = self._site.recipe.make(
            self.me,
            storage.load(),
            storage.files,
            lambda: int(EPOCH + clock.now),
            entropy,
            clock.now,
            SilentLog(),
        )
        self._files = SmallFiles(storage, node.active_config, keyring)
        self.node = node
        self.call(lambda running, now: running.start(now))

    def kill(self) -> None:
        """Kill the process. The machine stays up and refuses packets for the process."""
        self.node = None
        self._life += 1
        self._inbox.clear()
        self._calls.clear()
        self._armed = None
        self._storage.crash()

    def leave(self) -> None:
        """Let the process leave cleanly and end soon after."""
        self.call(lambda node, now: node.leave(now))
        life = self._life
        self._clock.after(GOODBYE, lambda: self.kill() if life == self._life else None)

    def call(self, action: Callable[[Node, float], object]) -> None:
        """Queue the input of a local caller."""
        if self.node is not None:
            self._calls.append(action)
            self._wake()

    # -- input -------------------------------------------------------------------------------------------------------

    def _arrive(self, link: LinkId, source: Address, data: bytes) -> bool:
        if self.node is None:
            return False
        self._inbox.append((link, source, data))
        self._wake()
        return True

    def refused(self, link: LinkId, address: Address) -> None:
        self.call(lambda node, now: node.on_refused(link, address, REFUSED, True, now))

    def _disk_answered(self, receipt: int, error: str | None) -> None:
        self.call(lambda node, now: node.on_disk_answers([(receipt, error)], now))

    def _file_written(self, file: Persist) -> None:
        if self.node is not None:
            self._files.on_written(file)
            if file.receipt:
                self.call(lambda node, now: node.on_file_written(file.receipt, now))

    def _timer(self, due: float) -> None:
        if due == self._armed:
            self._armed = None
            self._wake()

    def _wake(self) -> None:
        if not self._active:
            self._active = True
            self._processors.want(self._turn)

    # -- work --------------------------------------------------------------------------------------------------------

    def _turn(self) -> float | None:
        """Do the next pending work; see lan.Work."""
        node, now = self.node, self._clock.now
        if node is None:
            self._active = False
            return None
        before = work_counters(node)
        batch: list[tuple[LinkId, Address, bytes]] = []
        if self._inbox:
            batch, self._inbox = self._inbox, []
            node.receive(batch, now)
        elif self._calls:
            self._calls.popleft()(node, now)
        else:
            due = node.next_timeout()
            if due is None or due > now:
                self._active = False
                self._arm(due)
                return None
            node.handle_timeout(now)
        return self._carry_out(node, before, batch)

    def _carry_out(self, node: Node, before: Seen, batch: list[tuple[LinkId, Address, bytes]]) -> float:
        """Send datagrams and report events. Return the duration of the turn."""
        now = self._clock.now
        out: list[tuple[LinkId, Address, bytes]] = []
        while (transmit := node.poll_transmit(now)) is not None:
            out += [(transmit.link, transmit.address, data) for data in transmit.datagrams]
        events: list[NodeEvent] = []
        while (event := node.next_event()) is not None:
            events.append(event)
        octets = sum(len(data) for _, _, data in batch) + sum(len(data) for _, _, data in out)
        handshakes = sum(data[1] < SESSION for _, _, data in batch)
        costs = self._site.costs
        work = row(before, work_counters(node), len(batch), len(out), octets, handshakes)
        took = costs.of(work)
        self.busy += took
        # Input is processed first, then datagrams are sent one by one, then timers are set and subscribers notified.
        telling = costs.of((0, 0, 0, 0, 0, 0, 0, work[7]))
        leaves = now + max(0.0, (took - telling - costs.send * len(out)) * costs.sooner)
        for link, address, data in out:
            leaves += costs.send
            self._site.wire.send(self.me, link, address, data, leaves)
        if events:
            self._clock.at(now + took, self._report_events, self._life, events)
        return took

    def _report_events(self, life: int, events: list[NodeEvent]) -> None:
        if life != self._life:
            return
        for event in events:
            match event:
                case AppendLog() | ReplaceStore() | TruncateTail() | Checkpoint() | MarkCommit() | ProbeDisk():
                    self._storage.request(event)
                case Persist() | SaveState() | RemovalsChanged() | KeysChanged() | ConfigApplied():
                    self._files.write(event)
                case Verdict() | GroupMessage() | GroupChange():
                    self._site.on_event(self.me, event)

    def _arm(self, due: float | None) -> None:
        if due is not None and (self._armed is None or due < self._armed):
            self._armed = due
            self._clock.at(due, self._timer, due)
