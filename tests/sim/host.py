"""Simulates a machine: its clock, its disk, and at most one running process, which is the product's Node.

The Node is the object that the daemon drives. After every input, `_after` sends its datagrams, handles its events and
sets one timer. Waiting datagrams are in tests/sim/inbox.py, requests of clients in tests/sim/local_socket.py, and small
files in tests/sim/small_files.py.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import fields

from cfs.events import Outcome, ReadFailed, ReadReady, StatusChanged, TreeChanged, TreeReplaced
from cfs.log.disk_requests import AppendLog, Checkpoint, MarkCommit, ProbeDisk, ReplaceStore, TruncateTail
from clusterd.config.version import version_of
from clusterd.node.events import LeaseUpdate, PowerOff
from clusterd.node.node import Node
from clusterd.reconfig.active_config import ConfigApplied, KeysChanged, SelfRemoved
from clusterd.reconfig.events import AddressesChanged
from clusterd.records.removed_nodes import RemovalsChanged
from quorum.device.client_events import Connect, Disconnect, RunHeuristics, Send, StartTls
from quorum.events import SavedState, SaveState, Verdict
from tests.sim.arbiter.shell import DeviceShell
from tests.sim.aspects import aspect
from tests.sim.build import CONFIG, QUORUM_FILE
from tests.sim.generation import Generation
from tests.sim.history import Applied, Configured, EventReported, Process, VerdictReported
from tests.sim.inbox import Inbox
from tests.sim.local_socket import LocalSocket
from tests.sim.machine_clock import MachineClock
from tests.sim.network import Address, address_of
from tests.sim.restored import RestoredNode
from tests.sim.small_files import NoFiles, SmallFiles
from tests.sim.storage import Storage, operation_id
from tests.sim.tap import check_claims, tap
from tests.sim.trace import NodeLog
from tests.sim.world import World
from tests.transport.totem import evs
from transport.events import ConfigurationChange, Persist
from transport.ids import LinkId, NodeId
from transport.io.input_clock import InputClock
from transport.link.reasons import REFUSED
from transport.link.trains import split_trains
from transport.totem.stats import Stats

GONE = "its address is not on this host"
STATS = tuple(one.name for one in fields(Stats) if one.type in ("int", int))  # the type itself if compiled


class SimulatedHost:
    """A simulated machine. Times inside the node are those of the machine's own clock."""

    def __init__(self, me: NodeId, world: World) -> None:
        self.me = me
        self._world = world
        self._clock = world.clock
        self._bound = world.network.bound
        self.time = MachineClock(world.clock, *world.recipe.plan.skew[me])
        self.now = self.time.now
        self._input_clock = InputClock(self.now, self.time.wall, self._on_clock_jump)
        self.inbox = Inbox(world.clock, world.recipe.plan.wake_delay, self._read)
        later = aspect(world.recipe.plan.seed, f"promises {me}")
        self.storage = Storage(world.clock, world.random, self._disk_answered, self._file_written, later)
        chance = world.recipe.plan.random(f"device of {me}")
        self.device = DeviceShell(me, world.arbiter, world.clock, chance, self.now, self.do)
        self.on_start: Callable[[Node], None] | None = None  # called with each process before it starts
        self.listeners: list[Callable[[SimulatedHost, Node, object], None]] = []  # called with each event
        self._boots = 0
        self.powers_off = True  # False: the machine ignores its daemon's request to do so
        self.on_verdict: Callable[[], None] | None = None
        self.on_kill: Callable[[bool], None] | None = None  # called with True if the whole machine stops
        self.configured: ConfigurationChange | None = None  # the last one installed
        self.socket = LocalSocket(self, world)
        self.node: Node | None = None
        self.restored: RestoredNode | None = None
        self.process: Process | None = None
        self.log: NodeLog | None = None  # of the current or last process
        self.process_number = 0
        self.paused = False
        self.paused_for = 0.0
        self.woke_at = 0.0
        self.powered_off_at: float | None = None  # when the last process asked to power its host off
        self.stays_on = False  # the host hangs while it powers off, so its daemon keeps running
        self._paused_at = 0.0
        self._leaving = False
        self._starts_again = False  # as soon as the process that is leaving has exited
        self._is_hurried = False  # that process may not be a lame duck
        self._gone: set[LinkId] = set()  # links whose address this machine currently lacks
        self._waiting: list[Callable[[], None]] = []  # actions for when the process resumes
        self._due: float | None = None  # the timer that is set, in true time
        self.totals: dict[str, int] = {}
        # Effects of faults: killed, left, stale (resumed with overdue timers), clock jumped, packets without an
        # address.
        self.did: Counter[str] = Counter()

    # -- the process -----------------------------------------------------------------------------------------

    @property
    def up(self) -> bool:
        return self.node is not None

    @property
    def boot(self) -> str:
        """The id of the machine's current boot, or of its next one while it is off."""
        return f"{self._boots:08x}"

    def can_connect(self) -> bool:
        """Return True if the process accepts requests of local clients."""
        return self.node is not None and not self.paused and not self._leaving

    @property
    def has_restored_process(self) -> bool:
        """True if a process restored from a memory snapshot runs here."""
        return self.restored is not None

    def start(self, alone: bool = False) -> None:
        """Start the daemon. alone: as `clusterd --local`, without a socket, and only the store is written to disk.

        If the daemon is still leaving, the next one starts once it has exited.
        """
        if self.node is not None:
            self._starts_again = self._leaving and not alone
            return
        self.end_restored()
        world = self._world
        self.process_number += 1
        self.powered_off_at = None
        self.paused = self._leaving = self._starts_again = self._is_hurried = False
        self.time.start_input()
        self._input_clock = InputClock(self.time.read, self.time.wall, self._on_clock_jump)
        self.log = log = NodeLog(world.trace, self.me, lambda: world.clock.now)
        entropy = world.random.randbytes
        world.equip(self.me)
        storage, date = self.storage, self.time.date
        image = storage.load()
        node, keyring = world.recipe.make(self.me, image, storage.files, date, entropy, self.now(), log, alone)
        self._files = SmallFiles(storage, node.active_config, keyring)
        if alone:
            self._files = NoFiles(storage, node.active_config, keyring, self._on_file_skipped)
        ring = evs.Trace(self.me, 0)
        self.process = Process(self.me, self.process_number, world.clock.now, ring, alone=alone)
        world.history.processes.append(self.process)
        world.trace.line(world.clock.now, self.me, f"process {self.process_number} starts")
        tap(node, self.me, self.process, world.clock, world.trace)
        if self.on_start is not None:
            self.on_start(node)
        if not world.history.in_memory:
            check_claims(node, self.process, world.clock, lambda: self.storage.end)
        kept = b"0 0" if alone else self.storage.files.get(QUORUM_FILE, b"0 0")
        highest, newcomer = map(int, kept.split())
        world.verdicts.follow(self.me, node.votequorum, node.active_config.config.quorum, SavedState(highest, newcomer))
        self.node, node.sleep.boot = node, self.boot
        self._bind(node)
        world.recorder.on_process_start(self, node)
        node.start(self.now())
        for link in sorted(self._gone):
            node.set_link_down(link, GONE, self.now())
        self._after()

    def _bind(self, node: Node) -> None:
        own = {link: address for (owner, link), address in node.active_config.resolve.items() if owner == self.me}
        if self.process is not None and self.process.alone:
            own = {}
        self._world.network.bind(self.me, own)

    def kill(self, power: bool = False) -> None:
        """Kill the process with SIGKILL or, with `power`, by a power failure, which loses everything that is not on
        disk."""
        if self.on_kill is not None:
            self.on_kill(power)
        self.end_restored()
        if self.node is not None:
            self.end_process("killed", power)
            self.storage.crash(power)

    def leave(self) -> None:
        """Stop the process with SIGTERM: it leaves cleanly, then exits."""
        if self.node is not None and not self.paused:
            self._leaving, self._starts_again = True, False
            if self.process is not None and self.process.leaving is None:
                self.process.leaving = self._world.clock.now
            self.node.leave(self.now())
            self._after()

    def hurry_leave(self) -> None:
        """Let a process that is leaving exit as soon as it has left the ring, without being a lame duck."""
        if self.node is not None and self._leaving:
            self._is_hurried = True
            self._after()

    def _leave_after_removal(self, life: int) -> None:
        if life == self.process_number:
            self.leave()

    def _power_off(self, life: int) -> None:
        if life == self.process_number and self.powers_off:
            self.do(lambda _: self.leave())

    def pause(self) -> None:
        if self.node is not None and not self.paused:
            self.paused = True
            self._paused_at = self._world.clock.now
            self._world.trace.line(self._world.clock.now, self.me, "paused")

    def resume(self, timers_first: bool = False) -> None:
        """Resume the process (SIGCONT). A client can read the verdict before any packet is handled (Q4).

        timers_first: handle overdue timers before the waiting packets; both are ready.
        """
        if self.node is None or not self.paused:
            return
        clock = self._world.clock
        self.paused = False
        self._record_pause()
        self._world.on_resumed(self.me, clock.now - self._paused_at)
        deadline = self.node.next_timeout()
        self.did["stale"] += deadline is not None and deadline <= self.now()
        self._world.trace.line(clock.now, self.me, "resumed")
        self._world.on_verdict_change()
        waiting, self._waiting = self._waiting, []
        for action in waiting:
            action()
        # Read it again through `_running`: a waiting action may have ended the process, which compiled code would miss.
        node = self._running()
        if timers_first and node is not None and deadline is not None and deadline <= self.now():
            node.handle_timeout(self._start_input())
            self._after()
        self._read()
        if self._running() is not None:
            self._arm()

    def _running(self) -> Node | None:
        return self.node

    def end_restored(self) -> None:
        """End the process that continued from a memory snapshot."""
        shadow, self.restored = self.restored, None
        if shadow is not None:
            shadow.stop()
            how = "informed by others" if shadow.noticed else "not noticed"
            self.did[how] += 1
            self._world.trace.line(self._clock.now, self.me, f"the restored process ends: {how}")
            self.storage.crash()

    def _record_pause(self) -> None:
        """Record the pause that ends now."""
        now = self._world.clock.now
        self.paused_for += now - self._paused_at
        self.woke_at = now
        self._world.history.pauses.append((self.me, self._paused_at, now))

    def wipe(self, keep_marker: bool) -> None:
        """Replace the disk with an empty one. What clients saw of the old disk no longer counts."""
        self.storage.wipe(keep_marker)
        self.socket.forget_samples()

    def restore(self, saved: Generation | None) -> None:
        """Replace the store with an old copy. What clients saw of the previous store no longer counts.

        A copy that is known to be old is refilled from the members present, which may have less data. A copy from the
        same epoch is recognized only by members that saw the newer state. Without them, clients see it as it is
        (docs/reference/guarantees.md, S6).
        """
        self.storage.restore(saved)
        self.socket.forget_samples()

    def end_process(self, how: str, power: bool = False) -> None:
        """Handle the end of the process. how: the cause. power: the kernel closes no connections."""
        assert self.node is not None and self.process is not None
        now = self._world.clock.now
        if self.paused:
            self._record_pause()
        self._add_stats(self.node)
        self.did[how] += 1
        self._boots += power or self.powered_off_at is not None
        self.process.ended = now
        self.process.ring.events.append(evs.Crash())
        self.process.left = how == "left"
        self._world.processes.on_daemon_end(self.me)
        self._world.locks.on_process_end(self.me)
        self._world.recorder.on_process_end(self)
        self._world.trace.line(now, self.me, f"process {self.process_number} ends: {how}")
        self.node = self.configured = None
        self.device.on_process_end(power)
        self.paused = False
        self._due = None
        self.inbox.clear()
        self._waiting.clear()
        self.socket.on_process_end()

    def _add_stats(self, node: Node) -> None:
        stats = node.endpoint.srp.stats
        for name in STATS:
            self.totals[name] = self.totals.get(name, 0) + getattr(stats, name)

    def finish(self) -> None:
        """Add the figures of the last process at the end of the run."""
        if self.node is not None:
            self._add_stats(self.node)

    # -- input -----------------------------------------------------------------------------------------------

    def arrive(self, source: NodeId, link: LinkId, data: bytes) -> bool:
        """Receive a datagram. Return False if no process listens."""
        return self.inject(link, self._bound.get((source, link)) or address_of(source, link), data)

    def inject(self, link: LinkId, address: Address, data: bytes) -> bool:
        """Receive a datagram from any address. Return False if no process listens."""
        if self.restored is not None:
            if link not in self._gone:
                self.restored.inject(link, address, data)
            return True
        if self.node is None or (self.me, link) not in self._bound:
            return False
        if link in self._gone:
            self.did["without an address"] += 1
            return True  # no machine has the address, so the datagram is lost
        self.inbox.put((link, address, data), self.paused)
        return True

    def _read(self) -> None:
        if self.node is None or self.paused:
            return
        batch = self.inbox.take_batch()
        if batch:
            self.node.receive(batch, self._start_input())
            self._after()

    def on_refused(self, target: NodeId, link: LinkId) -> None:
        """Handle "ICMP port unreachable" for a datagram of this machine."""
        self.do(
            lambda node: node.on_refused(link, self._world.network.address(target, link), REFUSED, True, self.now())
        )

    def set_clock_offset(self, seconds: float) -> None:
        """Step the wall clock. The process detects that at its next input."""
        self.time.step(seconds)

    def _start_input(self) -> float:
        """Return the time of a new input. A wall clock jump is detected first, as by the daemon's driver."""
        if not self.time.was_stepped:
            return self.now()
        self.time.start_input()
        return self._input_clock.start_input()

    def _on_clock_jump(self, _seconds: float) -> None:
        if self.node is not None:
            self.node.renew_keys(self._input_clock.now)
            self.did["clock jumped"] += 1

    def set_address(self, link: LinkId, gone: bool) -> None:
        """Remove this machine's address on `link`, or restore it."""
        (self._gone.add if gone else self._gone.discard)(link)
        self.do(lambda node: node.set_link_down(link, GONE if gone else None, self.now()))

    def report_too_big(self, size: int) -> None:
        """Let the kernel report, for every path, that IP packets larger than `size` bytes are too big."""

        def report_sizes(node: Node) -> None:
            for (peer, link), address in sorted(node.active_config.resolve.items()):
                if peer != self.me:
                    node.on_too_big(link, address, size, True, self.now())

        self.do(report_sizes)

    def do(self, action: Callable[[Node], None]) -> None:
        """Run an input in the process. If the process is paused, the input waits until it resumes."""
        if self.node is None:
            return
        if self.paused:
            life = self.process_number
            self._waiting.append(lambda: self.do(action) if life == self.process_number else None)
            return
        self._start_input()
        action(self.node)
        self._after()

    def _disk_answered(self, receipt: int, error: str | None) -> None:
        if self.restored is not None:
            self.restored.disk_answered(receipt, error)
            return
        self.do(lambda node: node.on_disk_answers([(receipt, error)], self.now()))

    def _on_file_skipped(self, receipt: int) -> None:
        """Report a file as written, although nothing is written in local mode."""
        life = self.process_number
        self._clock.after(
            0.0,
            lambda: (
                self.do(lambda node: node.on_file_written(receipt, self.now())) if life == self.process_number else None
            ),
        )

    def _file_written(self, file: Persist) -> None:
        if self.restored is not None:
            self.restored.file_written(file)
            return
        if self.node is not None:
            self._files.on_written(file)
            if file.name == CONFIG:
                self.node.sleep.on_config_saved(version_of(file.value))
        if file.receipt:
            self.do(lambda node: node.on_file_written(file.receipt, self.now()))
        if self.node is not None and not self.storage.is_writing():
            self._world.recorder.on_files_saved(self)

    def _timer(self, due: float) -> None:
        if due != self._due:
            return
        self._due = None
        node = self.node
        if node is None or self.paused:
            return
        self._start_input()
        deadline = node.next_timeout()
        if deadline is None:
            return
        now = self.now()
        if now < deadline and deadline - now < 1e-9:
            self.time.set_reading(deadline)  # rounding between this clock and the true time
            now = deadline
        if now >= deadline:
            node.handle_timeout(now)
            self._after()
        else:
            self._arm_for(deadline)  # it was postponed after the timer was set

    # -- output ----------------------------------------------------------------------------------------------

    def _after(self) -> None:
        node = self.node
        if node is None:
            return
        now = self.now()
        network, trace = self._world.network, self._world.trace
        alone = self.process is not None and self.process.alone
        while True:
            runs: dict[tuple[LinkId, Address], list[bytes]] = {}
            while (transmit := node.poll_transmit(now)) is not None:
                single = not network.has_filters or transmit.urgent or transmit.single
                for data in transmit.datagrams if not alone else ():
                    trace.datagram(data)
                    if transmit.link in self._gone:
                        self.did["without an address"] += 1
                    elif single:
                        network.send(self.me, transmit.link, transmit.address, data)
                    else:
                        runs.setdefault((transmit.link, transmit.address), []).append(data)
            for (link, address), run in runs.items():
                for train in split_trains(run):
                    network.send_train(self.me, link, address, train)
            event = node.next_event()
            if event is None:
                break
            self._on_event(event)
            if self.node is not node:
                return
        if self._leaving and (node.left or (self._is_hurried and node.endpoint.srp.left)):
            self.end_process("left")
            self._files.close()
            if self._starts_again:
                self._clock.after(0.0, self.start)
            return
        self._arm()

    def _arm(self) -> None:
        assert self.node is not None
        deadline = self.node.next_timeout()
        if deadline is not None and not self.paused:
            self._arm_for(deadline)

    def _arm_for(self, deadline: float) -> None:
        due = self.time.true_time(deadline)
        if self._due is None or due < self._due:
            clock = self._clock
            self._due = due = due if due > clock.now else clock.now
            clock.at(due, self._timer, due)

    def _on_event(self, event: object) -> None:
        assert self.process is not None
        now = self._world.clock.now
        self._world.processes.on_event(self.me, event)
        if self.node is not None:
            self._world.recorder.on_event(self, self.node, event)
            for listener in self.listeners:
                listener(self, self.node, event)
        match event:
            case AppendLog() | ReplaceStore() | TruncateTail() | Checkpoint() | MarkCommit() | ProbeDisk():
                self.storage.request(event)
            case Persist() | SaveState() | RemovalsChanged() | KeysChanged():
                self._files.write(event)
            case ConfigApplied():
                self._files.write(event)
                if self.node is not None:
                    self._bind(self.node)
            case AddressesChanged():
                if self.node is not None:
                    self._bind(self.node)
            case SelfRemoved():
                self._world.clock.after(0.0, self._leave_after_removal, self.process_number)
            case PowerOff() if not self.stays_on:
                self.powered_off_at = now
                self._world.clock.after(0.0, self._power_off, self.process_number)
            case ConfigurationChange():
                self.process.events.append(Configured(now, event))
                self.configured = event
            case Connect() | StartTls() | Send() | Disconnect() | RunHeuristics():
                self.device.on_event(event)
            case Verdict():
                self.socket.on_verdict(event)
                self.process.events.append(VerdictReported(now, event))
                self._world.trace.line(now, self.me, f"quorate {event.quorate} in {event.ring_id} {event.members}")
                self._world.on_verdict_change()
                if self.on_verdict is not None:
                    self.on_verdict()
            case Outcome():
                self.socket.on_outcome(event)
            case ReadReady():
                self.socket.on_barrier_done(event.token)
            case ReadFailed():
                self.socket.on_barrier_failed(event.token)
            case TreeChanged():
                if self.node is not None:
                    self._record_change(self.node, event)
                self.socket.sample()
                for change in event.changes:
                    self._world.locks.on_tree_change(change)
                for watcher in self._world.watchers:
                    watcher.on_change(self.me)
            case LeaseUpdate():
                self._world.locks.on_lease_event(event)
            case TreeReplaced():
                self.socket.rotten = False
                self.socket.trees += 1
                for watcher in self._world.watchers:
                    watcher.on_replaced(self.me)
            case StatusChanged():
                status = self.node.replica.status() if self.node is not None else None
                if status is not None:
                    text = f"store {status.state}, writable {status.writable}: {status.reason}"
                    self._world.trace.line(now, self.me, text)

    def _record_change(self, node: Node, event: TreeChanged) -> None:
        assert self.process is not None
        now, log = self._world.clock.now, node.replica.log
        epoch = log.epoch_at(event.index)
        self.process.events.append(EventReported(now, "a change of the tree", epoch))
        record = next(iter(log.slice(event.index - 1, event.index)), None)
        ident = operation_id(record) if record is not None else None
        if ident is not None:
            revisions = tuple(change.revision for change in event.changes)
            self._world.history.applied.append(Applied(now, self.me, ident, epoch, event.index, revisions))
