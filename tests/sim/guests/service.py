"""Simulates clusterd-guests on one machine. It takes its decisions from guests/core/, and uses the product's files.

Each operation is a generator that sends the same requests as its counterpart in guests/service/, in the same order.
It yields wherever that awaits the daemon, and may stall or die there. A migration is a stop, a move and a start.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Generator
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from cfs.tree.operations import ID_BYTES, Flag, Kind, Operation
from cfs.tree.state import TreeState
from clusterd.control.codes import STOP_RANK_KEY
from clusterd.paths import HA_PAUSE, closing_paths
from guests.config.guest_file import guest_path
from guests.config.ha_pause import parse_pause
from guests.config.ha_settings import HaSettings, ha_settings_path, parse_ha_settings
from guests.core import duties
from guests.core.duties import Duty
from guests.core.majority import find_quorum_obstacles
from guests.core.planned_work import PlannedWork, Step
from guests.core.timing import Absences
from tests.sim.clock import Clock
from tests.sim.guests.machine import SPEED, TICK, Machine, Qemu
from tests.sim.workload import Workload
from transport.ids import NodeId

if TYPE_CHECKING:
    from clusterd.control.responses.status import Status

LATE = 3.0  # guests' seconds, as in guests/service/supervisor.py
Then = Callable[[bool], None]
Task = Generator[Callable[[Then], None], bool, bool]
"""Yields functions that send a request, receives whether each has succeeded, and returns whether it has itself."""


class Guest(NamedTuple):
    """A guest's files as one node has read them. revision: of its configuration."""

    vmid: int
    owner: NodeId
    revision: int
    ha_settings: HaSettings


def path_of(node: NodeId, vmid: int) -> str:
    return guest_path(f"n{node}", vmid)


class Service:
    """The service of one machine.

    did: counts what has happened to guests (tests/sim/effects.py).
    """

    def __init__(
        self,
        machine: Machine,
        vmids: range,
        nodes: tuple[NodeId, ...],
        clock: Clock,
        random: Random,
        workload: Workload,
    ) -> None:
        self._machine = machine
        self._host = machine.host
        self._me = machine.host.me
        self._vmids = vmids
        self._nodes = nodes
        self._clock = clock
        self._random = random
        self._workload = workload
        self.did: Counter[str] = Counter()
        self._life = 0
        self.restart()

    # -- the process -----------------------------------------------------------------------------------------

    def restart(self) -> None:
        """Replace the process with one that knows only what is in /run."""
        self._life += 1
        self._absences = Absences()
        self._verdicts: deque[tuple[float, Status, str | None]] = deque()
        self._daemon = 0
        self._busy: set[int] = set()
        self._stalled_until = 0.0
        self._rank = (0, 0)  # the daemon that was told a rank, and that rank
        for vmid, qemu in sorted(self._machine.qemus.items()):
            if qemu.run is None:
                self._machine.end(vmid)

    def stall(self, seconds: float) -> None:
        """Stop the process for this many of the guests' seconds."""
        self._stalled_until = self._clock.now + seconds / SPEED

    def on_verdict(self) -> None:
        if (status := self._machine.status()) is not None:
            self._verdicts.append((self._machine.now(), status, self._machine.majority_ring()))

    def run(self, vmid: int, task: Task, then: Then | None = None) -> None:
        """Begin an operation on a guest, or on none if `vmid` is 0. It fails if the guest is busy."""
        life = self._life

        def finish(done: bool) -> None:
            if then is not None:
                then(done)

        def proceed(answer: bool | None) -> None:
            if life != self._life:
                return
            if self._clock.now < self._stalled_until:
                self._clock.at(self._stalled_until, proceed, answer)
                return
            try:
                request = next(task) if answer is None else task.send(answer)
            except StopIteration as end:
                self._busy.discard(vmid)
                finish(end.value)
            else:
                request(lambda done: self._clock.after(0.0, proceed, done))

        if vmid in self._busy:
            self._clock.after(0.0, finish, False)
            return
        self._busy |= {vmid} - {0}
        self._clock.after(0.0, proceed, None)

    def supervise(self) -> None:
        """Run one round of the supervisor."""
        if self._clock.now < self._stalled_until:
            return
        self._follow_verdicts()
        status, tree, machine = self._machine.status(), self._tree(), self._machine
        if status is None or tree is None:
            return
        self._read_plans()
        now, ring = machine.now(), machine.majority_ring()
        if not status["quorum"]["quorate"]:
            return
        if ring and machine.planned.is_overdue(now):
            self.run(0, self._send(self._new(Kind.DELETE, HA_PAUSE, condition=machine.planned.revision)))
        candidates = [str(node) for node in status["quorum"]["members"]]
        others = [str(node) for node in self._nodes if node != self._me]
        for guest in filter(None, map(self.find, sorted(set(self._vmids) - self._busy))):
            vmid, qemu = guest.vmid, machine.qemus.get(guest.vmid)
            if qemu is not None and duties.time_to_stop(str(guest.owner), others, now) <= now:
                self.run(vmid, self._end_if_not_here(vmid))
            elif guest.owner != self._me:
                if self._remaining(guest, now) + duties.turn_delay(vmid, str(self._me), candidates) <= 0:
                    self.run(vmid, self._recover(vmid))
            elif self._must_start(guest):
                self.run(vmid, self.start(vmid, again=True))
            elif ring and self._next_step(guest):
                self.run(vmid, self._change_mark(vmid))

    def follow_shutdown(self) -> None:
        """Publish the rank of the running guests, and stop each in its turn. A guest's rank is its number."""
        host, machine = self._host, self._machine
        if self._clock.now < self._stalled_until or host.node is None or not host.can_connect():
            return
        shutdown = host.node.shutdown
        for vmid in sorted(machine.qemus) if shutdown.is_active else ():
            if shutdown.is_late or (vmid >= shutdown.turn and self._random.random() < 0.3):
                machine.end(vmid)
                self.did["shut down"] += 1
        rank = max(machine.qemus, default=0)
        if self._rank != (host.process_number, rank):
            self._rank = host.process_number, rank
            host.do(lambda node: node.set_value(STOP_RANK_KEY, rank.to_bytes(4, "big") if rank else b"", host.now()))

    def _follow_verdicts(self) -> None:
        now = self._machine.now()
        if self._daemon != self._host.process_number or not self._host.up:  # a new stream begins with the verdict
            self._daemon = self._host.process_number
            self._absences.reset()
            self._verdicts.clear()
            self.on_verdict()
        while self._verdicts:
            sent, status, ring = self._verdicts.popleft()
            if now - sent > LATE:
                self._absences.reset()
            self._absences.on_verdict(now, status["quorum"]["ring_id"], status["quorum"]["members"], bool(ring))

    # -- operations ------------------------------------------------------------------------------------------

    def create(self, vmid: int, node: NodeId, grace_period: int) -> Task:
        """Create a protected guest that should run on `node`."""
        parts = (
            *self._put(path_of(node, vmid), "\n"),
            *self._put(ha_settings_path(vmid), HaSettings(grace_period, node).text),
        )
        return self._send(self._new(Kind.TRANSACTION, conditions=((ha_settings_path(vmid), 0),), parts=parts))

    def start(self, vmid: int, again: bool = False) -> Task:
        """Start a guest. again: only if it should be running."""
        guest, machine = (yield from self._read(vmid)), self._machine
        if guest is None or guest.owner != self._me or (again and guest.ha_settings.node != self._me):
            return False
        if vmid in machine.qemus:
            return True
        if (status := machine.status()) is None or find_quorum_obstacles(status):
            return False
        if not (yield from self._commit(guest, HaSettings(guest.ha_settings.grace_period, self._me))):
            return False
        qemu = machine.qemus[vmid] = Qemu(guest.ha_settings.grace_period)
        yield from self._sleep()
        guest = yield from self._read(vmid)
        if guest is not None and guest.owner == self._me and machine.resume(vmid, qemu):
            return True
        machine.end(vmid, qemu)
        return False

    def stop(self, vmid: int, to: NodeId = 0) -> Task:
        """Stop a guest for good, or move it to the node `to`, which starts it."""
        guest = yield from self._read(vmid)
        if guest is None or guest.owner != self._me or not self._machine.majority_ring():
            return False
        self._machine.end(vmid)
        node = to if guest.ha_settings.node else 0
        return (yield from self._commit(guest, HaSettings(guest.ha_settings.grace_period, node), to))

    def plan_restart(self) -> Task:
        """Plan a restart of the daemon, and wait until the guard is relaxed."""
        if not (yield self._host.socket.catch_up):
            return False
        machine = self._machine
        machine.planned = machine.planned.with_restart(self._host.process_number, machine.now())
        for _ in range(15):
            guests = [self.find(vmid) for vmid in sorted(machine.qemus)]
            if all(guest is not None and not self._next_step(guest) for guest in guests):
                return True
            yield lambda then: self._clock.after(TICK / SPEED, then, True)
        return False

    def write(self, path: str, text: str) -> Task:
        """Write a file for a command. An empty text deletes it."""
        if not text:
            return self._send(self._new(Kind.DELETE, path))
        return self._send(self._new(Kind.TRANSACTION, parts=self._put(path, text)))

    def _recover(self, vmid: int) -> Task:
        asked = self._machine.now()
        guest = yield from self._read(vmid)
        yield from self._sleep()
        self._read_plans()
        if guest is None or self._remaining(guest, asked) > 0:
            return False
        yield from self._sleep()
        if not (yield from self._commit(guest, HaSettings(guest.ha_settings.grace_period, self._me), self._me)):
            return False
        self.did["taken"] += 1
        self.did["taken despite a mark"] += bool(guest.ha_settings.relaxed)
        return (yield from self.start(vmid))

    def _change_mark(self, vmid: int) -> Task:
        guest, machine = (yield from self._read(vmid)), self._machine
        if guest is None or (step := self._next_step(guest)) is None:
            return False
        ring, qemu = machine.majority_ring(), machine.qemus.get(vmid) or Qemu(0)
        qemu.relaxed_until = step.before
        if step.ha_settings is not None:
            yield from self._sleep()
            if not (yield from self._commit(guest, step.ha_settings)):
                return False
            self.did["marked" if step.ha_settings.relaxed else "given up"] += 1
        if ring is None or machine.majority_ring() != ring:
            return False
        qemu.relaxed_until = step.after
        return True

    def _end_if_not_here(self, vmid: int) -> Task:
        guest = yield from self._read(vmid)
        if guest is not None and guest.owner != self._me:
            self._machine.end(vmid)
        return True

    # -- decisions -------------------------------------------------------------------------------------------

    def _read_plans(self) -> None:
        status, machine = self._machine.status(), self._machine
        if status is None or self._tree() is None:
            return
        text, revision = self._file(HA_PAUSE)
        absent = [node["id"] for node in status["nodes"] if node["id"] not in status["quorum"]["members"]]
        machine.planned = machine.planned.with_pause(revision, parse_pause(text).seconds, machine.now(), absent)
        if machine.majority_ring():
            machine.planned = machine.planned.with_majority(self._host.process_number, machine.now())

    def _must_start(self, guest: Guest) -> bool:
        machine, qemu = self._machine, self._machine.qemus.get(guest.vmid)
        planned = machine.planned if guest.vmid in machine.started else PlannedWork()
        return duties.find_duty(guest.ha_settings, self._me, qemu.grace_period if qemu else None, planned) is Duty.START

    def _remaining(self, guest: Guest, now: float) -> float:
        machine = self._machine
        ring = machine.majority_ring() if guest.ha_settings.node == guest.owner else None
        self._absences.on_ha_settings(guest.vmid, guest.ha_settings, machine.now())
        return self._absences.remaining(guest.vmid, guest.ha_settings, machine.planned, now, ring)

    def _next_step(self, guest: Guest) -> Step | None:
        if (guest.owner, guest.ha_settings.node) != (self._me, self._me):
            return None
        qemu = self._machine.qemus.get(guest.vmid)
        return self._machine.planned.next_step(
            guest.ha_settings, qemu.relaxed_until if qemu else None, self._machine.now()
        )

    # -- the tree --------------------------------------------------------------------------------------------

    def find(self, vmid: int) -> Guest | None:
        """Return a guest from this node's own tree, which may be out of date."""
        text, revision = self._file(ha_settings_path(vmid))
        ha_settings = parse_ha_settings(text, revision)
        for node in self._nodes:
            if ha_settings is not None and (revision := self._file(path_of(node, vmid))[1]):
                return Guest(vmid, node, revision, ha_settings)
        return None

    def _tree(self) -> TreeState | None:
        found = self._host.socket.tree()
        return None if found is None else found[0]

    def _file(self, path: str) -> tuple[str, int]:
        tree = self._tree()
        entry = None if tree is None else tree.get(path)
        return ("", 0) if entry is None else (bytes(entry.data).decode(errors="replace"), entry.revision)

    def _read(self, vmid: int) -> Generator[Callable[[Then], None], bool, Guest | None]:
        """Read a guest linearizably."""
        return self.find(vmid) if (yield self._host.socket.catch_up) else None

    def _commit(self, guest: Guest, ha_settings: HaSettings, to: NodeId = 0) -> Task:
        """Write a guest's protection, and touch or move its file, unless one of the two has changed."""
        path, mark = path_of(guest.owner, guest.vmid), ha_settings_path(guest.vmid)
        conditions = [(path, guest.revision), (mark, guest.ha_settings.revision)]
        parts = [self._new(Kind.SET_TIME, path)]
        if to:
            conditions += [(closing, 0) for closing in closing_paths(f"n{to}")]
            parts = [
                self._put(path_of(to, guest.vmid), "")[0],
                self._new(Kind.RENAME, path, to=path_of(to, guest.vmid)),
            ]
        parts += self._put(mark, ha_settings.text)
        return self._send(self._new(Kind.TRANSACTION, conditions=tuple(conditions), parts=tuple(parts)))

    def _put(self, path: str, text: str) -> tuple[Operation, Operation]:
        return self._new(Kind.MKDIR, path.rpartition("/")[0], flags=Flag.PARENTS), self._new(
            Kind.PUT, path, data=text.encode()
        )

    def _new(self, kind: Kind, path: str = "", **fields: object) -> Operation:
        return Operation(self._random.randbytes(ID_BYTES), kind, path, **fields)  # type: ignore[arg-type]

    def _send(self, operation: Operation) -> Task:
        def request(then: Then) -> None:
            if not self._host.can_connect():
                then(False)
                return
            self._workload.send(
                "together", operation, self._me, lambda _, result: then(result is not None and result.ok)
            )

        return (yield request)

    def _sleep(self) -> Task:
        """Let a moment pass, as between two requests of a busy process."""
        return (yield lambda then: self._clock.after(self._random.expovariate(SPEED / 0.2), then, True))
